//! How much of something may be used in a second, and how long whoever used more has to wait: as Kafka reckons it.

use std::time::Duration;

/// A rate, and what was used of it.
#[derive(Clone, Debug)]
pub struct Allowance {
    /// So much in a second.
    rate: f64,
    /// What was not used for a while can be used at once, up to that much.
    reserve: f64,
    /// What is left; less than nothing where too much was used.
    left: f64,
    at: Duration,
}

impl Allowance {
    /// So much in a second, reckoned over that time. `now` is a time since any moment that stays.
    #[must_use]
    pub fn new(rate: f64, over: Duration, now: Duration) -> Self {
        let reserve = rate * over.as_secs_f64();
        Self { rate, reserve, left: reserve, at: now }
    }

    /// Notes that so much was used, and answers how long its user has to wait before it uses more.
    pub fn spend(&mut self, amount: f64, now: Duration) -> Duration {
        self.refill(now);
        self.left -= amount;
        self.wait()
    }

    /// How long its user has to wait before it uses more.
    pub fn wait_at(&mut self, now: Duration) -> Duration {
        self.refill(now);
        self.wait()
    }

    /// How long until it is as a new one, if nothing is used meanwhile.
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
        // A rate of nothing is waited for without end.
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
    fn what_goes_beyond_is_waited_for() {
        let mut allowance = Allowance::new(100.0, OVER, seconds(5));
        assert_eq!(allowance.spend(1000.0, seconds(5)), Duration::ZERO, "ten seconds' worth at once");
        assert_eq!(allowance.spend(200.0, seconds(5)), seconds(2));
        assert_eq!(allowance.wait_at(seconds(6)), seconds(1));
        assert_eq!(allowance.spend(0.0, seconds(8)), Duration::ZERO);
        assert_eq!(allowance.spend(1000.0, seconds(1000)), Duration::ZERO, "no more than that is saved up");
        assert_eq!(allowance.spend(1.0, seconds(1000)), Duration::from_millis(10));
        assert_eq!(allowance.until_full(seconds(1001)), Duration::from_millis(9010));
        assert_eq!(allowance.until_full(seconds(1011)), Duration::ZERO);
    }

    #[test]
    fn nothing_may_be_used_of_a_rate_of_nothing() {
        let mut allowance = Allowance::new(0.0, OVER, seconds(0));
        assert_eq!(allowance.spend(0.0, seconds(0)), Duration::ZERO);
        assert_eq!(allowance.until_full(seconds(0)), Duration::ZERO);
        assert_eq!(allowance.spend(1.0, seconds(1)), Duration::MAX);
        assert_eq!(allowance.until_full(seconds(9)), Duration::MAX);
    }

    proptest! {
        /// A client that waits as it is told uses no more than the rate, beyond what it may use at once.
        #[test]
        fn whoever_waits_as_told_keeps_to_the_rate(amounts in prop::collection::vec(0u32..5000, 1..50)) {
            let (mut allowance, mut now, mut used) = (Allowance::new(100.0, OVER, seconds(0)), seconds(0), 0.0);
            for amount in amounts {
                used += f64::from(amount);
                now += allowance.spend(f64::from(amount), now);
                prop_assert!(used <= 100.0 * (now + OVER).as_secs_f64() + 0.001);
            }
        }
    }
}
