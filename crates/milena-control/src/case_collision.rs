//! Detects topic names that collide on a case-insensitive file system.

use kafka_protocol::ResponseError;

use crate::Refusal;

/// Rejects a name that differs from one of `others` only in case.
///
/// # Errors
/// INVALID_TOPIC_EXCEPTION with both names.
pub fn check_case_collision<'a>(
    name: &str,
    mut others: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let Some(other) = others.find(|other| *other != name && other.eq_ignore_ascii_case(name)) else {
        return Ok(());
    };
    let message = format!(
        "Topic '{name}' collides with existing topic: {other}. The broker's data directory is on a file system that ignores \
         case, so both would share a directory. Choose another name."
    );
    Err(Refusal::new(ResponseError::InvalidTopicException, message))
}
