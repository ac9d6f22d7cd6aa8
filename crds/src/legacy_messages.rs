//! Reads the facts that releases up to 0.2.1 recorded only in the text of a message. Call these functions only
//! if the data that replaces the text is absent.
//!
//! Operators of those releases search for the same text, so it is still written.

use milena_reasons::Reason;
use uuid::Uuid;

use crate::rollback::BACKUPS_UNKNOWN;

/// Returns whether a broker's object storage status says that it has not opened its logs. Replaced by
/// [`STARTUP_BLOCKED`](crate::names::STARTUP_BLOCKED).
#[must_use]
pub fn is_startup_blocked(object_storage: &str) -> bool {
    object_storage.split_once(": ").is_some_and(|(reason, message)| {
        matches!(Reason::parse(reason), Some(Reason::BackupsFound | Reason::CannotBegin))
            || message.starts_with(BACKUPS_UNKNOWN)
    })
}

/// Returns whether the message of a KafkaTopic's `NameTaken` condition names this topic ID. Replaced by the
/// condition `AwaitedTopicId`.
#[must_use]
pub fn awaits_topic(message: &str, id: Uuid) -> bool {
    message.contains(&format!("(topic id {id})"))
}
