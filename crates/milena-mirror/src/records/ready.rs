//! Decides when a partition is ready for cutover, and detects clients that write directly to the source.

use milena_records::{BatchHeader, Batches};

use super::{
    LocalLog,
    compare::{LogMatch, compare},
};

/// Time in milliseconds after a direct write to the source during which a partition is not ready. If that
/// client is still running, it will write again, and a cutover would lose those records.
const DIRECT_WRITE_COOLDOWN_MS: i64 = 500;

/// Identifies a batch that this broker forwarded from a client to the source cluster, so that the mirror
/// recognizes it when it fetches it back. This works even if the source changed the batch's compression or
/// timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(i64, i32, i32);

impl Fingerprint {
    /// Returns the fingerprint of a batch.
    pub fn of(batch: &BatchHeader) -> Fingerprint {
        Fingerprint(batch.producer_id, batch.base_sequence, batch.record_count)
    }

    /// Returns the end offset of the last data batch in `records` that did not reach the source cluster
    /// through this broker. `passed_on` identifies the batches that did.
    pub fn end_of_direct_writes(records: &[u8], passed_on: &[Fingerprint]) -> Option<i64> {
        let headers = Batches::new(records).map_while(Result::ok).map(|batch| batch.header);
        let others =
            headers.filter(|batch| !batch.is_control() && !passed_on.contains(&Fingerprint::of(batch)));
        others.last().map(|batch| batch.next_offset())
    }
}

/// The state of the check for clients that still write to a partition in the source cluster after the
/// cutover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceWriteCheck {
    /// This broker started after the cutover, so it does not know yet whether a client wrote to the source.
    /// The source's batch at this offset is compared with the local log next.
    Unknown(i64),
    /// Below this offset, every record of the source is also in the local log.
    SameBelow(i64),
    /// A client wrote to the source, starting at this offset.
    Written(i64),
}

impl SourceWriteCheck {
    /// Returns the initial state of the check for writes to the source after the cutover. `source_end` is the
    /// source partition's end offset, and `cut_at` is the log end offset at cutover, if it is known.
    pub fn first(cut_at: Option<i64>, source_end: i64) -> SourceWriteCheck {
        match cut_at {
            Some(end) => SourceWriteCheck::SameBelow(end),
            None if source_end == 0 => SourceWriteCheck::SameBelow(0),
            None => SourceWriteCheck::Unknown(source_end.saturating_sub(1)),
        }
    }

    /// Returns the offset at which to fetch from the source next, or `None` if the source has no unchecked
    /// records or a write was already found.
    pub fn to_fetch(self, source_end: i64) -> Option<i64> {
        match self {
            SourceWriteCheck::Unknown(offset) | SourceWriteCheck::SameBelow(offset) => {
                (offset < source_end).then_some(offset)
            }
            SourceWriteCheck::Written(_) => None,
        }
    }

    /// Checks batches fetched from the source for writes after the cutover. Late transaction markers do not
    /// count, because they hold no data. Nor do records that the local log has too, as when the source
    /// mirrors this cluster.
    pub fn on_records(&mut self, records: &[u8], log: &dyn LocalLog) {
        for batch in Batches::new(records).map_while(Result::ok) {
            let header = &batch.header;
            let is_foreign = match (*self, compare(&batch, log)) {
                (SourceWriteCheck::Written(_), _) | (_, Err(_)) => return,
                (SourceWriteCheck::SameBelow(offset), _) if header.next_offset() <= offset => continue,
                _ if header.is_control() => false,
                (_, Ok(LogMatch::Same)) => false,
                (SourceWriteCheck::Unknown(_), Ok(LogMatch::Unknown)) => header.base_offset >= log.end(),
                _ => true,
            };
            *self = if is_foreign {
                SourceWriteCheck::Written(header.base_offset)
            } else {
                SourceWriteCheck::SameBelow(header.next_offset())
            };
        }
    }
}

/// The end offsets of a mirrored partition while writes are blocked for a cutover.
#[derive(Clone, Copy, Debug)]
pub struct EndOffsets {
    /// The source's end offset from a ListOffsets request. That request is sent after all proxied Produce
    /// requests have completed, so the offset covers every write that this broker proxied.
    pub asked: i64,
    /// The source's end offset in the last fetch response.
    pub fetched: i64,
    /// The local log end offset.
    pub log: i64,
    /// The offset below which the local log is committed, and its open transactions have been verified as
    /// safe to keep open across the cutover. -1 until that verification has run.
    pub stable: i64,
    /// The end offset of the last mirrored batch that did not reach the source through this broker, and the
    /// milliseconds since it was mirrored. Such a batch may come from a client that writes directly to the
    /// source.
    pub of_others: Option<(i64, i64)>,
}

/// Whether a partition is ready for cutover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// A cutover would lose no record.
    Ready,
    /// The partition is not ready yet.
    Waits,
    /// A client writes directly to the source.
    Written,
}

impl EndOffsets {
    /// Returns whether the partition is ready for cutover.
    pub fn readiness(&self) -> Readiness {
        match self.of_others {
            Some((end, _)) if end > self.asked => Readiness::Written,
            Some((_, age)) if age < DIRECT_WRITE_COOLDOWN_MS => Readiness::Waits,
            _ if self.log >= self.asked.max(self.fetched) && self.stable == self.log => Readiness::Ready,
            _ => Readiness::Waits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutover_waits_for_all_source_records() {
        let ready = EndOffsets {
            asked: 10,
            fetched: 10,
            log: 10,
            stable: 10,
            of_others: Some((10, DIRECT_WRITE_COOLDOWN_MS)),
        };
        for (ends, readiness) in [
            (ready, Readiness::Ready),
            (EndOffsets { asked: 11, ..ready }, Readiness::Waits),
            (EndOffsets { fetched: 11, ..ready }, Readiness::Waits),
            (EndOffsets { stable: 9, ..ready }, Readiness::Waits),
            (EndOffsets { of_others: Some((10, 0)), ..ready }, Readiness::Waits),
            // A marker arrived late.
            (EndOffsets { fetched: 11, log: 11, stable: 11, ..ready }, Readiness::Ready),
            (
                EndOffsets { fetched: 11, log: 11, stable: 11, of_others: Some((11, 0)), ..ready },
                Readiness::Written,
            ),
        ] {
            assert_eq!(ends.readiness(), readiness, "{ends:?}");
        }
    }
}
