//! A segment's transaction index (`.txnindex`), which lists the transactions whose abort markers are in the
//! segment. The index is cached in memory while it is in use.

use std::sync::Arc;

use super::Segment;
use crate::{
    error::StorageError,
    transactions::{self, AbortedTransaction},
};

/// The entries of a transaction index, and how many of them are written to the file.
#[derive(Debug, Default)]
pub(super) struct AbortedTable {
    entries: Arc<Vec<AbortedTransaction>>,
    in_file: usize,
    /// Whether the file has changed since it was last synced.
    unsynced: bool,
}

impl AbortedTable {
    fn write(&mut self, segment: &Segment) -> Result<(), StorageError> {
        let Some(new) = self.entries.get(self.in_file..).filter(|new| !new.is_empty()) else { return Ok(()) };
        transactions::write(segment.dir(), segment.base_offset, self.in_file, new)?;
        self.in_file = self.entries.len();
        self.unsynced = true;
        Ok(())
    }
}

impl Segment {
    fn with_aborted<T>(
        &self,
        work: impl FnOnce(&mut AbortedTable) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut slot = self.aborted.lock();
        let table = match &mut *slot {
            Some(table) => table,
            empty => {
                let entries = transactions::read(self.dir(), self.base_offset)?;
                // A missing file reads as empty, which would make aborted records look committed.
                self.check_not_removed()?;
                self.integrity.lock().is_aborted_checked = false;
                let in_file = entries.len();
                empty.insert(AbortedTable { entries: Arc::new(entries), in_file, unsynced: false })
            }
        };
        work(table)
    }

