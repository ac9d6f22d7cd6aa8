//! Appending: offsets are assigned, and one write puts the batch behind the log's end.

use milena_records::{Batch, BatchHeader, Batches, HEADER_LEN, RecordsError, TimestampType};

use super::{Log, preallocation::Limits, recover::SUSPECT_TAIL, replay::marker_of, wipe::wipe_behind};
use crate::{
    error::{StorageError, is_full},
    fs::{self, Durability},
    num::to_u64,
    producer::{Check, EndedTransaction, Origin},
    segment::indexed_batch,
};

/// Index entries that wait in memory for a write. What a crash takes of them is found again by reading the log
/// from the last one in the file.
const PENDING_INDEX_ENTRIES: usize = 128;

/// What was appended less long ago is taken to be in memory.
const WARM_MS: i64 = 100;

/// Of so many bytes at the end of a log every start looks at the batches, which know their leader epochs.
const TELLS_ITS_EPOCHS: u64 = SUSPECT_TAIL / 4;

/// What became of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// Time of the append for topics with `message.timestamp.type=LogAppendTime`, else -1.
    pub log_append_time: i64,
    /// The log's first offset.
    pub log_start_offset: i64,
    /// Nothing was written: the batch had been appended before, at these offsets.
    pub duplicate: bool,
}

impl Log {
    /// Whether the next append waits for the disk: while nothing was written, the system has taken the last bytes out of memory,
    /// and it reads the block that they share with what comes.
    pub fn has_cold_end(&self, now_ms: i64) -> bool {
        let Some(last) = self.active.size().checked_sub(1) else { return false };
        now_ms.saturating_sub(self.busy_at_ms) >= WARM_MS
            && self.active.file().is_ok_and(|file| !fs::is_in_memory(&file, last))
    }

    /// Appends one batch that was validated (`validate_produce`), as the leader of `leader_epoch`. `batch.header`
    /// is what is stored, but for base offset and leader epoch; it may differ from the header in `batch.bytes`
    /// where the broker stamped the batch.
    ///
    /// # Errors
    /// [`StorageError::Producer`] for a sequence or epoch that does not follow; [`StorageError::DiskFull`], after
    /// which the log is as before; other write errors, after which the log takes no more writes.
    pub fn append(
        &mut self,
        batch: &Batch<'_>,
        origin: Origin,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, StorageError> {
        self.shared.check_writable()?;
        self.busy_at_ms = now_ms;
        let header = &batch.header;
        check_length(batch)?;
        if origin == Origin::Client {
            self.check_fits(batch)?;
        }
        if header.is_control()
            && let Some(marker) = marker_of(batch.bytes)
        {
            self.producers.check_marker(header, marker)?;
        } else if let Check::Duplicate { base_offset, last_offset, timestamp } =
            self.producers.check(header, origin)?
        {
            return Ok(self.info(header, base_offset, last_offset, timestamp, true));
        }
        if let Some(disk) = self.shared.disk.get().filter(|_| origin == Origin::Client) {
            disk.check_room(batch.bytes.len())?;
        }
        let placed = BatchHeader {
            base_offset: self.log_end_offset(),
            partition_leader_epoch: leader_epoch,
            ..*header
        };
        self.roll_if_needed(&placed, to_u64(batch.bytes.len()), now_ms)?;
        let rest = batch.bytes.get(HEADER_LEN..).unwrap_or_default();
        let position = self.write(&placed.to_bytes(), rest)?;
        self.note(&placed, batch.bytes, position)?;
        self.publish(&placed, position);
        self.ask_for_flush();
        Ok(self.info(header, placed.base_offset, placed.last_offset(), header.max_timestamp, false))
    }

    /// Appends batches as a leader sent them, with their offsets and leader epochs: as many as fit into a segment by one
    /// write. Checksums are verified; a batch that the buffer cuts short is left out, with all behind it. The answer is
    /// none if no batch is whole.
    ///
    /// # Errors
    /// As [`Log::append`]; [`StorageError::UnexpectedOffset`] for batches that do not follow the log's end;
    /// [`StorageError::Records`] for corrupt ones. What came before the bad batch may have been appended.
    pub fn append_as_follower(
        &mut self,
        bytes: &[u8],
        now_ms: i64,
    ) -> Result<Option<AppendInfo>, StorageError> {
        self.shared.check_writable()?;
        self.busy_at_ms = now_ms;
        if let Some(disk) = self.shared.disk.get() {
            disk.check_room_for_copy(bytes.len())?;
        }
        let mut appended: Option<AppendInfo> = None;
        let mut rest = bytes;
        loop {
            let (len, wrong) = self.good_run(rest);
            if len > 0 {
                let taken = self.append_run(rest.get(..len).unwrap_or_default(), now_ms, &mut appended)?;
                rest = rest.get(taken..).unwrap_or_default();
            } else if let Some(error) = wrong {
                return Err(error);
            } else {
                self.ask_for_flush();
                return Ok(appended);
            }
        }
    }

    /// Bytes of the batches at the start of `bytes` that may follow the log's end and fit into the active segment, or of
    /// the first one alone, and what is wrong with the one behind them, if something is.
    fn good_run(&self, bytes: &[u8]) -> (usize, Option<StorageError>) {
        let room = u64::from(self.config.segment_bytes).saturating_sub(self.active.size());
        let mut expected = self.log_end_offset();
        let mut batches = Batches::new(bytes);
        let mut len = 0;
        loop {
            match batches.next() {
                None | Some(Err(RecordsError::Incomplete { .. })) => return (len, None),
                Some(Err(error)) => return (len, Some(error.into())),
                Some(Ok(batch)) => {
                    if len > 0 && to_u64(batches.position()) > room {
                        return (len, None);
                    }
                    if let Err(error) = self.check_follows(&batch, expected) {
                        return (len, Some(error));
                    }
                    expected = batch.header.next_offset();
                    len = batches.position();
                }
            }
        }
    }

    fn check_follows(&self, batch: &Batch<'_>, expected: i64) -> Result<(), StorageError> {
        batch.verify_crc()?;
        let header = &batch.header;
        if header.base_offset < expected || header.last_offset_delta < 0 {
            return Err(StorageError::UnexpectedOffset { expected, got: header.base_offset });
        }
        // A leader's log has it already, in a segment of its own if it is that large.
        check_length(batch)
    }

    /// Appends batches that were checked, by one write: the kernel takes memory in pieces as large as the write, and small
    /// ones cost it several times as much. The answer is how many bytes of them: fewer where a new segment
    /// is due before one of them.
    fn append_run(
        &mut self,
        run: &[u8],
        now_ms: i64,
        appended: &mut Option<AppendInfo>,
    ) -> Result<usize, StorageError> {
        let first = Batch::parse(run)?;
        self.roll_if_needed(&first.header, to_u64(first.bytes.len()), now_ms)?;
        let position = self.write(run, &[])?;
        let noted = self.note_run(run, position, now_ms, appended);
        let end = self.active.size();
        if end < position.saturating_add(to_u64(run.len())) {
            let file = self.shared.guard(self.active.file())?;
            self.shared.guard_all(wipe_behind(&file, &self.active.path(), end))?;
        }
        noted.map(|()| usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX))
    }

