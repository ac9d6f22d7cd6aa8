//! Selects the consumer reads that are verified before they are served.
//!
//! Records are sent without a check once the broker has written or verified them, and no client reports a corrupt
//! batch. However, a consumer that is stuck on one reads the same offset again, after a retry or a restart.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering::Relaxed},
};

/// Number of reads that are remembered.
const SLOTS: usize = 8192;
/// Seconds after which a read counts as repeated. Consumers at the log end read the same offsets sooner.
const REPEAT_SECONDS: u32 = 2;
/// Seconds for which a verified read is trusted.
const TRUST_SECONDS: u32 = 10;
/// Bytes verified per second. Consumer groups that replay the same records also repeat reads.
const BYTES_PER_SECOND: usize = 8 << 20;
/// Maximum factor by which a read that keeps being repeated may exceed that limit.
const MAX_PRIORITY: u8 = 4;
/// Minimum number of bytes that a verification reads.
const MIN_BYTES: usize = 256 << 10;

/// Recent reads. A race or a collision only adds or postpones a verification.
pub(super) struct RepeatedReads {
    slots: [Slot; SLOTS],
    second: AtomicU32,
    /// Bytes verified in `second`.
    bytes: AtomicUsize,
}

struct Slot {
    tag: AtomicU32,
    /// The second from which the read is verified.
    due: AtomicU32,
    priority: AtomicU8,
}

impl RepeatedReads {
    pub(super) const fn new() -> RepeatedReads {
        let slots = [const { Slot { tag: AtomicU32::new(0), due: AtomicU32::new(0), priority: AtomicU8::new(0) } };
            SLOTS];
        RepeatedReads { slots, second: AtomicU32::new(0), bytes: AtomicUsize::new(0) }
    }

    /// Records a read of `len` bytes, and returns whether to verify it.
    pub(super) fn should_verify(&self, read: impl Hash, len: usize, second: u32) -> bool {
        let [a, b, _, _, tag @ ..] = BuildHasherDefault::<DefaultHasher>::new().hash_one(read).to_le_bytes();
        let Some(slot) = self.slots.get(usize::from(u16::from_le_bytes([a, b])) % SLOTS) else {
            return false;
        };
        let postpone = |seconds| {
            slot.due.store(second.saturating_add(seconds), Relaxed);
            slot.priority.store(1, Relaxed);
        };
        let tag = u32::from_le_bytes(tag);
        if slot.tag.swap(tag, Relaxed) != tag {
            postpone(REPEAT_SECONDS);
        }
        if second < slot.due.load(Relaxed) {
            return false;
        }
        if self.second.fetch_max(second, Relaxed) < second {
            self.bytes.store(0, Relaxed);
        }
        let priority = slot.priority.load(Relaxed);
        if self.bytes.load(Relaxed) >= BYTES_PER_SECOND * usize::from(priority) {
            slot.due.store(second.saturating_add(1), Relaxed);
            slot.priority.store(MAX_PRIORITY.min(priority + 1), Relaxed);
            return false;
        }
        self.bytes.fetch_add(len.max(MIN_BYTES), Relaxed);
        postpone(TRUST_SECONDS);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: usize = 1 << 20;

    #[test]
    fn groups_at_the_log_end_cause_no_verification() {
        let reads = RepeatedReads::new();
        for offset in 0..10_000 {
            assert!((0..3).all(|group| !reads.should_verify(offset, LEN, (offset + group) / 100)));
        }
    }

    #[test]
    fn stuck_consumer_is_noticed_while_a_lagging_group_uses_up_the_limit() {
        let (reads, mut noticed) = (RepeatedReads::new(), 0);
        for second in 5..65 {
            let offsets = (second * 1000..(second + 1) * 1000).flat_map(|offset| [offset, offset - 3000]);
            let verified = offsets.filter(|offset| reads.should_verify(*offset, LEN, second)).count();
            assert!(verified <= BYTES_PER_SECOND / LEN);
            noticed += u32::from(second > 10 && reads.should_verify("stuck", LEN, second));
        }
        assert!(noticed > 1);
    }
}
