//! Hides batches without records from consumers.
//!
//! Compaction, restores and skipped damage leave such *empty batches*. Some clients advance only by records, and
//! kafka-go panics at two empty batches in a row. A consumer therefore gets at most one, as the last batch of a
//! response, and only if no later record can be read now. It lets the other clients reach the end offset.

mod filter;
mod runs;

use bytes::Bytes;
use milena_protocol::Records;
use milena_records::BatchHeader;

use crate::{FetchFrom, Fetched, Partition, PartitionError, ReadLimits};
use filter::last_of_leading_empty_batches;
pub(crate) use filter::{Filter, is_empty_batch};
pub(crate) use runs::EmptyRuns;

/// Size in bytes of one read in search of the next record. It covers about 1,000 empty batches.
const SEARCH_BYTES: usize = 64 << 10;
/// Number of such reads that the partitions of a fetch share.
const SEARCH_READS: usize = 256;

/// The resources that one fetch may still use to skip batches without records.
#[derive(Debug)]
pub struct SkipBudget {
    /// Number of bytes that the response may still hold in memory.
    pub memory_bytes: usize,
    reads: usize,
}

impl Default for SkipBudget {
    fn default() -> SkipBudget {
        SkipBudget { memory_bytes: usize::MAX, reads: SEARCH_READS }
    }
}

/// The result of a search for the end of a run of empty batches.
struct Search {
    /// The last empty batch that was found.
    last: Option<BatchHeader>,
    /// The offset after the run, or `None` if the budget did not suffice.
    end: Option<i64>,
}

impl Partition {
    /// Like [`Partition::fetch`], but skips batches without records while a later record is readable. The result
    /// includes the aborted transactions.
    ///
    /// # Errors
    /// As [`Partition::fetch`] and [`Partition::aborted`].
    pub fn fetch_for_consumer(
        &self,
        from: FetchFrom,
        limits: ReadLimits,
        budget: &mut SkipBudget,
    ) -> Result<Fetched, PartitionError> {
        let (mut found, resume_at) = self.read_filtered(from, limits, budget)?;
        if let Some(offset) = resume_at {
            // The client's last epoch applies only to its own offset, and the first read has checked it.
            let from = FetchFrom { offset, last_fetched_epoch: -1, ..from };
            let search = self.search_run(from, found.end, budget);
            if let Some(last) = search.last {
                found.records = Records::Memory(Bytes::copy_from_slice(&last.to_bytes()));
            }
            // If this read fails, the consumer advances to its offset, and gets the error or a redirect there.
            if let Some(offset) = search.end.filter(|offset| *offset < found.end)
                && let Ok((later, _)) = self.read_filtered(FetchFrom { offset, ..from }, limits, budget)
                // Records that are being downloaded or do not fit come with a later response.
                && (!later.records.is_empty() || later.is_from_bucket || !limits.whole_batch)
            {
                found = later;
            }
        }
        self.traffic.count_fetched(found.records.len());
        Ok(found)
    }

    /// Returns the offset after the batches without records that start at `from` and end by `up_to`. Returns
    /// `None` if `budget` does not suffice. The next call then continues the search.
    pub fn skip_empty_batches(&self, from: FetchFrom, up_to: i64, budget: &mut SkipBudget) -> Option<i64> {
        self.search_run(from, up_to, budget).end
    }

    /// Reads once. If that yields batches but no records, also returns the offset after them.
    fn read_filtered(
        &self,
        from: FetchFrom,
        limits: ReadLimits,
        budget: &SkipBudget,
    ) -> Result<(Fetched, Option<i64>), PartitionError> {
        let filter = Filter::new(from.offset, budget.memory_bytes);
        let mut found = self.read_batches(from, limits, Some(filter))?;
        // This lookup needs the size of the batches in the log.
        found.aborted = self.aborted(from, &found)?;
        let resume_at = match &mut found.records {
            Records::Memory(batches) => filter.apply(batches, found.end),
            Records::File(_) => None,
        };
        Ok((found, resume_at))
    }

    fn search_run(&self, from: FetchFrom, up_to: i64, budget: &mut SkipBudget) -> Search {
        let version = (self.state().leader_epoch, self.reader().rewrites());
        let mut last = self.empty_runs.lock().find(version, from.offset, up_to);
        // Each partition advances, even if others have used up the budget.
        budget.reads = budget.reads.max(2);
        let end = loop {
            let offset = last.map_or(from.offset, |last| last.next_offset());
            if offset >= up_to {
                break Some(offset);
            }
            if budget.reads == 0 {
                break None;
            }
            budget.reads -= 1;
            let limits = ReadLimits { max_bytes: SEARCH_BYTES, whole_batch: true, in_memory: 0 };
            let filter = Filter::new(offset, SEARCH_BYTES);
            let further = match self.read_batches(FetchFrom { offset, ..from }, limits, Some(filter)) {
                Ok(Fetched { records: Records::Memory(batches), .. }) => {
                    last_of_leading_empty_batches(&batches, up_to)
                }
                _ => None,
            };
            if further.is_none() {
                break Some(offset);
            }
            last = further;
        };
        if let Some(last) = last {
            self.empty_runs.lock().insert(version, from.offset, last);
        }
        Search { last, end }
    }
}

#[cfg(test)]
mod tests;
