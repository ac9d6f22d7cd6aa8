//! How far a group is behind, in two steps: its coordinator tells its offsets, then the leaders of those partitions tell what lies
//! beyond them.
//!
//! Asked is `{"offsets": {"group": {"id": "billing"}, "topic": null}}`, then `{"behind": {"positions": […], "withAge": true}}`.

use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of a question: far above Kafka's own.
const KEY: i16 = 0x4d60;
/// Longest answer, in bytes.
pub const MAX_ANSWER: usize = 16 * 1024 * 1024;

/// How a group is named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupName {
    /// By its id.
    Id(String),
    /// By the first hexadecimal digits of the SHA-256 of its id, in lower case.
    Sha256(String),
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Question {
    /// Where a group stands.
    Offsets {
        /// Which.
        group: GroupName,
        /// In this topic alone.
        topic: Option<String>,
    },
    /// What lies beyond offsets, in partitions that the broker leads.
    Behind {
        /// The offsets.
        positions: Vec<Position>,
        /// Whether records are read for their times.
        with_age: bool,
    },
}

/// Where a group stands in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// Its leader, if it has one.
    pub leader: Option<i32>,
    /// The committed offset, if there is one; else the log's start stands for it.
    pub offset: Option<i64>,
}

/// What a broker answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Answer {
    /// It coordinates no such group.
    NoGroup,
    /// It coordinates the group.
    Offsets {
        /// The group's id.
        group: String,
        /// Whether that is a share group, which has no offsets.
        is_share_group: bool,
        /// Every partition of the topics that the group reads.
        positions: Vec<Position>,
    },
    /// Of all partitions that were asked for.
    Behind {
        /// How many records are unread.
        records: i64,
        /// How old the oldest of each partition's next records is, in milliseconds.
        age_ms: i64,
    },
    /// It cannot tell at the moment, and why.
    Unknown(String),
}

/// Whether a frame without its length is such a question.
#[must_use]
pub fn is_question(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Question, Answer);
