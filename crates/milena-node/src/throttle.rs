//! Replication throttles, in bytes per second sent, fetched, and moved between log directories (KIP-73,
//! KIP-113).

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use milena_config::BrokerConfig;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The rate that disables a throttle, which is Kafka's default.
pub const UNLIMITED: i64 = i64::MAX;
/// Maximum pause, so that a rate change takes effect within this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A byte rate limiter.
#[derive(Debug)]
pub struct Throttle {
    rate: AtomicI64,
    debt: Mutex<Debt>,
}

/// Bytes transferred in excess of the rate, as of `at`.
#[derive(Debug)]
struct Debt {
    /// The bytes transferred in excess of the rate, multiplied by 10^9. Dividing this by the rate gives the
    /// wait in nanoseconds.
    amount: u128,
    at: Instant,
}

const SECOND: u128 = 1_000_000_000;

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle { rate: AtomicI64::new(UNLIMITED), debt: Mutex::new(Debt { amount: 0, at: Instant::now() }) }
    }
}

impl Throttle {
    fn rate(&self) -> i64 {
        self.rate.load(Ordering::Relaxed)
    }

    /// Sets the rate in bytes per second.
    pub fn set_rate(&self, rate: i64) {
        if self.rate.swap(rate, Ordering::Relaxed) != rate {
            self.debt.lock().amount = 0;
        }
    }

    /// Returns how long to wait before transferring more, which may be zero.
    pub fn pause(&self) -> Duration {
        self.pause_at(Instant::now())
    }

    fn pause_at(&self, now: Instant) -> Duration {
        match u128::try_from(self.rate()) {
            Ok(0) | Err(_) => LONGEST_PAUSE,
            Ok(rate) => {
                let nanos = self.debt.lock().reduce(rate, now) / rate;
                u64::try_from(nanos).map_or(LONGEST_PAUSE, Duration::from_nanos).min(LONGEST_PAUSE)
            }
        }
    }

    /// Counts `bytes` that were just transferred against the rate limit.
    pub fn took(&self, bytes: usize) {
        self.took_at(bytes, Instant::now());
    }

    fn took_at(&self, bytes: usize, now: Instant) {
        let rate = self.rate();
        if let (true, Ok(rate), Ok(bytes)) = (rate != UNLIMITED, u128::try_from(rate), u128::try_from(bytes))
        {
            let mut debt = self.debt.lock();
            debt.reduce(rate, now);
            debt.amount = debt.amount.saturating_add(bytes.saturating_mul(SECOND));
        }
    }

    /// Returns the maximum size of one transfer, in bytes: the amount that the rate allows in 250 ms.
    pub fn piece(&self) -> usize {
        usize::try_from(self.rate() / 4).unwrap_or(usize::MAX).max(1)
    }
}

impl Debt {
    /// Reduces the debt by the bytes that `rate` has allowed since the last update, and returns the remaining
    /// debt.
    fn reduce(&mut self, rate: u128, now: Instant) -> u128 {
        let paid = now.saturating_duration_since(self.at).as_nanos().saturating_mul(rate);
        (self.amount, self.at) = (self.amount.saturating_sub(paid), now);
        self.amount
    }
}

/// The throttles of one broker.
#[derive(Debug, Default)]
pub struct Throttles {
    /// Limits bytes sent to out-of-sync followers, for replicas in `leader.replication.throttled.replicas`.
    pub leader: Throttle,
    /// Limits bytes fetched as an out-of-sync follower, for replicas in
    /// `follower.replication.throttled.replicas`.
    pub follower: Throttle,
    /// Limits bytes copied between log directories.
    pub directories: Arc<Throttle>,
    /// Limits bytes sent to replicas that are being added or rebuilt
    /// (`milena.reassignment.max.bytes.per.second`).
    pub added: Throttle,
}

impl Throttles {
    /// Applies the rates in `config`.
    pub fn follow(&self, config: &BrokerConfig) {
        self.leader.set_rate(config.leader_rate);
        self.follower.set_rate(config.follower_rate);
        self.directories.set_rate(config.directories_rate);
        self.added.set_rate(config.reassignment_rate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeding_the_rate_causes_a_pause() {
        let (throttle, start) = (Throttle::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        throttle.took_at(1 << 30, start);
        assert_eq!(throttle.pause_at(start), Duration::ZERO);
        throttle.set_rate(1000);
        assert_eq!(throttle.piece(), 250);
        throttle.took_at(500, start);
        assert_eq!(throttle.pause_at(start), Duration::from_millis(500));
        assert_eq!(throttle.pause_at(at(300)), Duration::from_millis(200));
        assert_eq!(throttle.pause_at(at(600)), Duration::ZERO);
        throttle.took_at(1 << 30, at(600));
        assert_eq!(throttle.pause_at(at(600)), LONGEST_PAUSE);
        throttle.set_rate(0);
        assert_eq!(throttle.pause_at(at(600)), LONGEST_PAUSE);
        throttle.set_rate(UNLIMITED);
        assert_eq!(throttle.pause_at(at(600)), Duration::ZERO);
    }
}
