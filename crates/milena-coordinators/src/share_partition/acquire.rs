//! Selection of the records that a consumer acquires.

use std::{ops::Range, sync::Arc};

use super::{Limits, RecordState, Run, SharePartition};

/// The limits of a share fetch.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// Maximum number of records to acquire.
    pub max_records: i64,
    /// The consumer's preferred batch size, in records. Records on their first delivery are grouped into
    /// ranges of about this size, and each range is redelivered as a unit.
    pub batch_size: i64,
    /// Whether `max_records` is a hard limit, even if it splits a batch (KIP-1206).
    pub is_strict: bool,
}

/// A batch that was read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBatch {
    /// The offsets that the batch covers.
    pub offsets: Range<i64>,
    /// Whether the batch is skipped (archived) instead of delivered. That applies to an aborted transaction
    /// if the group uses `read_committed`, and to offsets without consumer records, such as control batches.
    pub is_aborted: bool,
}

/// Records that a consumer has acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acquired {
    /// The offsets of the acquired records.
    pub offsets: Range<i64>,
    /// The delivery count, starting at 1.
    pub deliveries: i16,
}

impl SharePartition {
    /// Returns the first offset that a consumer can acquire, which may not be in the log yet. Returns `None`
    /// if no record awaits redelivery and the limit on in-flight records is reached.
    #[must_use]
    pub fn next_offset(&self, limits: &Limits) -> Option<i64> {
        let again = self.runs.iter().find(|run| run.is_available()).map(|run| run.offsets.start);
        again.or((self.remaining_capacity(limits) > 0).then_some(self.end_offset))
    }

    /// Returns the offsets to read from the log for a fetch.
    #[must_use]
    pub fn offsets_to_read(&self, fetch: &FetchLimits, limits: &Limits) -> Option<Range<i64>> {
        let (start, mut missing) = (self.next_offset(limits)?, fetch.max_records);
        let mut end = start;
        for run in self.runs.iter().filter(|run| run.is_available()) {
            if run.count() >= missing {
                let takes_span = !fetch.is_strict && run.deliveries > 0;
                return Some(start..if takes_span { run.span.end } else { run.offsets.start + missing });
            }
            missing -= run.count();
            end = run.offsets.end;
        }
        let new = missing.min(self.remaining_capacity(limits));
        Some(start..if new > 0 { self.end_offset.saturating_add(new) } else { end })
    }

    /// Locks records for a consumer. `batches` was read from the log starting at `from`. Other consumers may
    /// have acquired some of those records since the read.
    pub fn acquire(
        &mut self,
        member_id: &Arc<str>,
        fetch: &FetchLimits,
        (from, batches): (i64, &[LogBatch]),
        now_ms: i64,
        limits: &Limits,
    ) -> Vec<Acquired> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Vec::new() };
        let read = first.offsets.start..last.offsets.end;
        self.skip_missing(from..read.start);
        if let Some(wanted) = self.offsets_to_read(fetch, limits).filter(|_| read.start <= self.end_offset) {
            self.put_in_flight(
                round_up_to_batch_end(fetch, wanted.end, batches).min(read.end),
                fetch,
                batches,
            );
        }
        let aborted = batches.iter().filter(|batch| batch.is_aborted).map(|batch| batch.offsets.clone());
        self.archive_available(&aborted.collect::<Vec<_>>());
        let acquired = self.choose(fetch, &read, batches, limits);
        let offsets: Vec<_> = acquired.iter().map(|acquired| acquired.offsets.clone()).collect();
        let until_ms = now_ms.saturating_add(limits.lock_ms);
        self.change(&offsets, &mut |run, _| {
            run.state = RecordState::Acquired { member_id: member_id.clone(), until_ms };
            run.deliveries = run.deliveries.saturating_add(1);
        });
        acquired
    }

    /// Returns how many more records may be in flight.
    fn remaining_capacity(&self, limits: &Limits) -> i64 {
        limits.max_in_flight - (self.end_offset - self.start_offset())
    }

    /// Starts tracking the records up to `end` as in flight. Unless the fetch has a strict record limit, they
    /// are split at batch boundaries into ranges of about `fetch.batch_size` records.
    fn put_in_flight(&mut self, end: i64, fetch: &FetchLimits, batches: &[LogBatch]) {
        let starts = batches.iter().map(|batch| batch.offsets.start);
        for start in starts.filter(|start| !fetch.is_strict && *start < end) {
            if start - self.end_offset >= fetch.batch_size.max(1) {
                self.runs.push(Run::undelivered(self.end_offset..start));
                self.end_offset = start;
            }
        }
        if self.end_offset < end {
            self.runs.push(Run::undelivered(self.end_offset..end));
            self.end_offset = end;
        }
    }

    /// Chooses the records to deliver. Records whose delivery has failed repeatedly are sent apart from other
    /// records. Each further attempt sends half as many of them together, and the last attempt sends them one
    /// by one. A record that crashes its consumer therefore does not cause its neighbors to go to the
    /// dead-letter topic.
    fn choose(
        &self,
        fetch: &FetchLimits,
        read: &Range<i64>,
        batches: &[LogBatch],
        limits: &Limits,
    ) -> Vec<Acquired> {
        let often = (limits.max_deliveries.saturating_add(1) / 2).max(2);
        let (mut chosen, mut count) = (Vec::<Acquired>::new(), 0);
        for span in self.runs.chunk_by(|one, next| one.span == next.span) {
            let part = |run: &Run| run.offsets.start.max(read.start)..run.offsets.end.min(read.end);
            let available = span.iter().filter(|run| run.is_available() && !part(run).is_empty());
            let fails_often = available.clone().any(|run| run.deliveries >= often);
            if count >= fetch.max_records || (fails_often && count > 0) {
                break;
            }
            let (before, mut share) = (count, None);
            for run in available {
                let (Range { start, mut end }, taken) = (part(run), count - before);
                let deliveries = run.deliveries.saturating_add(1);
                let is_last_time = limits.max_deliveries > 2 && deliveries == limits.max_deliveries;
                if run.deliveries >= often {
                    let halvings = (run.deliveries - often + 1).min(62);
                    share.get_or_insert(((run.span.end - run.span.start) >> halvings).max(1));
                }
                if let Some(share) = if is_last_time { Some(1) } else { share } {
                    end = end.min(start.saturating_add(share - taken));
                }
                if fetch.is_strict || run.deliveries == 0 {
                    let missing = fetch.max_records - count;
                    let most = round_up_to_batch_end(fetch, start.saturating_add(missing), batches);
                    end = end.min(if missing > 0 { most } else { start });
                }
                if end <= start {
                    return chosen;
                }
                count += end - start;
                match chosen.last_mut() {
                    Some(last) if taken > 0 && (last.offsets.end, last.deliveries) == (start, deliveries) => {
                        last.offsets.end = end;
                    }
                    _ => chosen.push(Acquired { offsets: start..end, deliveries }),
                }
                if is_last_time {
                    return chosen;
                }
            }
            if fails_often {
                break;
            }
        }
        chosen
    }
}

/// Rounds `end` up to the end of its batch unless the fetch is strict, because the whole batch is sent
/// anyway.
fn round_up_to_batch_end(fetch: &FetchLimits, end: i64, batches: &[LogBatch]) -> i64 {
    let begun = batches.partition_point(|batch| batch.offsets.start < end);
    let last = begun.checked_sub(1).and_then(|last| batches.get(last));
    last.filter(|_| !fetch.is_strict).map_or(end, |batch| batch.offsets.end.max(end))
}
