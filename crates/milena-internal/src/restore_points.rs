//! The requests that one broker sends to take a restore point of the whole cluster (rule 23), in the order of
//! sending.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::frame;

/// API key of the request, far above Kafka's range.
const KEY: i16 = 0x4d70;

/// The request for one step of taking a restore point. The `u64` is the attempt's sequence number, which
/// increases with every attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Checks that the broker can take part. An attempt that is bound to fail then stops before it delays any
    /// transaction.
    Prepare,
    /// Holds back the commit markers of transactions that commit from now on, and waits until those of
    /// earlier commits are written. Returns the coordinator partitions that the broker leads.
    Pause(u64),
    /// Records each tiered partition's end offset for the restore point. Returns those partitions.
    Mark(u64),
    /// Releases the commit markers that `Pause` held back. Returns the coordinator partitions, or fails if
    /// the pause was interrupted.
    Resume(u64),
    /// Uploads the records below the end offsets from `Mark` that are not in the bucket yet.
    Save(u64),
    /// Discards the end offsets that `Mark` recorded for an attempt that failed.
    Cancel(u64),
    /// Tells the broker the sequence numbers of the retained restore points, in ascending order.
    Retain(Vec<u64>),
}

/// A partition that the responding broker leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LedPartition {
    /// The topic id.
    pub topic_id: Uuid,
    /// The partition number.
    pub partition: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The end offset in the restore point; 0 for a coordinator partition.
    pub end: i64,
    /// Whether `end` is consistent with the other partitions.
    pub is_consistent: bool,
}

/// A broker's response to one step of taking a restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// The step succeeded.
    Done(Vec<LedPartition>),
    /// The step failed for this reason.
    Failed(String),
    /// Another attempt has used this sequence number. The next attempt needs a higher one.
    Superseded(u64),
}

/// Returns whether a frame without its length prefix is a restore point request.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);

/// Deprecated name of [`Request`].
#[deprecated(note = "renamed to `Request`")]
pub type Question = Request;

/// Deprecated name of [`Response`].
#[deprecated(note = "renamed to `Response`")]
pub type Answer = Response;

/// Deprecated name of [`is_request`].
#[deprecated(note = "renamed to `is_request`")]
#[must_use]
pub fn is_question(frame: &[u8]) -> bool {
    is_request(frame)
}
