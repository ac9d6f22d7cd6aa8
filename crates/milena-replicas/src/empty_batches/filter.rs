//! Removes the empty batches from one read.

use bytes::{Buf as _, Bytes};
use milena_isolation::compute;
use milena_protocol::Records;
use milena_records::{Batch, BatchHeader, HEADER_LEN, PREFIX_LEN, entry_len};
use milena_storage::FileSlice;

use crate::read::{ALWAYS_IN_MEMORY, file_backed_records};

/// Maximum number of bytes that are read into memory to be filtered. It is the consumers' default
/// `max.partition.fetch.bytes`, so they need no additional fetches.
const MAX_COPY_BYTES: usize = 1 << 20;
/// Read size in bytes while looking for empty batches in a file.
const SCAN_BYTES: usize = 16 << 10;
/// Maximum decompressed size of a batch whose last record is looked up, in bytes.
const MAX_DECOMPRESSED_BYTES: usize = 16 << 20;
/// Size of a batch, in bytes, above which that lookup takes too long for a request thread.
const LONG_LOOKUP_BYTES: usize = 16 << 10;

/// The filter for a read at one offset.
#[derive(Clone, Copy)]
pub(crate) struct Filter {
    offset: i64,
    copy_bytes: usize,
}

impl Filter {
    pub(super) fn new(offset: i64, memory_bytes: usize) -> Filter {
        Filter { offset, copy_bytes: memory_bytes.clamp(ALWAYS_IN_MEMORY, MAX_COPY_BYTES) }
    }

    /// Returns the leading batches of `slice`: in the file if they need no filtering, and otherwise in memory.
    /// Returns `None` if they cannot be read.
    pub(crate) fn prepare(self, slice: FileSlice, up_to: i64) -> Option<Records> {
        let first = BatchHeader::parse(&read(&slice, 0, HEADER_LEN)?);
        let len = match first {
            Ok(first) if self.is_inside_compacted(&first) && first.size_in_bytes() <= self.copy_bytes => 0,
            _ => bytes_before_empty_batch(&slice)?,
        };
        if len == slice.len || (len + HEADER_LEN == slice.len && slice.next_offset >= up_to) {
            return Some(file_backed_records(slice));
        }
        if len > 0 && len + HEADER_LEN >= slice.len.min(self.copy_bytes) {
            return Some(file_backed_records(FileSlice { len, ..slice }));
        }
        let mut batches = read(&slice, 0, self.copy_bytes)?;
        batches.truncate(entries(&batches).map(<[u8]>::len).sum());
        Some(Records::Memory(batches))
    }

    /// Removes the empty batches, except one that ends at `up_to`. If no batch has a record for the consumer, keeps
    /// only the last one and returns the offset after it.
    pub(super) fn apply(self, batches: &mut Bytes, up_to: i64) -> Option<i64> {
        let (mut total, mut with_records, mut last) = (0, 0, None);
        for entry in entries(batches) {
            total += entry.len();
            with_records += usize::from(!is_empty_batch(entry));
            last = Some(entry);
        }
        // Damaged framing must not look like a gap in the log.
        let last = last.filter(|_| total == batches.len())?;
        if with_records == 0 || (with_records == 1 && self.is_past_first_batch(batches)) {
            let next_offset = BatchHeader::parse(last).ok()?.next_offset();
            *batches = Bytes::copy_from_slice(last);
            return Some(next_offset);
        }
        let is_kept = |entry: &&[u8]| empty_header(entry).is_none_or(|it| it.next_offset() >= up_to);
        let len = entries(batches).filter(is_kept).map(<[u8]>::len).sum();
        if len < total {
            let mut kept = Vec::with_capacity(len);
            entries(batches).filter(is_kept).for_each(|entry| kept.extend_from_slice(entry));
            *batches = kept.into();
        }
        None
    }

    /// Returns whether the read starts inside a batch that has lost some of its records.
    fn is_inside_compacted(self, header: &BatchHeader) -> bool {
        header.base_offset < self.offset && (1..=header.last_offset_delta).contains(&header.record_count)
    }

    /// Returns whether the first batch has records, but only before the read's offset.
    fn is_past_first_batch(self, batches: &[u8]) -> bool {
        let is_past = |batch: Batch<'_>| {
            batch.verify_crc().and_then(|()| batch.records(MAX_DECOMPRESSED_BYTES)).is_ok_and(|records| {
                records.iter().all(|record| record.is_ok_and(|record| record.offset < self.offset))
            })
        };
        BatchHeader::parse(batches).is_ok_and(|first| self.is_inside_compacted(&first))
            && compute(batches.len() > LONG_LOOKUP_BYTES, || Batch::parse(batches).is_ok_and(is_past))
    }
}

/// Returns whether `bytes` are exactly one intact batch without records.
pub(crate) fn is_empty_batch(bytes: &[u8]) -> bool {
    empty_header(bytes).is_some()
}

/// Returns the last of the empty batches with which `batches` start, and which end by `up_to`.
pub(super) fn last_of_leading_empty_batches(batches: &[u8], up_to: i64) -> Option<BatchHeader> {
    entries(batches).map_while(empty_header).take_while(|header| header.next_offset() <= up_to).last()
}

fn empty_header(bytes: &[u8]) -> Option<BatchHeader> {
    if bytes.len() != HEADER_LEN {
        return None;
    }
    let header = BatchHeader::parse(bytes).ok()?;
    (header.record_count == 0 && Batch { header, bytes }.verify_crc().is_ok()).then_some(header)
}

/// Splits `bytes` into complete batches and legacy messages, without parsing them.
fn entries(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (entry, rest) = bytes.split_at_checked(entry_len(bytes).ok()?)?;
        bytes = rest;
        Some(entry)
    })
}

/// Returns the size of the batches before the first one that has the size of an empty batch.
fn bytes_before_empty_batch(slice: &FileSlice) -> Option<usize> {
    let (mut position, mut buffer) = (0, Bytes::new());
    while position < slice.len {
        if buffer.len() < PREFIX_LEN {
            buffer = read(slice, position, SCAN_BYTES)?;
        }
        let len = entry_len(&buffer).ok()?;
        if len == HEADER_LEN {
            break;
        }
        position += len;
        buffer.advance(len.min(buffer.len()));
    }
    (position <= slice.len).then_some(position)
}

/// Reads up to `len` bytes at `position` in `slice`.
fn read(slice: &FileSlice, position: usize, len: usize) -> Option<Bytes> {
    let len = len.min(slice.len.checked_sub(position)?);
    FileSlice { position: slice.position + u64::try_from(position).ok()?, len, ..slice.clone() }
        .read()
        .ok()?
}
