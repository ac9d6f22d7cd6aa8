//! Limits a byte rate, for the cleaner, replication, mirrors and tiered storage. The caller supplies the time.

use std::time::Duration;

/// A rate limiter that several threads can share. Each charge returns how long the caller must wait.
#[derive(Clone, Copy, Debug)]
pub struct Throttle {
    /// The rate limit, or `None` for no limit.
    bytes_per_second: Option<u64>,
    /// Time until which I/O must wait so that the bytes counted so far stay within the rate limit.
    paid_at: Duration,
}

impl Throttle {
    /// Creates a throttle. A rate of 0 counts as 1 byte per second, and `None` means no limit.
    #[must_use]
    pub const fn new(bytes_per_second: Option<u64>) -> Throttle {
        Throttle { bytes_per_second, paid_at: Duration::ZERO }
    }

    /// Changes the rate limit for future I/O.
    pub const fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Returns how long to wait before more I/O.
    #[must_use]
    pub const fn pause(&self, now: Duration) -> Duration {
        if self.bytes_per_second.is_some() { self.paid_at.saturating_sub(now) } else { Duration::ZERO }
    }

    /// Charges `bytes` read or written and returns how long to wait before more I/O. `now` is the time since
    /// any fixed instant.
    pub fn charge(&mut self, now: Duration, bytes: u64) -> Duration {
        let Some(rate) = self.bytes_per_second else { return Duration::ZERO };
        let nanos = u128::from(bytes).saturating_mul(1_000_000_000) / u128::from(rate.max(1));
        let price = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        // Count from `now` at the earliest, so that idle time does not allow a later burst above the rate
        // limit.
        self.paid_at = self.paid_at.max(now).saturating_add(price);
        self.paid_at.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_is_the_rate() {
        let mut throttle = Throttle::new(Some(1000));
        let mut now = Duration::from_secs(5);
        for _ in 0..100 {
            now += throttle.charge(now, 250);
        }
        assert_eq!(now, Duration::from_secs(30));
        // An idle hour gives no credit.
        now += Duration::from_secs(3600);
        assert_eq!(throttle.charge(now, 500), Duration::from_millis(500));
    }

    #[test]
    fn concurrent_charges_share_one_rate() {
        let mut throttle = Throttle::new(Some(1000));
        assert_eq!(throttle.charge(Duration::ZERO, 1000), Duration::from_secs(1));
        assert_eq!(throttle.charge(Duration::ZERO, 1000), Duration::from_secs(2));
        throttle.set_rate(None);
        assert_eq!(throttle.charge(Duration::ZERO, u64::MAX), Duration::ZERO);
    }
}
