//! The clock of the groups.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

/// When this process first asked, by both clocks.
static START: OnceLock<(Instant, i64)> = OnceLock::new();

/// Milliseconds since 1970, as the day's clock had it at the start and as time has passed since: sessions must not
/// end, nor last, because the clock is set.
pub fn now_ms() -> i64 {
    let (start, start_ms) = *START.get_or_init(|| (Instant::now(), milena_replicas::clock::now_ms()));
    let passed = i64::try_from(start.elapsed().as_millis()).unwrap_or(i64::MAX);
    start_ms.saturating_add(passed)
}

/// By how much the day's clock is ahead of [`now_ms`], which stands still while the machine is suspended.
pub fn ahead_ms() -> i64 {
    milena_replicas::clock::now_ms().saturating_sub(now_ms())
}

/// How much of the day's time, which is `ahead_ms` ahead, does not count for what expires.
pub fn doubted_ms(ahead_ms: i64) -> i64 {
    let day_ms = now_ms().saturating_add(ahead_ms);
    day_ms.saturating_sub(milena_storage::clock::trusted_now_ms(day_ms))
}

/// How long it is until then.
pub fn until(deadline_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(deadline_ms.saturating_sub(now_ms())).unwrap_or(0))
}
