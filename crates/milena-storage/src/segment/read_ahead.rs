//! Requests cold parts of a segment from the disk before they are read.

use super::Segment;
use crate::fs;

/// Size in bytes from which the kernel's default read-ahead needs several round trips to the disk.
const MIN_READ_AHEAD: u64 = 256 << 10;
/// Most bytes that one read requests from the disk at once, so that it delays other I/O only briefly.
const MAX_READ_AHEAD: u64 = 2 << 20;

impl Segment {
    /// Requests a large range of a local segment at once, unless it appears to be in the page cache.
    pub(crate) fn read_ahead(&self, position: u64, len: u64) {
        let len = len.min(MAX_READ_AHEAD);
        // The previous read may have cached the first half, and a lookup the end.
        let probed = position.saturating_add(len - len / 4);
        if len >= MIN_READ_AHEAD
            && self.remote.is_none()
            && let Ok(file) = self.file()
            && !fs::is_in_memory(&file, probed)
        {
            milena_system::read_ahead(&file, position, usize::try_from(len).unwrap_or(0));
        }
    }
}
