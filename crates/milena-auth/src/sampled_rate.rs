//! Measures a rate over a sliding window, as Kafka does for byte and request quotas (KIP-13).

use std::{collections::VecDeque, time::Duration};

/// Recent usage, in samples of 1 second. All times are relative to an arbitrary fixed instant.
#[derive(Clone, Debug, Default)]
pub struct SampledRate {
    /// The samples that have not expired, oldest first.
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    start: Duration,
    expiry: Duration,
    amount: f64,
}

impl SampledRate {
    /// Length of a sample: Kafka's `quota.window.size.seconds`.
    pub const SAMPLE: Duration = Duration::from_secs(1);
    /// Time for which a sample counts after its last use: `quota.window.num` samples.
    pub const LIFETIME: Duration = Duration::from_secs(11);
    /// Shortest time over which usage is averaged. An idle client can spend the quota of this time at once.
    pub const MIN_WINDOW: Duration = Self::LIFETIME.saturating_sub(Self::SAMPLE);

    /// Records usage.
    pub fn record(&mut self, amount: f64, now: Duration) {
        self.expire(now);
        let expiry = now.saturating_add(Self::LIFETIME);
        match self.samples.back_mut().filter(|last| now.saturating_sub(last.start) < Self::SAMPLE) {
            Some(last) => (last.amount, last.expiry) = (last.amount + amount, expiry),
            None => self.samples.push_back(Sample { start: now, expiry, amount }),
        }
    }

    /// Returns the pause that brings the average of the recorded usage and `extra` down to `limit` per second.
    pub fn throttle_time(&mut self, limit: f64, extra: f64, now: Duration) -> Duration {
        self.expire(now);
        let total = self.samples.iter().fold(extra, |sum, sample| sum + sample.amount);
        let elapsed = self.samples.front().map_or(Duration::ZERO, |first| now.saturating_sub(first.start));
        // Missing samples count as whole seconds without usage.
        let window = Duration::new(elapsed.max(Self::MIN_WINDOW).as_secs(), elapsed.subsec_nanos());
        Duration::try_from_secs_f64((total / limit).max(0.0)).unwrap_or(Duration::MAX).saturating_sub(window)
    }

    /// Returns the time until all recorded usage has expired.
    #[must_use]
    pub fn until_empty(&self, now: Duration) -> Duration {
        self.samples.back().map_or(Duration::ZERO, |last| last.expiry.saturating_sub(now))
    }

    fn expire(&mut self, now: Duration) {
        self.samples.retain(|sample| sample.expiry > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spend(rate: &mut SampledRate, amount: f64, now_ms: u64) -> u128 {
        let now = Duration::from_millis(now_ms);
        rate.record(amount, now);
        rate.throttle_time(500.0, 0.0, now).as_millis()
    }

    /// The numbers are those that Kafka's `ClientQuotaManagerTest` expects.
    #[test]
    fn spike_is_throttled_until_its_sample_expires() {
        let mut rate = SampledRate::default();
        assert!((0..10).all(|second| spend(&mut rate, 400.0, second * 1000) == 0));
        assert_eq!(spend(&mut rate, 2300.0, 10_500), 2100);
        assert_eq!(rate.until_empty(Duration::from_millis(20_500)), Duration::from_secs(1));
        assert_eq!(spend(&mut rate, 5000.0, 21_500), 0);
    }

    #[test]
    fn samples_are_bounded() {
        let mut rate = SampledRate::default();
        assert!((0..10_000).all(|step| spend(&mut rate, 1.0, step * 7) == 0 && rate.samples.len() <= 13));
    }
}
