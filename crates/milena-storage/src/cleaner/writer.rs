//! Writes a cleaned segment under a temporary name that the log ignores.

use std::{fs::File, path::PathBuf};

use milena_records::Batch;

use super::{IoMeter, cleaned_path};
use crate::{
    ballast::write_compacted,
    error::StorageError,
    fs::{self, Access, failed, write_at},
    index::SegmentIndex,
    log::Shared,
    num::to_u64,
    segment::{Digest, IndexBuilder, Scanned},
};

pub(super) struct Writer {
    file: File,
    path: PathBuf,
    base_offset: i64,
    index: IndexBuilder,
    /// Digest of the batches so far.
    pub(super) content: Digest,
    pub(super) first_crc: Option<u32>,
    buffer: Vec<u8>,
    buffer_bytes: usize,
    written: u64,
}

impl Writer {
    pub(super) fn create(
        shared: &Shared,
        base_offset: i64,
        index_interval: u32,
        buffer_bytes: usize,
    ) -> Result<Writer, StorageError> {
        let path = cleaned_path(&shared.dir, base_offset, "log");
        let file =
            write_compacted(&path, 0, || fs::open(&path, Access::Replace).map_err(failed("create", &path)))?;
        let index = IndexBuilder::new(base_offset, index_interval, SegmentIndex::new());
        Ok(Writer {
            file,
            path,
            base_offset,
            index,
            content: Digest::EMPTY,
            first_crc: None,
            buffer: Vec::new(),
            buffer_bytes,
            written: 0,
        })
    }

    pub(super) fn put(&mut self, batch: &[u8], meter: &mut IoMeter<'_>) -> Result<(), StorageError> {
        let position = self.written.saturating_add(to_u64(self.buffer.len()));
        let header = Batch::parse(batch)?.corrected_header();
        if !self.index.add(&Scanned { position, header }) {
            let reason = format!("offset {} is too far from the segment's base offset", header.last_offset());
            return Err(StorageError::Corrupt { path: self.path.clone(), position, reason });
        }
        self.content = self.content.with_batch(&header);
        self.first_crc.get_or_insert(header.crc);
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= self.buffer_bytes { self.write(meter) } else { Ok(()) }
    }

    fn write(&mut self, meter: &mut IoMeter<'_>) -> Result<(), StorageError> {
        let end = self.written.saturating_add(to_u64(self.buffer.len()));
        write_compacted(&self.path, end, || {
            write_at(&self.file, self.written, &self.buffer, &[]).map_err(failed("write", &self.path))
        })?;
        self.written = end;
        meter.written(self.buffer.len())?;
        self.buffer.clear();
        Ok(())
    }

    /// Syncs the files and returns the segment's size and indexes. The `.log` file gets the modification time
    /// of its sources, because retention uses that time for records without timestamps.
    pub(super) fn finish(
        mut self,
        modified_ms: i64,
        meter: &mut IoMeter<'_>,
    ) -> Result<(u64, SegmentIndex), StorageError> {
        self.write(meter)?;
        fs::set_modified(&self.file, modified_ms)
            .map_err(failed("set the modification time of", &self.path))?;
        fs::sync_all(&self.file).map_err(failed("sync", &self.path))?;
        let mut index = self.index.into_index();
        if let Some(dir) = self.path.parent() {
            index.complete_as(self.written, |suffix| cleaned_path(dir, self.base_offset, suffix))?;
        }
        Ok((self.written, index))
    }
}
