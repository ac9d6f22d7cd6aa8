//! Chooses the groups without members that keep their offsets beyond the default retention.
//!
//! Otherwise a group that pauses for 8 days would skip the records that wait for it. Tools also leave many groups
//! behind, so only the most recently active groups are kept, up to a number and a size.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use super::{Coordinator, Slot};
use crate::groups::config::MAX_IDLE_GROUPS;
use crate::groups::consumer::KnownTopics;
use crate::groups::log::OffsetValue;
use crate::groups::memory::OFFSET_BYTES;
use crate::groups::offsets::ExpiryBase;

/// A group without members that has offsets past their retention.
struct Candidate<'a> {
    group_id: &'a Arc<str>,
    last_active_ms: i64,
    /// Whether all offsets are past their retention. Otherwise the group exists anyway, and does not count toward
    /// [`MAX_IDLE_GROUPS`].
    is_idle: bool,
    /// The estimated memory that expiry would free, in bytes.
    bytes: usize,
}

impl<R> Coordinator<R> {
    /// Returns whether the group has offsets in `topic` only because it is kept beyond the retention.
    #[must_use]
    pub fn is_idle_in(&self, group_id: &str, topic: &str, now_ms: i64) -> bool {
        let Some(slot) = self.groups.get(group_id) else { return false };
        let Some(base) = slot.expiry_base() else { return false };
        if self.config.max_idle_bytes.is_none() || slot.group.has_members() {
            return false;
        }
        let offsets = slot.offsets.of_topic(topic);
        let expiries = offsets.map(|(_, offset)| base.expires_ms(offset, self.config.offsets_retention_ms));
        expiries.max().is_some_and(|expires_ms| expires_ms <= self.trusted_ms(now_ms))
    }

    /// Returns the groups that keep their offsets although these are past their retention.
    pub(super) fn idle_groups_to_keep(&self, trusted_ms: i64) -> HashSet<Arc<str>> {
        let mut kept = HashSet::new();
        let Some(mut free_bytes) = self.config.max_idle_bytes else { return kept };
        let mut free_groups = MAX_IDLE_GROUPS;
        let mut candidates: Vec<_> =
            self.groups.values().filter_map(|slot| self.candidate(slot, trusted_ms)).collect();
        candidates.sort_unstable_by_key(|candidate| (Reverse(candidate.last_active_ms), candidate.group_id));
        for Candidate { group_id, is_idle, bytes, .. } in candidates {
            // A group that is too large does not displace the smaller ones after it.
            if bytes <= free_bytes && usize::from(is_idle) <= free_groups {
                free_bytes -= bytes;
                free_groups -= usize::from(is_idle);
                kept.insert(group_id.clone());
            }
        }
        kept
    }

    fn candidate<'a>(&self, slot: &'a Slot<R>, trusted_ms: i64) -> Option<Candidate<'a>> {
        if slot.group.has_members() {
            return None;
        }
        let expired = slot.past_retention(&self.config, trusted_ms)?;
        let topics = self.topics.as_ref();
        let values = expired.iter().filter_map(|(topic, index)| slot.keepable_offset(topic, *index, topics));
        let offset_bytes =
            values.map(|value| OFFSET_BYTES + value.metadata.len()).reduce(usize::saturating_add)?;
        let is_idle = expired.len() == slot.offsets.iter().count();
        let bytes = if is_idle { slot.bytes } else { offset_bytes };
        Some(Candidate {
            group_id: slot.group.group_id(),
            last_active_ms: slot.last_active_ms(),
            is_idle,
            bytes,
        })
    }
}

impl<R> Slot<R> {
    /// Returns an offset that may be kept beyond the retention. That excludes offsets of topics that cannot be
    /// restored, and offsets whose client has chosen its own retention.
    pub(super) fn keepable_offset(
        &self,
        topic: &str,
        partition: i32,
        topics: Option<&KnownTopics>,
    ) -> Option<&OffsetValue> {
        let value = &self.offsets.get(topic, partition)?.value;
        let is_purged = topics.is_some_and(|known| known.topics.is_purged(topic, value.topic_id));
        (value.expire_timestamp_ms.is_none() && !is_purged).then_some(value)
    }

    /// Returns the last known wall-clock time at which the group committed or had members.
    fn last_active_ms(&self) -> i64 {
        let empty_since_ms = match self.expiry_base() {
            Some(ExpiryBase::Since(since_ms)) => since_ms,
            Some(ExpiryBase::Commit) | None => 0,
        };
        let commits = self.offsets.iter().map(|(.., offset)| offset.value.commit_timestamp_ms);
        commits.fold(self.had_members_ms.max(empty_since_ms), i64::max)
    }
}
