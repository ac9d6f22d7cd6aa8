//! How many bytes clients write to a replica and read from it: one addition for a batch, or for an answer to a fetch.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use parking_lot::Mutex;

/// Bytes since they were last asked for.
pub struct Traffic {
    produced: AtomicU64,
    fetched: AtomicU64,
    since: Mutex<Instant>,
}

impl Traffic {
    pub(super) fn new() -> Traffic {
        Traffic { produced: AtomicU64::new(0), fetched: AtomicU64::new(0), since: Mutex::new(Instant::now()) }
    }

    pub(super) fn count_produced(&self, bytes: usize) {
        self.produced.fetch_add(u64::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
    }

    pub(super) fn count_fetched(&self, bytes: usize) {
        self.fetched.fetch_add(u64::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
    }

    /// Bytes a second that were produced and that were fetched since the last call, which counts as a second at least.
    pub fn take_rates(&self, now: Instant) -> (u64, u64) {
        let since = std::mem::replace(&mut *self.since.lock(), now);
        let millis = u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u64::MAX);
        let rate =
            |bytes: &AtomicU64| bytes.swap(0, Ordering::Relaxed).saturating_mul(1000) / millis.max(1000);
        (rate(&self.produced), rate(&self.fetched))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_byte_counts_once() {
        let traffic = Traffic::new();
        let begun = Instant::now();
        assert_eq!(traffic.take_rates(begun), (0, 0));
        traffic.count_produced(400);
        traffic.count_fetched(800);
        assert_eq!(traffic.take_rates(begun + Duration::from_secs(4)), (100, 200));
        traffic.count_produced(7);
        assert_eq!(traffic.take_rates(begun + Duration::from_secs(4)), (7, 0));
    }
}
