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
    /// Checks that the broker is ready to help take a restore point. If it is not, the attempt ends here,
    /// before `Pause` has delayed any transaction.
    Prepare,
    /// Pauses transaction commits: the broker holds back new commit markers, and waits until the markers of
    /// earlier commits are written. The response lists the `__consumer_offsets` and `__transaction_state`
    /// partitions that the broker leads.
    Pause(u64),
    /// Records the current end offset of each tiered partition that the broker leads, as that partition's end
    /// in the restore point. The response lists those partitions.
    Mark(u64),
    /// Ends the pause, so that the broker writes the commit markers that it held back. The response lists the
    /// `__consumer_offsets` and `__transaction_state` partitions that the broker leads. Fails if the pause
    /// that `Pause` began has already ended.
    Resume(u64),
    /// Uploads whatever the bucket still lacks of each partition, up to the end offset that the `Mark` step
    /// recorded.
    Save(u64),
    /// Abandons a failed attempt. The broker discards the end offsets that it recorded in the `Mark` step.
    Cancel(u64),
    /// Lists the sequence numbers of all restore points that have not expired, in ascending order. The broker
    /// may then delete the objects in the bucket that only expired restore points need.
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
    /// Whether the restore point captures this partition at the same point as the other partitions, so that
    /// no transaction is only partly included. False if the topic is mirrored, or if
    /// `remote.log.copy.disable` prevented the upload of some records.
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
    /// The step was rejected, because the broker has already taken part in another attempt to take a restore
    /// point. Holds that attempt's sequence number. The sender must start over with a higher number.
    Superseded(u64),
}

/// Returns whether a frame without its length prefix is a restore point request.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);
