//! Verifies each segment at least once per `milena.log.scrub.interval.ms`, and on request.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::{Duration, Instant},
};

use milena_replicas::clock;
use milena_storage::{LogConfig, Pace, Throttle, verification_requests};
use tracing::debug;

use super::{MAX_DELAY, Scrubber, compare};

/// Bytes read between two pauses.
const STEP_BYTES: u64 = 256 << 10;
/// Time for which a scan may run ahead of its rate, so that waiting for the disk does not add to its pauses.
const BURST: Duration = Duration::from_millis(100);
/// Interval at which a paused scan checks for shutdown.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Number of times that records are verified before they expire.
const SCANS_PER_RETENTION: u32 = 7;
/// Shortest interval that a short retention causes.
const MIN_INTERVAL: Duration = Duration::from_secs(3600);

/// Shortens the configured `interval` for a log whose records would expire before their damage is found.
fn interval_of(config: &LogConfig, interval: Duration) -> Duration {
    let retention = u64::try_from(config.retention_ms).ok().filter(|_| config.cleanup_delete);
    retention.map_or(interval, |ms| {
        (Duration::from_millis(ms) / SCANS_PER_RETENTION).max(MIN_INTERVAL).min(interval)
    })
}

/// Verifies the requested segments, and then those that are due, oldest first. Returns the time until the next
/// one is due.
pub(super) fn run(scrubber: &Scrubber) -> Duration {
    let count_requests = || (verification_requests(), compare::requests(&scrubber.peers.node));
    let (node, now_ms, requests) = (&scrubber.peers.node, clock::now_ms(), count_requests());
    let interval = node.config().scrub_interval;
    let (mut due, mut delay) = (Vec::new(), interval.unwrap_or(MAX_DELAY));
    for replica in node.view().hosted.replicas() {
        let interval = interval.map(|interval| interval_of(&replica.config().log, interval));
        for segment in replica.reader().segment_statuses() {
            // A time in the future comes from a wrong clock, and must not postpone the scan indefinitely.
            let age = segment.unverified_since_ms.map(|time| Duration::from_millis(time.abs_diff(now_ms)));
            let wait = interval.zip(age).map_or(MAX_DELAY, |(interval, age)| interval.saturating_sub(age));
            if segment.is_requested || wait.is_zero() {
                due.push((segment, Arc::downgrade(replica)));
            }
            delay = delay.min(if segment.is_requested { Duration::ZERO } else { wait });
        }
    }
    due.sort_by_key(|(segment, _)| (!segment.is_requested, segment.unverified_since_ms));
    let throttle = RefCell::new(Throttle::new(None));
    let pace = RateLimit { scrubber, throttle, began: Instant::now(), uncharged: Cell::new(0) };
    let compared: Vec<_> =
        node.view().hosted.replicas().filter(|it| it.differences().is_none()).cloned().collect();
    compared.into_iter().for_each(|replica| compare::run(scrubber, &replica, &pace));
    for (segment, replica) in due {
        let Some(replica) = replica.upgrade() else { continue };
        if let Err(error) = scrubber.verify(&replica, segment.base_offset, &pace) {
            debug!(partition = %replica.name(), %error, "cannot verify a segment; will retry");
        }
        let is_outdated = count_requests() != requests || node.config().scrub_interval != interval;
        if scrubber.is_stopping() || is_outdated && !segment.is_requested {
            break;
        }
    }
    delay
}

/// Applies `milena.log.scrub.max.bytes.per.second`.
struct RateLimit<'a> {
    scrubber: &'a Scrubber,
    throttle: RefCell<Throttle>,
    began: Instant,
    uncharged: Cell<u64>,
}

impl Pace for RateLimit<'_> {
    fn charge(&self, bytes: u64) -> bool {
        self.uncharged.set(self.uncharged.get().saturating_add(bytes));
        if self.uncharged.get() >= STEP_BYTES {
            let mut throttle = self.throttle.borrow_mut();
            throttle.set_rate(Some(self.scrubber.peers.node.config().scrub_rate.unsigned_abs()));
            let mut pause =
                throttle.charge(self.began.elapsed(), self.uncharged.take()).saturating_sub(BURST);
            while !pause.is_zero() && !self.scrubber.is_stopping() {
                std::thread::sleep(pause.min(STOP_CHECK_INTERVAL));
                pause = pause.saturating_sub(STOP_CHECK_INTERVAL);
            }
        }
        milena_isolation::yield_to_clients(bytes);
        self.scrubber.charge(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_verified_well_before_they_expire() {
        let hours = |config| interval_of(&config, Duration::from_secs(168 * 3600)).as_secs() / 3600;
        assert_eq!(hours(LogConfig::default()), 24);
        assert_eq!(hours(LogConfig { retention_ms: 1, ..LogConfig::default() }), 1);
        assert_eq!(hours(LogConfig { retention_ms: -1, ..LogConfig::default() }), 168);
    }
}
