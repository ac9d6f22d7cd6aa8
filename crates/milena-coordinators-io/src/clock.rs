//! The monotonic clock of the coordinators.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

/// Monotonic and wall-clock time at which this clock was first read.
static START: OnceLock<(Instant, i64)> = OnceLock::new();

/// Returns the wall-clock time at startup plus the monotonic time since, in Unix milliseconds. Setting the
/// system clock must not end or extend sessions.
pub(crate) fn now_ms() -> i64 {
    let (start, start_ms) = *START.get_or_init(|| (Instant::now(), milena_replicas::clock::now_ms()));
    let passed = i64::try_from(start.elapsed().as_millis()).unwrap_or(i64::MAX);
    start_ms.saturating_add(passed)
}

/// Returns how far the wall clock is ahead of [`now_ms`], which stops while the machine is suspended.
pub(crate) fn ahead_ms() -> i64 {
    milena_replicas::clock::now_ms().saturating_sub(now_ms())
}

/// Returns by how many milliseconds the wall clock may be wrong after a recent forward jump. Coordinators
/// ignore that much time, so that the jump does not expire their state early. `ahead_ms` is how far the wall
/// clock is ahead of [`now_ms`], and `retention_ms` is how long the state is kept.
pub(crate) fn doubted_ms(ahead_ms: i64, retention_ms: i64) -> i64 {
    let day_ms = now_ms().saturating_add(ahead_ms);
    day_ms.saturating_sub(milena_storage::clock::expiry_now_ms(day_ms, retention_ms))
}

/// Returns the time left until `deadline_ms`.
pub(crate) fn until(deadline_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(deadline_ms.saturating_sub(now_ms())).unwrap_or(0))
}
