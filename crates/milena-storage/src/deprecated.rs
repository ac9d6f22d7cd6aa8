//! Deprecated names of renamed items.

use std::{cmp::Ordering, path::Path};

use milena_records::RecordsError;
use uuid::Uuid;

use crate::{
    AbortedTransaction, CheckpointedOffsets, Cleanable, Compaction, LastIncarnation, Log, LogDir, LogDirs,
    PartitionDir, SnapshotRestore, StorageError, TopicPartition,
};

/// Renamed to [`CheckpointedOffsets`].
#[deprecated(note = "renamed to `CheckpointedOffsets`")]
pub type Bounds = CheckpointedOffsets;

/// Renamed to [`LastIncarnation`].
#[deprecated(note = "renamed to `LastIncarnation`")]
pub type LastLife = LastIncarnation;

/// Renamed to [`SnapshotRestore`].
#[deprecated(note = "renamed to `SnapshotRestore`")]
pub type PutBack = SnapshotRestore;

impl Cleanable {
    /// Renamed to [`Cleanable::cmp_by_dirty_ratio`].
    #[deprecated(note = "renamed to `cmp_by_dirty_ratio`")]
    pub fn by_need(&self, other: &Cleanable) -> Ordering {
        self.cmp_by_dirty_ratio(other)
    }
}

impl Compaction {
    /// Renamed to [`Compaction::collect_keys`].
    #[deprecated(note = "renamed to `collect_keys`")]
    pub fn learn(&mut self, batches: &[u8], aborted: &[AbortedTransaction]) -> Result<bool, RecordsError> {
        self.collect_keys(batches, aborted)
    }

    /// Renamed to [`Compaction::mark_keys_collected_to`].
    #[deprecated(note = "renamed to `mark_keys_collected_to`")]
    pub fn note_learned_to(&mut self, offset: i64) {
        self.mark_keys_collected_to(offset);
    }
}

impl Log {
    /// Renamed to [`Log::request_flush`].
    #[deprecated(note = "renamed to `request_flush`")]
    pub fn ask_for_flush(&self) {
        self.request_flush();
    }
}

impl LogDir {
    /// Renamed to [`LogDir::mark_soft_deleted`].
    #[deprecated(note = "renamed to `mark_soft_deleted`")]
    pub fn put_away(&self, tp: &TopicPartition, offsets: CheckpointedOffsets) -> Result<(), StorageError> {
        self.mark_soft_deleted(tp, offsets)
    }

    /// Renamed to [`LogDir::mark_unopened_soft_deleted`].
    #[deprecated(note = "renamed to `mark_unopened_soft_deleted`")]
    pub fn put_away_unopened(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        self.mark_unopened_soft_deleted(tp)
    }

    /// Renamed to [`LogDir::was_soft_deleted`].
    #[deprecated(note = "renamed to `was_soft_deleted`")]
    pub fn has_returned(&self, tp: &TopicPartition) -> bool {
        self.was_soft_deleted(tp)
    }

    /// Renamed to [`LogDir::rename_to_partition`].
    #[deprecated(note = "renamed to `rename_to_partition`")]
    pub fn give_place(&self, log: &PartitionDir, tp: &TopicPartition) -> Result<(), StorageError> {
        self.rename_to_partition(log, tp)
    }

    /// Renamed to [`LogDir::restore_strays`].
    #[deprecated(note = "renamed to `restore_strays`")]
    pub fn take_back(
        &self,
        is_wanted: impl Fn(&TopicPartition, Uuid) -> bool,
    ) -> Result<Vec<TopicPartition>, StorageError> {
        self.restore_strays(is_wanted)
    }

    /// Renamed to [`LogDir::partitions_except`].
    #[deprecated(note = "renamed to `partitions_except`")]
    pub fn partitions_but(
        &self,
        is_known: impl Fn(&TopicPartition) -> bool,
    ) -> Result<Vec<PartitionDir>, StorageError> {
        self.partitions_except(is_known)
    }

    /// Renamed to [`LogDir::is_low_on_space`].
    #[deprecated(note = "renamed to `is_low_on_space`")]
    pub fn is_short_of_room(&self) -> bool {
        self.is_low_on_space()
    }

    /// Renamed to [`LogDir::reserve_space_for_kubelet`].
    #[deprecated(note = "renamed to `reserve_space_for_kubelet`")]
    pub fn leave_room_for_kubelet(&self, of_kubelet: &Path, of_images: &Path) -> Option<u64> {
        self.reserve_space_for_kubelet(of_kubelet, of_images)
    }
}

impl LogDirs {
    /// Renamed to [`LogDirs::last_incarnation`].
    #[deprecated(note = "renamed to `last_incarnation`")]
    pub fn last_life(&self) -> LastIncarnation {
        self.last_incarnation()
    }

    /// Renamed to [`LogDirs::were_restored`].
    #[deprecated(note = "renamed to `were_restored`")]
    pub fn were_put_back(&self) -> bool {
        self.were_restored()
    }

    /// Renamed to [`LogDirs::mark_restored`].
    #[deprecated(note = "renamed to `mark_restored`")]
    pub fn distrust(&self, since: SnapshotRestore) -> Result<(), StorageError> {
        self.mark_restored(since)
    }

    /// Renamed to [`LogDirs::has_missing_dirs`].
    #[deprecated(note = "renamed to `has_missing_dirs`")]
    pub fn lost_some(&self) -> bool {
        self.has_missing_dirs()
    }

    /// Renamed to [`LogDirs::has_unavailable_dirs`].
    #[deprecated(note = "renamed to `has_unavailable_dirs`")]
    pub fn misses_some(&self) -> bool {
        self.has_unavailable_dirs()
    }
}