    /// Takes note of batches that were written at `position`, up to one before which a new segment is due.
    fn note_run(
        &mut self,
        run: &[u8],
        mut position: u64,
        now_ms: i64,
        appended: &mut Option<AppendInfo>,
    ) -> Result<(), StorageError> {
        for (index, batch) in Batches::new(run).enumerate() {
            let batch = batch?;
            // A leader of an older release may not have looked at the records.
            let (header, len) = (&batch.timed_header(), to_u64(batch.bytes.len()));
            if index > 0 && self.needs_roll(header, len, now_ms)? {
                return Ok(());
            }
            self.note(header, batch.bytes, position)?;
            self.publish(header, position);
            position = position.saturating_add(len);
            let first = appended.map_or(header.base_offset, |info| info.base_offset);
            *appended = Some(self.info(header, first, header.last_offset(), header.max_timestamp, false));
        }
        Ok(())
    }

    /// Clients can send less. What a coordinator has to write does not get smaller when it is refused: a batch of its that
    /// is larger than a segment gets one of its own.
    fn check_fits(&self, batch: &Batch<'_>) -> Result<(), StorageError> {
        let (size, limit) = (to_u64(batch.bytes.len()), u64::from(self.config.segment_bytes));
        if size > limit {
            return Err(StorageError::BatchTooLarge { size, limit });
        }
        Ok(())
    }

    fn info(
        &self,
        header: &BatchHeader,
        base_offset: i64,
        last_offset: i64,
        timestamp: i64,
        duplicate: bool,
    ) -> AppendInfo {
        let log_append_time =
            if header.timestamp_type() == TimestampType::LogAppendTime { timestamp } else { -1 };
        let log_start_offset = self.log_start_offset();
        AppendInfo { base_offset, last_offset, log_append_time, log_start_offset, duplicate }
    }

