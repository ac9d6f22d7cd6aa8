//! Reads the facts that releases up to 0.2.1 recorded only in the text of a message. Call these functions only
//! if the data that replaces the text is absent.
//!
//! Operators of those releases search for the same text, so it is still written.

use uuid::Uuid;

/// Returns whether the message of a KafkaTopic's `NameTaken` condition names this topic ID. Replaced by the
/// condition `AwaitedTopicId`.
#[must_use]
pub fn awaits_topic(message: &str, id: Uuid) -> bool {
    message.contains(&format!("(topic id {id})"))
}
