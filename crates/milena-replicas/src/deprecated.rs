//! Deprecated functions that skip a check or a part of the log.

use bytes::Bytes;
use milena_coordinators::Guard;
use milena_protocol::Records;
use milena_replication::{FollowerFetch, Served};
use milena_storage::StorageError;

use crate::{FoundOffset, Partition, PartitionError, ProduceVersion, Produced, Reach};

impl Partition {
    /// Processes a follower's fetch without checking that this leader has the follower's committed records.
    #[deprecated(note = "can truncate committed records; use `serve_follower_with_committed`")]
    pub fn serve_follower(&self, fetch: &FollowerFetch) -> Served {
        self.serve_follower_with_committed(fetch, 0)
    }

    /// Reads records for a follower, up to the log end.
    #[deprecated(note = "includes records that travel through the bucket; use `read_for_follower_up_to`")]
    pub fn read_for_follower(
        &self,
        offset: i64,
        max_bytes: usize,
        at_least: usize,
    ) -> Result<Option<(Records, i64)>, StorageError> {
        self.read_for_follower_up_to(offset, i64::MAX, max_bytes, at_least)
    }

    /// Appends a producer's batch without schema validation.
    #[deprecated(note = "skips schema validation; use `produce_checked`")]
    pub fn produce(
        &self,
        records: Bytes,
        all: bool,
        version: ProduceVersion,
        guard: Guard,
    ) -> Result<Produced, PartitionError> {
        self.produce_checked(records, all, version, guard, &|_, _| Ok(()))
    }

    /// Returns the first record on disk with a timestamp of at least `time_ms`.
    #[deprecated(note = "ignores records in the bucket; use `search_time`")]
    pub fn offset_for_time(&self, reach: Reach, time_ms: i64) -> Result<FoundOffset, PartitionError> {
        self.search_time_on_disk(reach, time_ms)
    }

    /// Returns the record on disk with the largest timestamp.
    #[deprecated(note = "ignores records in the bucket; use `search_max_timestamp`")]
    pub fn max_timestamp_offset(&self, reach: Reach) -> Result<FoundOffset, PartitionError> {
        self.search_max_timestamp_on_disk(reach)
    }
}
