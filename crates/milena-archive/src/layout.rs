//! The names of a partition's objects below a cluster's prefix.
//!
//! ```text
//! topics/<topic id>/<partition>/manifest.json
//! topics/<topic id>/<partition>/<first offset>-<leader epoch>-<random>.segment
//! topics/<topic id>/<partition>/restore-points.json
//! topics/<topic id>/<partition>/<first offset>-<leader epoch>-<random>.tail
//! topics/<topic id>/<partition>/<leader epoch>-<revision>-<random>.manifest-page
//! topics/<topic id>/<partition>/<leader epoch>-<revision>-<random>.history-page
//! ```

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The folder of all topics.
pub const TOPICS: &str = "topics";
/// The folder of the short-lived objects that carry records between zones.
pub(crate) const TRANSPORT: &str = "transport";

/// Returns the folder of one topic.
pub fn topic_folder(topic_id: Uuid) -> String {
    format!("{TOPICS}/{topic_id}")
}

/// The folder with the objects of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PartitionFolder {
    /// Topic ID.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
}

impl PartitionFolder {
    /// Returns the object name of the partition's manifest.
    pub fn manifest(&self) -> String {
        format!("{self}/manifest.json")
    }

    /// Returns the object name of the partition's restore point [`History`](crate::catalog::History).
    pub fn history(&self) -> String {
        format!("{self}/restore-points.json")
    }

    /// Returns the object name of the partition's segment `id`.
    pub(crate) fn segment(&self, id: ObjectId) -> String {
        format!("{self}/{id}")
    }

    /// Returns the segment that an object name refers to, if it belongs to this partition.
    pub(crate) fn segment_of(&self, name: &str) -> Option<ObjectId> {
        self.object_of(name).filter(|id| !id.is_tail)
    }

    /// Returns the ID of the object with this name, if it belongs to this partition. The object is either a
    /// tiered segment or a tail, which holds not yet tiered records that were uploaded for a restore point.
    pub(crate) fn object_of(&self, name: &str) -> Option<ObjectId> {
        let id = name.rsplit('/').next()?.parse().ok()?;
        (self.segment(id) == name).then_some(id)
    }
}

impl fmt::Display for PartitionFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", topic_folder(self.topic_id), self.partition)
    }
}

/// The name of a segment object within its partition's folder. Each upload has a unique name, so no object is
/// ever overwritten (safety rule 17).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ObjectId {
    /// The first offset in the object.
    pub first_offset: i64,
    /// Leader epoch in which the object was uploaded.
    pub leader_epoch: i32,
    /// A random value that distinguishes uploads of the same records in one epoch.
    pub random: u64,
    /// Whether the object holds the tail of a log: records that were not tiered yet and were uploaded only
    /// for a restore point (safety rule 23).
    pub is_tail: bool,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_tail { "tail" } else { "segment" };
        write!(f, "{:020}-{}-{:016x}.{kind}", self.first_offset, self.leader_epoch, self.random)
    }
}

impl FromStr for ObjectId {
    type Err = String;

    fn from_str(text: &str) -> Result<ObjectId, String> {
        let tail = text.strip_suffix(".tail");
        let read = || {
            let (first_offset, rest) = tail.or_else(|| text.strip_suffix(".segment"))?.split_once('-')?;
            let (leader_epoch, random) = rest.split_once('-')?;
            Some(ObjectId {
                first_offset: first_offset.parse().ok()?,
                leader_epoch: leader_epoch.parse().ok()?,
                random: u64::from_str_radix(random, 16).ok()?,
                is_tail: tail.is_some(),
            })
        };
        read().ok_or_else(|| format!("'{text}' is not a valid segment name"))
    }
}

impl From<ObjectId> for String {
    fn from(id: ObjectId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for ObjectId {
    type Error = String;

    fn try_from(text: String) -> Result<ObjectId, String> {
        text.parse()
    }
}
