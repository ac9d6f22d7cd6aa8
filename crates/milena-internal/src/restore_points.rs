//! The requests that one broker sends to all brokers to take a restore point of the whole cluster (safety
//! rule 23). The variants of [`Request`] are listed in the order in which they are sent.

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
    /// Delays the commit markers of transactions that commit from now on, and waits until the markers of
    /// earlier commits are written. Returns the group and transaction coordinator partitions that the broker
    /// leads.
    Pause(u64),
    /// Records each tiered partition's end offset for the restore point. Returns those partitions.
    Mark(u64),
    /// Lets the broker write the commit markers that `Pause` delayed. Returns the group and transaction
    /// coordinator partitions that it leads. Fails if commits did not stay paused since `Pause`.
    Resume(u64),
    /// Uploads the records below the end offsets from `Mark` that are not in the bucket yet.
    Save(u64),
    /// Abandons a failed attempt. The broker discards the end offsets that it recorded in the `Mark` step.
    Cancel(u64),
    /// Tells the broker which restore points are still kept, so that it can release the objects of expired
    /// ones. Holds their sequence numbers in ascending order.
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
    /// The leader epoch in which the broker leads the partition.
    pub leader_epoch: i32,
    /// The partition's end offset in the restore point. 0 for a partition of `__consumer_offsets` or
    /// `__transaction_state`.
    pub end: i64,
    /// Whether the records below `end` are transactionally consistent with the restore point's other
    /// partitions. False if the topic is mirrored, or if `remote.log.copy.disable` kept records from being
    /// uploaded.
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
    /// The broker has taken part in another attempt, which has the given sequence number. The sender must
    /// start over with a higher number.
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
