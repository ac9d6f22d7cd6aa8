//! Selects the consumer reads that are verified before they are served.
//!
//! No client reports a corrupt batch, and some never fetch it again. Verifying every read would cost more than
//! sending it, so reads share a small budget. A consumer at the log end gets records that were just written, and
//! has the lowest priority. A consumer that is stuck repeats its read after a retry or a restart, and has the highest.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering::Relaxed},
};

/// Number of reads that are remembered.
const SLOTS: usize = 8192;
/// Seconds after which a read counts as repeated. Consumers at the log end read the same offsets sooner.
const REPEAT_SECONDS: u32 = 2;
/// Seconds for which a verified read does not count as repeated.
const TRUST_SECONDS: u32 = 10;
/// Bytes verified per second, on average.
const BYTES_PER_SECOND: usize = 2 << 20;
/// Bytes by which each level of priority may get ahead of that rate.
const BURST_BYTES: usize = 16 << 20;
/// Priority of a read that reaches the log end.
const AT_END: u8 = 1;
/// Priority of a read of older records.
const BEHIND: u8 = 2;
/// Priority of a repeated read. Consumer groups that replay the same records also repeat reads.
const REPEATED: u8 = 3;
/// Priority of a read that keeps being repeated.
const MAX_PRIORITY: u8 = 5;
/// Minimum number of bytes that a verification reads.
const MIN_BYTES: usize = 256 << 10;

/// Recent reads. A race or a collision only adds or postpones a verification.
pub(super) struct ReadChecks {
    slots: [Slot; SLOTS],
    second: AtomicU32,
    /// Bytes by which verification was ahead of its rate in `second`.
    bytes: AtomicUsize,
}

struct Slot {
    tag: AtomicU32,
    /// The second from which the read counts as repeated.
    due: AtomicU32,
    priority: AtomicU8,
}

impl ReadChecks {
    pub(super) const fn new() -> ReadChecks {
        let slots = [const { Slot { tag: AtomicU32::new(0), due: AtomicU32::new(0), priority: AtomicU8::new(0) } };
            SLOTS];
        ReadChecks { slots, second: AtomicU32::new(0), bytes: AtomicUsize::new(0) }
    }

    /// Records a read of `len` bytes, and returns whether to verify it.
    pub(super) fn should_verify(&self, read: impl Hash, len: usize, is_behind: bool, second: u32) -> bool {
        let [a, b, _, _, tag @ ..] = BuildHasherDefault::<DefaultHasher>::new().hash_one(read).to_le_bytes();
        let Some(slot) = self.slots.get(usize::from(u16::from_le_bytes([a, b])) % SLOTS) else {
            return false;
        };
        let postpone = |seconds, priority| {
            slot.due.store(second.saturating_add(seconds), Relaxed);
            slot.priority.store(priority, Relaxed);
        };
        let tag = u32::from_le_bytes(tag);
        let is_new = slot.tag.swap(tag, Relaxed) != tag;
        if is_new || second < slot.due.load(Relaxed) {
            if is_new {
                postpone(REPEAT_SECONDS, REPEATED);
            }
            return self.charge(len, if is_behind { BEHIND } else { AT_END }, second);
        }
        let priority = slot.priority.load(Relaxed);
        let is_selected = self.charge(len, priority, second);
        match is_selected {
            true => postpone(TRUST_SECONDS, REPEATED),
            false => postpone(1, MAX_PRIORITY.min(priority + 1)),
        }
        is_selected
    }

    /// Takes `len` bytes from the budget. Returns `false` if none is left for this priority.
    fn charge(&self, len: usize, priority: u8, second: u32) -> bool {
        if self.second.load(Relaxed) < second {
            let elapsed = second.saturating_sub(self.second.fetch_max(second, Relaxed));
            let earned = usize::try_from(elapsed).unwrap_or(usize::MAX).saturating_mul(BYTES_PER_SECOND);
            self.bytes.store(self.bytes.load(Relaxed).saturating_sub(earned), Relaxed);
        }
        let has_budget = self.bytes.load(Relaxed) < BURST_BYTES * usize::from(priority);
        if has_budget {
            self.bytes.fetch_add(len.max(MIN_BYTES), Relaxed);
        }
        has_budget
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: usize = 1 << 20;

    #[test]
    fn groups_at_the_log_end_leave_budget_for_older_records() {
        let reads = ReadChecks::new();
        let verified =
            (0..30_000).filter(|read| reads.should_verify(read / 3, LEN, false, read / 300)).count();
        assert_eq!(verified * LEN, BURST_BYTES + 99 * BYTES_PER_SECOND);
        assert!((0..BURST_BYTES / LEN).all(|offset| reads.should_verify(("old", offset), LEN, true, 99)));
    }

    #[test]
    fn stuck_consumer_is_noticed_while_a_lagging_group_uses_up_the_limit() {
        let (reads, mut verified, mut noticed) = (ReadChecks::new(), 0, 0);
        for second in 5..65 {
            let offsets = (second * 1000..(second + 1) * 1000).flat_map(|offset| [offset, offset - 3000]);
            verified += offsets.filter(|offset| reads.should_verify(*offset, LEN, true, second)).count();
            noticed += u32::from(second > 10 && reads.should_verify("stuck", LEN, true, second));
        }
        assert!(noticed > 1);
        assert!(verified * LEN <= 3 * BURST_BYTES + 60 * BYTES_PER_SECOND);
    }
}
