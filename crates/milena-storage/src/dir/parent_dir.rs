//! Gives a log access to the per-directory files that it must update: the checkpoints, the `sync-failed`
//! marker, and the record of log end offsets in shared memory.

use std::{path::PathBuf, sync::Arc};

use super::{TopicPartition, checkpoints::Checkpoints, sync_failed, witness::WitnessSlot};
use crate::{error::StorageError, segment::LastBatch};

/// The data directory of a log.
#[derive(Debug)]
pub(crate) struct ParentDir {
    pub(super) dir: PathBuf,
    pub(super) checkpoints: Arc<Checkpoints>,
    /// The log's key in the checkpoint files.
    pub(super) tp: TopicPartition,
    pub(super) witness: WitnessSlot,
}

impl ParentDir {
    /// Lowers the checkpoints before the log is truncated to `offset`. Records appended after that offset are
    /// neither synced nor committed.
    pub(crate) fn lower_checkpoints(&self, offset: i64) -> Result<(), StorageError> {
        self.release_witness();
        self.checkpoints.lower(&self.tp, offset)
    }

    /// Durably raises the checkpointed log start offset.
    pub(crate) fn store_log_start(&self, offset: i64) -> Result<(), StorageError> {
        self.checkpoints.raise_log_start(&self.tp, offset)
    }

    /// Durably raises the recovery points of logs in this data directory. `points` is consumed while the checkpoint is
    /// locked, so it can omit the logs whose truncation or deletion has begun.
    pub(crate) fn store_recovery_points<'a>(
        &self,
        points: impl Iterator<Item = (&'a ParentDir, i64)>,
    ) -> Result<(), StorageError> {
        self.checkpoints.raise_recovery_points(points.map(|(log, point)| (&log.tp, point)))
    }

    /// Durably marks the records from `offset` on as not compacted.
    pub(crate) fn lower_cleaner_offset(&self, offset: i64) -> Result<(), StorageError> {
        self.checkpoints.lower_cleaner_offset(&self.tp, offset)
    }

    /// Records the log end offset in the witness file. That file is in shared memory, so the next startup can
    /// use it to detect a volume that was rolled back to a snapshot. Call this after an append, before
    /// readers can see the new records.
    pub(crate) fn witness_end(&self, offset: i64, last: Option<LastBatch>) {
        self.witness.record(&self.tp, offset, last);
    }

    /// Removes this log's end offset from the witness file, which is used to detect a rolled-back volume. The
    /// next append records the offset again.
    pub(crate) fn release_witness(&self) {
        self.witness.release();
    }

    /// Calls [`ParentDir::note_failed_sync`] if `error` may be a failed sync.
    pub(super) fn note_if_sync_failed(&self, error: &StorageError) {
        if matches!(error, StorageError::Io { .. }) && !error.leaves_log_intact() {
            self.note_failed_sync();
        }
    }

    /// Records that an `fsync` failed in this directory. The next startup then verifies the logs, because the
    /// page cache may hold data that never reached the disk.
    pub(crate) fn note_failed_sync(&self) {
        sync_failed::note(&self.dir);
    }
}
