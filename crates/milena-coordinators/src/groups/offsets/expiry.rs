use std::sync::Arc;

use milena_records::deletion;

use super::store::{CommittedOffset, Offsets};

/// The start of the retention period of a group's offsets (KIP-211).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpiryBase {
    /// Each offset's commit time.
    Commit,
    /// The time when the group became empty.
    Since(i64),
}

impl ExpiryBase {
    pub(crate) fn expires_ms(self, offset: &CommittedOffset, retention_ms: i64) -> i64 {
        let base_ms = match self {
            Self::Commit => offset.value.commit_timestamp_ms,
            Self::Since(since_ms) => since_ms,
        };
        offset.value.expire_timestamp_ms.unwrap_or(base_ms.saturating_add(retention_ms))
    }
}

impl Offsets {
    /// Returns the partitions whose committed offsets have expired. An offset does not expire while the group
    /// subscribes to its topic, or while a commit for its partition is pending.
    pub(crate) fn expired(
        &self,
        base: ExpiryBase,
        now_ms: i64,
        retention_ms: i64,
        is_subscribed: impl Fn(&str) -> bool,
    ) -> Vec<(Arc<str>, i32)> {
        self.iter()
            .filter(|(topic, _, offset)| {
                deletion::may_expire_offset(
                    base.expires_ms(offset, retention_ms),
                    || is_subscribed(topic),
                    now_ms,
                )
            })
            .filter(|(topic, partition, _)| !self.is_in_flight(topic, *partition))
            .map(|(topic, partition, _)| (topic.clone(), partition))
            .collect()
    }
}
