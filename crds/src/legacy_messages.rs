//! Reads the facts that a stored status may have only in the text of a message. Call these functions only if the
//! data that replaces the text is absent.

use uuid::Uuid;

/// Returns whether the message of a KafkaTopic's `NameTaken` condition names this topic ID. Replaced by the
/// condition `AwaitedTopicId`.
#[must_use]
pub fn awaits_topic(message: &str, id: Uuid) -> bool {
    message.contains(&format!("(topic id {id})"))
}