    /// Returns the aborted transactions in the segment's transaction index, oldest first.
    pub(crate) fn aborted(&self) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        self.with_aborted(|table| Ok(table.entries.clone()))
    }

    /// Adds an aborted transaction to the transaction index unless it is already there. If the write fails,
    /// the entry stays pending in memory.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub(crate) fn add_aborted(&self, entry: AbortedTransaction) -> Result<(), StorageError> {
        self.with_aborted(|table| {
            if table.entries.last().is_none_or(|last| last.last_offset < entry.last_offset) {
                Arc::make_mut(&mut table.entries).push(entry);
            }
            table.write(self)
        })
    }

    /// Replaces the segment's whole transaction index atomically and durably.
    ///
    /// # Errors
    /// The file cannot be written. It is then unchanged.
    pub(crate) fn replace_aborted(&self, entries: Vec<AbortedTransaction>) -> Result<(), StorageError> {
        self.with_aborted(|table| {
            if *table.entries != entries || table.unsynced {
                transactions::replace(self.dir(), self.base_offset, &entries)?;
            }
            let in_file = entries.len();
            *table = AbortedTable { entries: Arc::new(entries), in_file, unsynced: false };
            Ok(())
        })
    }

    /// Replaces a damaged transaction index, without reading it.
    pub(crate) fn restore_aborted(&self, entries: &[AbortedTransaction]) -> Result<(), StorageError> {
        let mut slot = self.aborted.lock();
        transactions::replace(self.dir(), self.base_offset, entries)?;
        *slot = Some(AbortedTable {
            entries: Arc::new(entries.to_vec()),
            in_file: entries.len(),
            unsynced: false,
        });
        Ok(())
    }

    /// Removes the aborted transactions whose abort markers are at or after `offset` from the transaction
    /// index.
    pub(crate) fn truncate_aborted(&self, offset: i64) -> Result<(), StorageError> {
        self.with_aborted(|table| {
            let kept = table.entries.partition_point(|entry| entry.last_offset < offset);
            if kept < table.entries.len() {
                Arc::make_mut(&mut table.entries).truncate(kept);
                // After a full disk, some of the kept entries may not be in the file yet.
                table.in_file = table.in_file.min(kept);
                transactions::write(self.dir(), self.base_offset, table.in_file, &[])?;
                table.unsynced = true;
            }
            Ok(())
        })
    }

    /// Writes the transaction index entries that are only in memory so far.
    pub(crate) fn write_aborted(&self) -> Result<(), StorageError> {
        match &mut *self.aborted.lock() {
            Some(table) => table.write(self),
            None => Ok(()),
        }
    }

    /// Writes and syncs the segment's transaction index. Does no I/O if it has not changed.
    pub(crate) fn sync_aborted(&self) -> Result<(), StorageError> {
        let mut slot = self.aborted.lock();
        let Some(table) = slot.as_mut() else { return Ok(()) };
        // A truncation of the file must become durable even if the pending entries do not fit.
        let written = table.write(self);
        if table.unsynced {
            transactions::sync(self.dir(), self.base_offset)?;
            table.unsynced = false;
        }
        written
    }

    /// Drops the cached transaction index to free memory, unless it has entries that are not written and
    /// synced yet. The active segment's index stays, because it has no digest to check the file against.
    pub(super) fn evict_aborted_cache(&self) {
        if self.summary().is_none() {
            return;
        }
        let mut slot = self.aborted.lock();
        if slot.as_ref().is_some_and(|table| table.in_file == table.entries.len() && !table.unsynced) {
            *slot = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_records::{Batch, BatchBuilder};

    use super::*;
    use crate::{
        Log, Origin,
        fs::faulty::{Plan, mount},
    };

    /// Appends one record. In a control batch, it is an abort marker.
    fn append(log: &mut Log, mut batch: BatchBuilder) {
        batch.append(0, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
        log.append(&Batch::parse(&batch.build().unwrap()).unwrap(), Origin::Coordinator, 0, 0).unwrap();
    }

    fn log_with_two_records(dir: &Path) -> Log {
        let mut log = Log::create(dir, None, Arc::default(), 0).unwrap();
        (0..2).for_each(|_| append(&mut log, BatchBuilder::new(0)));
        log
    }

    fn aborted_at(offset: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: 7,
            first_offset: offset,
            last_offset: offset,
            last_stable_offset: offset,
        }
    }

    #[test]
    fn no_producer_snapshot_passes_an_unwritten_entry_of_a_sealed_segment() {
        let root = tempfile::tempdir().unwrap();
        let (dir, disk) = (root.path().join("log"), mount(root.path(), 1));
        let mut log = log_with_two_records(&dir);
        log.roll(0).unwrap();
        disk.disk(|disk| disk.plan(Plan { full: true, ..Plan::default() }));
        log.shared.segments()[0].add_aborted(aborted_at(0)).unwrap_err();

        disk.disk(|disk| disk.plan(Plan::default()));
        append(&mut log, BatchBuilder::new(0));
        log.roll(0).unwrap();
        assert_eq!(transactions::read(&dir, 0).unwrap(), [aborted_at(0)]);
    }

    #[test]
    fn truncation_on_a_full_disk_keeps_the_log_writable() {
        let root = tempfile::tempdir().unwrap();
        let (dir, disk) = (root.path().join("log"), mount(root.path(), 1));
        let mut log = Log::create(&dir, None, Arc::default(), 0).unwrap();
        append(&mut log, BatchBuilder::new(0).producer(7, 0, 0).transactional());
        append(&mut log, BatchBuilder::new(0).producer(7, 0, -1).transactional().control());
        append(&mut log, BatchBuilder::new(0));
        let aborted = transactions::read(&dir, 0).unwrap();
        assert_eq!(aborted.len(), 1);
        // The truncation finds the entry again when it replays the marker.
        log.shared.segments()[0].truncate_aborted(0).unwrap();
        disk.disk(|disk| disk.plan(Plan { full: true, ..Plan::default() }));
        assert_eq!(log.truncate_to(2, 0).unwrap(), 2);

        disk.disk(|disk| disk.plan(Plan::default()));
        assert_eq!(log.flush().unwrap(), 2);
        assert_eq!(transactions::read(&dir, 0).unwrap(), aborted);
    }

    #[test]
    fn entries_that_a_full_disk_refused_are_written_once_there_is_space() {
        for (end, kept) in [(4, 2), (2, 1)] {
            let root = tempfile::tempdir().unwrap();
            let (dir, disk) = (root.path().join("log"), mount(root.path(), 1));
            let mut log = Log::create(&dir, None, Arc::default(), 0).unwrap();
            for id in [7, 8] {
                append(&mut log, BatchBuilder::new(0).producer(id, 0, 0).transactional());
                append(&mut log, BatchBuilder::new(0).producer(id, 0, -1).transactional().control());
            }
            let (segment, aborted) = (log.shared.segments()[0].clone(), transactions::read(&dir, 0).unwrap());
            segment.truncate_aborted(0).unwrap();
            disk.disk(|disk| disk.plan(Plan { full: true, ..Plan::default() }));
            for entry in &aborted {
                segment.add_aborted(*entry).unwrap_err();
            }
            assert!(matches!(log.flush(), Err(StorageError::DiskFull { .. })));
            assert_eq!(log.recovery_point(), 0);

            disk.disk(|disk| disk.plan(Plan::default()));
            log.truncate_to(end, 0).unwrap();
            assert_eq!(log.flush().unwrap(), end);
            assert_eq!(transactions::read(&dir, 0).unwrap(), aborted[..kept]);
        }
    }
}
