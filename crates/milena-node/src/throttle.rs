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

/// Time by which a background transfer may be late and still keep its place in the schedule. Otherwise the time
/// that each piece takes to read would add to the pauses.
const CATCH_UP_TIME: Duration = Duration::from_millis(100);

/// A byte rate limiter.
#[derive(Debug)]
pub struct Throttle {
    rate: AtomicI64,
    limiter: Mutex<milena_storage::Throttle>,
    /// The instant from which `limiter` counts time.
    origin: Instant,
    /// Time until which transfers leave the disk to clients.
    yields_until: Mutex<Option<Instant>>,
}

impl Default for Throttle {
    fn default() -> Throttle {
        let limiter = Mutex::new(milena_storage::Throttle::new(None));
        Throttle {
            rate: AtomicI64::new(UNLIMITED),
            limiter,
            origin: Instant::now(),
            yields_until: Mutex::default(),
        }
    }
}

impl Throttle {
    /// Returns the rate in bytes per second.
    pub fn rate(&self) -> i64 {
        self.rate.load(Ordering::Relaxed)
    }

    /// Sets the rate in bytes per second.
    pub fn set_rate(&self, rate: i64) {
        let mut limiter = self.limiter.lock();
        if self.rate.swap(rate, Ordering::Relaxed) != rate {
            *limiter = milena_storage::Throttle::new(u64::try_from(rate).ok());
        }
    }

    /// Returns how long to wait before transferring more, which may be zero.
    pub fn pause(&self) -> Duration {
        self.pause_at(Instant::now())
    }

    fn pause_at(&self, now: Instant) -> Duration {
        let yields = self.yields_until.lock().map_or(Duration::ZERO, |until| until - now);
        match self.rate() {
            ..=0 => LONGEST_PAUSE,
            _ => self.limiter.lock().pause(now - self.origin).max(yields).min(LONGEST_PAUSE),
        }
    }

    /// Counts `bytes` that were just transferred against the rate limit.
    pub fn took(&self, bytes: usize) {
        self.took_at(bytes, Instant::now());
    }

    /// Like [`Throttle::took`], but the transfer may be late by `CATCH_UP_TIME`.
    pub fn took_with_catch_up(&self, bytes: usize) {
        let now = Instant::now();
        self.took_at(bytes, now.checked_sub(CATCH_UP_TIME).unwrap_or(now));
    }

    /// Like [`Throttle::took`], and adds a pause if clients need the disk.
    pub fn took_in_background(&self, bytes: usize) {
        self.took_with_catch_up(bytes);
        self.yield_for(milena_isolation::pause_for_clients(bytes as u64), Instant::now());
    }

    fn yield_for(&self, pause: Duration, now: Instant) {
        let mut until = self.yields_until.lock();
        *until = Some(until.map_or(now, |until| until.max(now)) + pause);
    }

    fn took_at(&self, bytes: usize, now: Instant) {
        if self.rate() != UNLIMITED {
            self.limiter.lock().charge(now - self.origin, bytes as u64);
        }
    }

    /// Returns the maximum size of one transfer, in bytes: the amount that the rate allows in 250 ms.
    pub fn piece(&self) -> usize {
        usize::try_from(self.rate() / 4).unwrap_or(usize::MAX).max(1)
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
    pub(crate) fn follow(&self, config: &BrokerConfig) {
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

    #[tokio::test(start_paused = true)]
    async fn time_to_read_a_piece_does_not_lower_the_rate() {
        let (throttle, start) = (Throttle::default(), Instant::now());
        throttle.set_rate(50);
        // A byte is so little that a pause for clients rounds to 0.
        for _ in 0..100 {
            tokio::time::advance(Duration::from_millis(10)).await;
            throttle.took_in_background(1);
            tokio::time::advance(throttle.pause()).await;
        }
        assert_eq!(start.elapsed(), Duration::from_secs(2));
    }

    #[test]
    fn pauses_for_clients_add_up_and_end() {
        let (throttle, start, pause) = (Throttle::default(), Instant::now(), Duration::from_millis(100));
        (0..2).for_each(|_| throttle.yield_for(pause, start));
        assert_eq!(throttle.pause_at(start), 2 * pause);
        assert_eq!(throttle.pause_at(start + 3 * pause), Duration::ZERO);
    }
}
