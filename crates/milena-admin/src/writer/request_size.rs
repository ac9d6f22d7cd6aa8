//! Limits the size of Produce requests, so that they do not time out on a slow link.
//!
//! One request to each leader waits for the link at the same time. Pipelined requests do not count, because their
//! timeouts start one after the other. The measured rate cannot raise the limit, because a link may allow a burst,
//! and records may compress well for a while.

use super::batch::Batch;

/// Size limit for one request, in bytes. With small records, it is also the limit for all waiting requests together.
const MAX_REQUEST_BYTES: usize = 512 << 10;
/// Number of records that the waiting requests may always have together. With many leaders, large records would
/// otherwise need a round trip for every few of them.
const MIN_WAITING_RECORDS: usize = 1024;

/// Returns the size limit for each request that takes the `queued` batches to this number of `leaders`.
pub(super) fn max_request_bytes<'a>(queued: impl Iterator<Item = &'a Batch<'a>>, leaders: usize) -> usize {
    let (bytes, records) = queued
        .fold((0, 0), |(bytes, records), batch| (bytes + batch.max_bytes, records + batch.records.len()));
    let waiting_bytes = (bytes / records.max(1)).saturating_mul(MIN_WAITING_RECORDS).max(MAX_REQUEST_BYTES);
    (waiting_bytes / leaders.max(1)).min(MAX_REQUEST_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer::NewRecord;

    fn limit(value_bytes: usize, leaders: usize) -> usize {
        let record = NewRecord { value: Some(vec![0; value_bytes].into()), ..NewRecord::default() };
        let batch = Batch::new(0, (0..100).map(|index| (index, &record)).collect());
        max_request_bytes([&batch].into_iter(), leaders)
    }

    #[test]
    fn leaders_share_the_limit_for_small_records() {
        assert_eq!([1, 4, 16].map(|leaders| limit(100, leaders)), [512 << 10, 128 << 10, 32 << 10]);
    }

    #[test]
    fn large_records_get_a_full_request_for_each_leader() {
        assert_eq!([1, 4, 16].map(|leaders| limit(10_000, leaders)), [512 << 10; 3]);
    }
}