    /// Writes behind the end of the active segment. The answer is the position.
    fn write(&mut self, head: &[u8], rest: &[u8]) -> Result<u64, StorageError> {
        let file = self.shared.guard(self.active.file())?;
        let position = self.active.size();
        let len = to_u64(head.len()).saturating_add(to_u64(rest.len()));
        let disk = self.shared.disk.get();
        let limits = Limits {
            segment: u64::from(self.config.segment_bytes),
            room: disk.map_or(u64::MAX, |disk| disk.room_ahead()),
            whole: self.config.preallocate,
        };
        let batch = position..position.saturating_add(len);
        let ahead = self.preallocation.allocate_ahead(&file, batch, limits);
        disk.inspect(|disk| disk.subtract_free_space(len.saturating_add(ahead)));
        let Err(error) = fs::write_at(&file, position, head, rest) else { return Ok(position) };
        let full = is_full(&error);
        let error = StorageError::io("append to", self.active.path(), error);
        if !full {
            self.shared.poison(&error);
        }
        // A part of the batch may be in the file.
        self.shared.guard_all(wipe_behind(&file, &self.active.path(), position))?;
        Err(error)
    }

    /// Indexes, epochs and producers take note of a batch that is written.
    fn note(&mut self, header: &BatchHeader, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let segment = &self.active;
        if let Some(indexed) = indexed_batch(segment.base_offset, header, position) {
            let interval = self.config.index_interval_bytes;
            let flushed = segment.with_index(|index| {
                index.add(indexed, interval);
                if index.pending() < PENDING_INDEX_ENTRIES {
                    return Ok(());
                }
                index.flush(segment.dir(), segment.base_offset)
            });
            // With a full disk the entries wait on: the batch itself is in the log.
            if let Err(error) = self.shared.guard(flushed)
                && !error.leaves_log_intact()
            {
                return Err(error);
            }
        }
        self.clock.note(position, header.max_timestamp);
        self.note_epoch(header.partition_leader_epoch, header.base_offset, position)?;
        self.note_producer(header, bytes)?;
        self.snapshots.written(to_u64(header.size_in_bytes()));
        Ok(())
    }

    fn note_producer(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<(), StorageError> {
        if !header.has_producer_id() {
            return Ok(());
        }
        if header.is_control() {
            let Some(marker) = marker_of(bytes) else { return Ok(()) };
            if let Some(ended) = self.producers.end(header, marker) {
                self.shared.show_end(&ended, &self.producers);
                return self.note_aborted(&ended);
            }
            return Ok(());
        }
        self.producers.update(header, header.base_offset);
        if header.is_transactional() {
            self.shared.show_open(&self.producers);
        }
        Ok(())
    }

    /// With a full disk the entry waits on: the marker itself is in the log.
    fn note_aborted(&self, ended: &EndedTransaction) -> Result<(), StorageError> {
        let Some(aborted) = ended.aborted else { return Ok(()) };
        match self.shared.guard(self.active.add_aborted(aborted)) {
            Err(error) if !error.leaves_log_intact() => Err(error),
            _ => Ok(()),
        }
    }

    /// Notes the first offset of a leader epoch, whose records begin at `position` of the active segment. The checkpoint
    /// says so when the next start would not find it out anyway: a broker that begins to lead thousands of partitions has
    /// better things to do.
    pub(super) fn note_epoch(
        &mut self,
        epoch: i32,
        start_offset: i64,
        position: u64,
    ) -> Result<(), StorageError> {
        let (known, dirty) = {
            let epochs = self.shared.epochs.read();
            (epochs.latest().is_some_and(|last| last.epoch == epoch), epochs.is_dirty())
        };
        if known && !dirty {
            return Ok(());
        }
        if !known {
            self.shared.epochs.write().assign(epoch, start_offset);
        }
        if !dirty {
            self.epochs_due = position.saturating_add(TELLS_ITS_EPOCHS);
        }
        let durability = self.config.epoch_durability();
        if durability == Durability::Process && position < self.epochs_due {
            return Ok(());
        }
        self.shared.write_epochs(durability)
    }

    /// Lets readers see the batch.
    fn publish(&mut self, header: &BatchHeader, position: u64) {
        self.active.set_size(position.saturating_add(to_u64(header.size_in_bytes())));
        self.shared.set_log_end_offset(header.next_offset());
        if let Some(disk) = self.shared.disk.get() {
            disk.grown(&self.shared, &self.active);
        }
        if self.snapshots.due() {
            self.take_snapshot(header.next_offset());
        }
    }
}

fn check_length(batch: &Batch<'_>) -> Result<(), StorageError> {
    let (declared, available) = (batch.header.size_in_bytes(), batch.bytes.len());
    if declared != available {
        return Err(RecordsError::LengthMismatch { declared, available }.into());
    }
    Ok(())
}
