//! Measures how far write-back is behind, so that heavy writers can be slowed before the kernel stalls all.

use std::{
    fs::File,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::{device, num::to_u64};

/// By default, Linux lets the memory of a machine or a container, divided by this number, be dirty.
const DIRTY_DIVISOR: u64 = 5;
/// The smallest limit that is assumed, in bytes. Even a fast disk gathers some backlog between two passes.
const MIN_LIMIT: u64 = 64 << 20;

/// An estimate of the bytes that wait for the write-back thread. Each of its passes corrects the estimate.
pub(super) struct Backlog {
    pub(super) bytes: AtomicU64,
    /// The kernel's limit on the disk's dirty pages, in bytes.
    limit: u64,
}

impl Backlog {
    /// Creates an empty backlog for the disk that holds `root`.
    pub(super) fn new(root: &File) -> Backlog {
        let memory = milena_system::available_memory().map_or(u64::MAX, to_u64);
        // Linux has shown the device's own limit since 6.2. It also reflects `vm.dirty_bytes`.
        let limit =
            device::max_dirty_bytes(root).unwrap_or(u64::MAX).min(memory / DIRTY_DIVISOR).max(MIN_LIMIT);
        Backlog { bytes: AtomicU64::new(0), limit }
    }

    pub(super) fn set(&self, bytes: u64) {
        self.bytes.store(bytes, Relaxed);
    }

    pub(super) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn subtract(&self, bytes: u64) {
        let _ = self.bytes.fetch_update(Relaxed, Relaxed, |all| Some(all.saturating_sub(bytes)));
    }

    /// Returns the most bytes that may be in flight. The kernel counts them as dirty, and stalls writers from 3/4
    /// of its limit. Pacing lets the backlog reach about a third.
    pub(super) fn max_in_flight(&self) -> u64 {
        self.limit / 3
    }

    /// Returns the backlog in percent of the limit.
    pub(super) fn percent(&self) -> u32 {
        let percent = self.bytes.load(Relaxed).saturating_mul(100).checked_div(self.limit);
        percent.and_then(|percent| u32::try_from(percent).ok()).unwrap_or(u32::MAX)
    }
}
