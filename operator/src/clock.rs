//! A monotonic clock for Lease expiry, and wall-clock time.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// Maximum difference from the API server's clock at which the local clock is still trusted.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(15);

/// The last timestamp from the API server, and when it was received.
static API_SERVER_TIME: Mutex<Option<(Timestamp, Instant)>> = Mutex::new(None);

/// Records the API server's time from an object that this process has just written.
pub(crate) fn record_api_server_time(written: &ObjectMeta) {
    let stamps = written.managed_fields.iter().flatten().filter_map(|entry| Some(entry.time.as_ref()?.0));
    if let Some(time) = stamps.max() {
        *API_SERVER_TIME.lock().unwrap_or_else(PoisonError::into_inner) = Some((time, Instant::now()));
    }
}

/// Returns the local wall-clock time, or the API server's time if the two differ by more than
/// `CLOCK_TOLERANCE`. The expiry of soft-deleted topics uses this time, because a node clock that is days
/// ahead would expire them immediately.
pub(crate) fn checked_now() -> Timestamp {
    let heard = *API_SERVER_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    check_time(Timestamp::now(), heard.and_then(|(time, at)| time.checked_add(at.elapsed()).ok()))
}

fn check_time(own: Timestamp, of_api_server: Option<Timestamp>) -> Timestamp {
    of_api_server.filter(|other| own.duration_since(*other).abs() > CLOCK_TOLERANCE).unwrap_or(own)
}

/// Returns the Unix time in seconds by the local clock, for certificate validity.
pub(crate) fn unix_time() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

/// A monotonic clock that counts from its creation. Clones share the same origin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    /// Creates a clock at zero.
    #[must_use]
    pub(crate) fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the time since the clock was created.
    #[must_use]
    pub(crate) fn now(&self) -> Duration {
        self.start.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skewed_clock_falls_back_to_api_server_time() {
        let at = |minutes: i64| Timestamp::from_second(1_800_000_000 + minutes * 60).unwrap();
        for (own, trusted) in [(10, 10), (-10, -10), (3 * 24 * 60, 0), (-3 * 24 * 60, 0)] {
            assert_eq!(check_time(at(own), Some(at(0))), at(trusted));
        }
        assert_eq!(check_time(at(5), None), at(5));
    }
}
