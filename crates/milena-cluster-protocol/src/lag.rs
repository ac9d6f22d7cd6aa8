//! Measures a consumer group's lag in two steps. The group coordinator returns the committed offsets, and
//! then the partition leaders return the lag behind those offsets.
//!
//! The requests are `{"offsets": {"group": {"id": "billing"}, "topic": null}}` and `{"behind": {"positions":
//! […], "withAge": true}}`.

use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of the request, far above Kafka's range.
const KEY: i16 = 0x4d60;
/// Maximum size of a response, in bytes.
pub const MAX_RESPONSE: usize = 16 * 1024 * 1024;

/// Identifies a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupName {
    /// The group id.
    Id(String),
    /// The first digits of the group id's SHA-256 hash, in lowercase hexadecimal. Identifies the group
    /// without spelling out its id.
    Sha256(String),
}

/// A request for one step of measuring a group's lag: its committed offsets, or the lag behind them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Request {
    /// Requests a group's committed offsets.
    Offsets {
        /// The group.
        group: GroupName,
        /// If set, limits the response to this topic.
        topic: Option<String>,
    },
    /// Requests the group's lag in the partitions that the broker leads, measured from the given offsets.
    Behind {
        /// The group's offsets.
        positions: Vec<Position>,
        /// Whether to read the timestamp of each partition's next record, to compute the lag in time.
        with_age: bool,
    },
}

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// Broker id of the partition's leader, if it has one.
    pub leader: Option<i32>,
    /// The committed offset. If there is none, the log start offset is used.
    pub offset: Option<i64>,
}

/// A broker's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Response {
    /// The group does not exist, or another broker coordinates it.
    NoGroup,
    /// The group's committed offsets, returned by the broker that coordinates the group.
    Offsets {
        /// The group id.
        group: String,
        /// Whether the group is a share group, which has no committed offsets.
        is_share_group: bool,
        /// Every partition of the topics that the group reads.
        positions: Vec<Position>,
    },
    /// The lag over all requested partitions.
    Behind {
        /// Total number of unread records.
        records: i64,
        /// The largest lag in time among the partitions: the age of a partition's first unread record, in
        /// milliseconds.
        age_ms: i64,
    },
    /// The broker cannot provide the offsets or the lag at the moment. The text gives the reason.
    Unknown(String),
}

/// Returns whether a frame without its length prefix is a lag request.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);
