//! Counts how often a consumer was redirected to a preferred read replica (KIP-392).
//!
//! Some client libraries use a Fetch version that supports redirects but ignore them. They keep fetching from
//! the leader and would never receive a record.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Number of times that a consumer is redirected to a preferred read replica, per partition and
/// [`REFERRAL_PERIOD`], before it is assumed to ignore redirects. One is too few, because even a correct
/// consumer returns to the leader if it does not know the replica's broker yet.
const MAX_REFERRALS: u8 = 2;
/// Time after which the counts are reset and the consumer is redirected again.
const REFERRAL_PERIOD: Duration = Duration::from_secs(30);

/// The redirect counts of one connection.
#[derive(Debug, Default)]
pub struct Referrals {
    period_began: Option<Instant>,
    /// Number of redirects by topic ID and partition index.
    counts: BTreeMap<(u128, i32), u8>,
    /// The fetch offset at which the consumer was last redirected to a partition's leader.
    sent_to_leader: BTreeMap<(u128, i32), i64>,
}

impl Referrals {
    /// Returns whether the consumer ignores redirects for `partition`, so that the leader must serve it.
    pub fn are_ignored(&mut self, partition: (u128, i32), now: Instant) -> bool {
        if self.period_began.is_some_and(|began| now.saturating_duration_since(began) >= REFERRAL_PERIOD) {
            *self = Referrals::default();
        }
        self.counts.get(&partition).is_some_and(|count| *count >= MAX_REFERRALS)
    }

    /// Counts one redirect of the consumer to a preferred read replica of `partition`.
    pub fn add(&mut self, partition: (u128, i32), now: Instant) {
        self.period_began.get_or_insert(now);
        let count = self.counts.entry(partition).or_default();
        *count = count.saturating_add(1);
    }

    /// Records a redirect to the leader at `offset`. Returns false instead if the previous call recorded the
    /// same redirect, which therefore did not help.
    pub fn try_send_to_leader(&mut self, partition: (u128, i32), offset: i64) -> bool {
        let is_new = self.sent_to_leader.remove(&partition) != Some(offset);
        if is_new {
            self.sent_to_leader.insert(partition, offset);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_that_keeps_coming_back_is_served_for_a_while() {
        let (mut referrals, now) = (Referrals::default(), Instant::now());
        for _ in 0..MAX_REFERRALS {
            assert!(!referrals.are_ignored((7, 0), now));
            referrals.add((7, 0), now);
        }
        assert!(referrals.are_ignored((7, 0), now + REFERRAL_PERIOD / 2));
        assert!(!referrals.are_ignored((7, 1), now));
        assert!(!referrals.are_ignored((7, 0), now + REFERRAL_PERIOD));
    }
}
