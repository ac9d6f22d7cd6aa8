//! How often a consumer was sent to another replica. Some libraries speak a version of Fetch that has this (KIP-392) and do not
//! follow: they ask the leader again, and would never get a record.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A consumer that follows may come back once, because it does not know that replica's broker yet.
const MAX_REFERRALS: u8 = 2;
/// After so long a consumer that came back is sent on again.
const REFERRAL_PERIOD: Duration = Duration::from_secs(30);

/// Those of one connection.
#[derive(Debug, Default)]
pub struct Referrals {
    period_began: Option<Instant>,
    /// By topic id and partition.
    counts: BTreeMap<(u128, i32), u8>,
}

impl Referrals {
    /// Whether the consumer keeps coming back for that partition, and is to be served here.
    pub fn are_ignored(&mut self, partition: (u128, i32), now: Instant) -> bool {
        if self.period_began.is_some_and(|began| now.saturating_duration_since(began) >= REFERRAL_PERIOD) {
            *self = Referrals::default();
        }
        self.counts.get(&partition).is_some_and(|count| *count >= MAX_REFERRALS)
    }

    /// Notes that it is sent on for that partition.
    pub fn add(&mut self, partition: (u128, i32), now: Instant) {
        self.period_began.get_or_insert(now);
        let count = self.counts.entry(partition).or_default();
        *count = count.saturating_add(1);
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
