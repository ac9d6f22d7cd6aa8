//! How far are your mirrors? For their status, and for the phases of a cut (rule 15).
//!
//! Asked is `{}`; the answer is `{"broker": 1, "mirrors": [{"name": "old-kafka", "phase": "Holding", "round": 2, …}]}`.

use milena_crds::mirror::MirrorReport;
use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of a question: far above Kafka's own.
pub(crate) const KEY: i16 = 0x4d4f;
/// Longest answer, in bytes. It names every partition that is ready, and the lag of every topic.
pub const MAX_ANSWER: usize = 32 * 1024 * 1024;

/// How far are your mirrors?
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {}

/// What a broker answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The broker that answers.
    pub broker: i32,
    /// One for each plan that it has.
    pub mirrors: Vec<MirrorReport>,
}

frame::plain_frames!(KEY, Question, Answer);
