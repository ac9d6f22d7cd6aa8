//! A request to the schema registry, as its REST interface has it: from the operator for a KafkaSchema, or from a broker that
//! passes a write on. No rights are checked.
//!
//! Asked is `{"method": "POST", "target": "/subjects/a-value/versions", "body": "{…}"}`; the answer is
//! `{"status": 200, "body": "{\"id\":1}"}`.

use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of a question: far above Kafka's own.
pub(crate) const KEY: i16 = 0x4d50;
/// Longest answer, in bytes.
pub const MAX_ANSWER: usize = 32 * 1024 * 1024;

/// One request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// Path and query, percent-encoded.
    pub target: String,
    /// JSON, or nothing.
    #[serde(default)]
    pub body: String,
}

/// What a broker answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The status of HTTP. From 500 on it is worth asking again.
    pub status: u16,
    /// JSON; of a refusal `{"error_code": 409, "message": "…"}`.
    pub body: String,
}

/// Whether a frame without its length is such a question.
#[must_use]
pub fn is_question(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Question, Answer);
