//! A token bucket that computes throttle times as Kafka does for partition mutations (KIP-599).

use std::time::Duration;

/// A token bucket. Its balance can go negative, and the client is throttled until it is back at zero.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    /// Refill rate, in tokens per second.
    rate: f64,
    /// Bucket capacity, which is the maximum burst, in tokens.
    reserve: f64,
    /// Current balance in tokens; negative if the quota is exceeded.
    left: f64,
    at: Duration,
}

impl TokenBucket {
    /// Creates a full token bucket that refills at `rate` tokens per second. Its capacity is `rate` times the
    /// duration `over`. `now` is relative to an arbitrary fixed instant.
    #[must_use]
    pub fn new(rate: f64, over: Duration, now: Duration) -> Self {
        let reserve = rate * over.as_secs_f64();
        Self { rate, reserve, left: reserve, at: now }
    }

    /// Changes the refill rate and the capacity, as in [`TokenBucket::new`], and keeps the balance.
    pub fn set_rate(&mut self, rate: f64, over: Duration) {
        (self.rate, self.reserve) = (rate, rate * over.as_secs_f64());
    }

    /// Consumes `amount` tokens and returns the throttle time.
    pub fn spend(&mut self, amount: f64, now: Duration) -> Duration {
        self.refill(now);
        self.left -= amount;
        self.wait()
    }

    /// Returns the throttle time remaining at `now`.
    #[cfg(test)]
    pub(crate) fn wait_at(&mut self, now: Duration) -> Duration {
        self.refill(now);
        self.wait()
    }

    /// Returns the time until the bucket is full if no more tokens are consumed.
    pub fn until_full(&mut self, now: Duration) -> Duration {
        self.refill(now);
        if self.left >= self.reserve {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64((self.reserve - self.left) / self.rate).unwrap_or(Duration::MAX)
    }

    fn refill(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        self.left = (self.left + passed * self.rate).min(self.reserve);
        self.at = self.at.max(now);
    }

    fn wait(&self) -> Duration {
        if self.left >= 0.0 {
            return Duration::ZERO;
        }
        // With a rate of zero, the wait is infinite.
        Duration::try_from_secs_f64(-self.left / self.rate).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OVER: Duration = Duration::from_secs(10);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn excess_usage_is_throttled() {
        let mut allowance = TokenBucket::new(100.0, OVER, seconds(5));
        assert_eq!(allowance.spend(1000.0, seconds(5)), Duration::ZERO, "a burst of 10 seconds is allowed");
        assert_eq!(allowance.spend(200.0, seconds(5)), seconds(2));
        assert_eq!(allowance.wait_at(seconds(6)), seconds(1));
        assert_eq!(allowance.spend(0.0, seconds(8)), Duration::ZERO);
        assert_eq!(allowance.spend(1000.0, seconds(1000)), Duration::ZERO, "the burst is capped");
        assert_eq!(allowance.spend(1.0, seconds(1000)), Duration::from_millis(10));
        assert_eq!(allowance.until_full(seconds(1001)), Duration::from_millis(9010));
        assert_eq!(allowance.until_full(seconds(1011)), Duration::ZERO);
    }

    #[test]
    fn zero_rate_throttles_forever() {
        let mut allowance = TokenBucket::new(0.0, OVER, seconds(0));
        assert_eq!(allowance.spend(0.0, seconds(0)), Duration::ZERO);
        assert_eq!(allowance.until_full(seconds(0)), Duration::ZERO);
        assert_eq!(allowance.spend(1.0, seconds(1)), Duration::MAX);
        assert_eq!(allowance.until_full(seconds(9)), Duration::MAX);
    }

    proptest! {
        /// A client that honors its throttle times never exceeds the rate plus one burst.
        #[test]
        fn throttled_client_stays_within_rate(amounts in prop::collection::vec(0u32..5000, 1..50)) {
            let (mut allowance, mut now, mut used) = (TokenBucket::new(100.0, OVER, seconds(0)), seconds(0), 0.0);
            for amount in amounts {
                used += f64::from(amount);
                now += allowance.spend(f64::from(amount), now);
                prop_assert!(used <= 100.0 * (now + OVER).as_secs_f64() + 0.001);
            }
        }
    }
}
