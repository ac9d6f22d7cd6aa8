//! The step that saves a restore point's records once every broker supports packs. It replaces
//! [`Save`](crate::restore_points::Request::Save).
//!
//! A *pack* is one object with the newest records of all slow partitions that a broker leads (safety rule 23).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::frame;

/// API key of the request, far above Kafka's range.
const KEY: i16 = 0x4d71;

/// The sequence number of the attempt that began a [`Chain`], and the ID of the broker that writes it.
pub type ChainId = (u64, i32);

/// Asks a broker to upload the records that it has marked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The attempt's sequence number.
    pub sequence: u64,
    /// The sequence number of the newest restore point, or 0.
    pub newest: u64,
    /// The chains of that restore point whose packs are all in the bucket.
    pub intact: Vec<ChainId>,
    /// Topic ID, partition number and leader epoch in that restore point of each partition that has had an
    /// election since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_epochs: Vec<(Uuid, i32, i32)>,
    /// The topics that the newest restore point does not have in full. `None` if the sender ignores
    /// [`Saved::unsaved`], so that the step must fail instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catching_up: Option<BTreeSet<Uuid>>,
}

impl Request {
    /// Creates a request from its fields.
    #[must_use]
    pub fn new(sequence: u64, newest: u64, intact: Vec<ChainId>) -> Request {
        Request { sequence, newest, intact, ..Request::default() }
    }
}

/// Consecutive packs of one broker. They begin with all records that the partitions' own objects lack, and
/// each later restore point adds the new records. A restore point stores this type as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// The ID, which names the folder of the packs.
    pub id: ChainId,
    /// Number of packs. They are numbered from 0.
    pub packs: u32,
    /// Total size of the packs, in bytes.
    pub bytes: u64,
    /// The partitions that have records in the packs, by topic ID and partition number.
    pub tails: BTreeMap<Uuid, BTreeMap<i32, Tail>>,
}

/// The point at which a partition's own objects end and its records continue in packs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// The first offset that is read from packs.
    pub start: i64,
    /// The sequence number since which the partition's `restore-points.json` has listed the same objects.
    pub since: u64,
}

impl Tail {
    /// Creates a tail from its fields.
    #[must_use]
    pub fn new(start: i64, since: u64) -> Tail {
        Tail { start, since }
    }
}

/// What one broker has saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The packs that the restore point needs from this broker, if any.
    pub chain: Option<Chain>,
    /// Topic ID, partition number and end offset of each partition that was saved only up to a damaged record.
    pub damaged: Vec<(Uuid, i32, i64)>,
    /// Topic ID, partition number and end offset of the [`Request::ended_epochs`] whose partitions the broker leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epoch_ends: Vec<(Uuid, i32, i64)>,
    /// The topics that the restore point must except.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsaved: Vec<Unsaved>,
}

/// A topic whose records were not all saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsaved {
    /// The topic ID.
    pub topic_id: Uuid,
    /// The partitions that were not saved up to their high watermarks.
    pub partitions: Vec<i32>,
    /// The cause.
    pub cause: Cause,
    /// For a backlog, a sentence that names the broker's limit for which uploads wait, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// Why a topic's records were not all saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// This many bytes are left to upload.
    Backlog(u64),
    /// The leader has not loaded its manifest or established its high watermark.
    NotReady,
    /// No broker has marked the partition.
    NoLeader,
    /// A committed transaction with this transactional ID lacks markers.
    OverdueCommit(String),
    /// Saving failed with this error.
    Failed(String),
}

impl Unsaved {
    /// Adds a cause to a list that has one entry per topic and kind of cause, which keeps responses small.
    pub fn add(list: &mut Vec<Unsaved>, topic_id: Uuid, partition: Option<i32>, cause: Cause) {
        let kind = std::mem::discriminant::<Cause>;
        let known = list.iter_mut().rfind(|one| one.topic_id == topic_id && kind(&one.cause) == kind(&cause));
        let Some(known) = known else {
            let partitions = partition.into_iter().collect();
            return list.push(Unsaved { topic_id, partitions, cause, advice: None });
        };
        known.partitions.extend(partition);
        if let (Cause::Backlog(total), Cause::Backlog(bytes)) = (&mut known.cause, cause) {
            *total = total.saturating_add(bytes);
        }
    }
}

impl fmt::Display for Unsaved {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = self.partitions.first().unwrap_or(&0);
        match &self.cause {
            Cause::Backlog(bytes) => {
                write!(out, "a backlog of {} MiB is left to upload", bytes.div_ceil(1 << 20))
            }
            Cause::NotReady => write!(
                out,
                "the leader of partition {partition} has not loaded its manifest or established its high watermark. \
                 Run `milena health` for the cause"
            ),
            Cause::NoLeader => {
                write!(out, "partition {partition} has no leader. Start any broker that is down")
            }
            Cause::OverdueCommit(id) => write!(
                out,
                "the commit markers of transactional ID {id} are overdue. Run `milena health` to find a hanging \
                 transaction or an unavailable partition"
            ),
            Cause::Failed(error) => out.write_str(error),
        }
    }
}

/// A broker's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// The records are in the bucket.
    Done(Saved),
    /// The step failed for this reason.
    Failed(String),
    /// The broker has taken part in an attempt with this higher sequence number.
    Superseded(u64),
}

/// Returns whether a frame without its length prefix is a [`Request`].
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);
