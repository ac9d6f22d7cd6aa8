//! Decides which start offsets of a share group are copied from the source.
//!
//! Each cluster runs its own instance of a share group. No record is skipped as long as every record below the local start
//! offset was processed on one of the two clusters. Copying an offset may deliver records again, which share groups allow.

use std::collections::BTreeMap;

use super::TopicPartition;

/// Start offsets of a share group, by partition.
pub type StartOffsets = BTreeMap<TopicPartition, i64>;

/// Tracks one share group across comparisons with the source.
#[derive(Debug, Default)]
pub struct ShareFollower {
    /// For each partition, the latest local start offset that was at or below the source's, and so skipped no
    /// record. If the local start offset has advanced from there, it has skipped no record either, because
    /// local consumers processed the records in between.
    verified: StartOffsets,
}

/// The result of comparing a share group with the source.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ShareComparison {
    /// Start offsets to set locally.
    pub copies: StartOffsets,
    /// Partitions in which the local group may skip records, with the source's start offset.
    pub gaps: StartOffsets,
}

impl ShareFollower {
    /// Compares a share group's local start offsets with the source's. Returns the offsets to copy, and the
    /// partitions in which records may be skipped.
    ///
    /// `has_members` is whether the local group has members, in which case its offsets cannot be set.
    /// `log_end` returns a partition's local log end offset. Copied offsets are capped at it, so that no new
    /// record is skipped if the source is lost.
    pub fn compare(
        &mut self,
        (local, source): (&StartOffsets, &StartOffsets),
        has_members: bool,
        log_end: &dyn Fn(&TopicPartition) -> i64,
    ) -> ShareComparison {
        let mut found = ShareComparison::default();
        self.verified.retain(|place, _| local.contains_key(place));
        for (place, &theirs) in source {
            let target = theirs.min(log_end(place));
            let (is_copied, is_gap) = match (local.get(place).copied(), self.verified.get(place).copied()) {
                (Some(ours), _) if ours <= theirs => {
                    self.verified.insert(place.clone(), ours);
                    (ours < target && !has_members, false)
                }
                (Some(_), Some(verified)) if verified <= theirs => (false, false),
                // The local start offset is ahead of the source's, possibly because the local group started
                // at the end of the log. Only report that the group may skip records. Rewinding the offset
                // could replay weeks of records.
                (Some(_), None) => (false, true),
                // Either the share group has no local start offset yet, or the source's start offset was
                // rewound. Copy the source's offset. That is impossible while the local group has members, so
                // in that case report that it may skip records.
                (None, _) | (Some(_), Some(_)) => (!has_members, has_members),
            };
            found.copies.extend(is_copied.then(|| (place.clone(), target)));
            found.gaps.extend(is_gap.then(|| (place.clone(), theirs)));
        }
        found
    }

    /// Records that the start offsets copied from the source were set locally.
    pub fn on_copied(&mut self, copies: StartOffsets) {
        self.verified.extend(copies);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares one partition whose log ends at 100. Returns the copied offset and whether there is a gap.
    fn compare(
        follower: &mut ShareFollower,
        local: Option<i64>,
        source: i64,
        has_members: bool,
    ) -> (Option<i64>, bool) {
        let offsets =
            |offset: Option<i64>| offset.map(|offset| (("a".into(), 0), offset)).into_iter().collect();
        let found = follower.compare((&offsets(local), &offsets(Some(source))), has_members, &|_| 100);
        let copied = found.copies.values().next().copied();
        follower.on_copied(found.copies);
        (copied, !found.gaps.is_empty())
    }

    #[test]
    fn an_empty_group_follows_the_source_within_the_local_log() {
        let follower = &mut ShareFollower::default();
        assert_eq!(compare(follower, None, 10, false), (Some(10), false));
        assert_eq!(compare(follower, Some(10), 10, false), (None, false));
        assert_eq!(compare(follower, Some(10), 500, false), (Some(100), false));
        assert_eq!(compare(follower, Some(100), 5, false), (Some(5), false));
    }

    #[test]
    fn local_progress_from_a_copied_offset_is_kept() {
        let follower = &mut ShareFollower::default();
        compare(follower, None, 10, false);
        for has_members in [true, false] {
            assert_eq!(compare(follower, Some(50), 20, has_members), (None, false));
        }
        assert_eq!(compare(follower, Some(50), 5, true), (None, true));
    }

    #[test]
    fn a_group_that_started_without_a_copy_has_a_gap_until_the_source_passes_it() {
        let follower = &mut ShareFollower::default();
        assert_eq!(compare(follower, None, 10, true), (None, true));
        assert_eq!(compare(follower, Some(90), 10, false), (None, true));
        assert_eq!(compare(follower, Some(90), 90, true), (None, false));
    }
}
