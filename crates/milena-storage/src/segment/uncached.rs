//! Reads a file for verification: from the disk instead of the page cache, and past unreadable blocks.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
};

use super::SegmentSource;
use crate::{
    error::StorageError,
    fs::{self, Access, failed},
    num::to_u64,
};

/// Alignment of direct I/O, and the unit in which read errors are located, in bytes.
const BLOCK: usize = 4096;
/// Replaces the bytes of an unreadable block, so that the checksums of its batches fail.
const UNREADABLE: u8 = 0xa5;
/// Number of unreadable blocks after which a failed read is no longer retried block by block. Each failure
/// can take seconds.
const MAX_BAD_BLOCKS: u32 = 256;

/// A file that is being verified. A missing file is empty.
#[derive(Debug, Default)]
pub(crate) struct UncachedFile {
    /// Size in bytes.
    pub(crate) len: u64,
    buffered: Option<File>,
    /// `None` if the file system does not support direct I/O.
    direct: Option<File>,
    bad_blocks: AtomicU32,
}

impl UncachedFile {
    /// Size of sequential reads in bytes. Direct I/O has no read-ahead, and this size reaches the default scrub rate
    /// at a latency of 50 ms.
    pub(crate) const CHUNK: u32 = 1 << 20;

    pub(crate) fn open(path: &Path) -> Result<UncachedFile, StorageError> {
        let file = match fs::open(path, Access::Read).map_err(failed("open", path)) {
            Err(error) if error.is_failed_disk() => return Ok(UncachedFile::default()),
            opened => opened?,
        };
        Ok(UncachedFile {
            len: fs::len(&file).map_err(failed("stat", path))?,
            buffered: Some(file),
            direct: fs::open(path, Access::Read).ok().filter(fs::bypass_cache),
            bad_blocks: AtomicU32::new(0),
        })
    }

    fn read(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
        match self.direct.as_ref().map(|file| read_aligned(file, position, len, buffer)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {}
            Some(result) => return result,
            None => {}
        }
        let mut bytes = Vec::new();
        self.buffered.iter().try_for_each(|file| fs::read_at(file, position, len, &mut bytes).map(drop))?;
        buffer.append(&mut bytes);
        Ok(())
    }
}

impl SegmentSource for UncachedFile {
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let before = buffer.len();
        let len = usize::try_from(self.len.saturating_sub(position)).map_or(len, |left| left.min(len));
        let mut done = match self.read(position, len, buffer) {
            Ok(()) => len,
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(error),
            Err(_) => 0,
        };
        while done < len {
            let at = position.saturating_add(to_u64(done));
            let part = (BLOCK - offset_in_block(at)).min(len - done);
            if self.bad_blocks.load(Ordering::Relaxed) > MAX_BAD_BLOCKS
                || self.read(at, part, buffer).is_err()
            {
                self.bad_blocks.fetch_add(1, Ordering::Relaxed);
                buffer.resize(buffer.len() + part, UNREADABLE);
            }
            done += part;
        }
        Ok(buffer.len() - before)
    }
}

fn offset_in_block(position: u64) -> usize {
    usize::try_from(position % to_u64(BLOCK)).unwrap_or(0)
}

/// Appends exactly `len` bytes to `buffer`. Direct I/O needs an aligned position, length and address.
fn read_aligned(file: &File, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
    let skipped = offset_in_block(position);
    let padded = (skipped + len).next_multiple_of(BLOCK);
    let mut memory = vec![0u8; padded + BLOCK];
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
    let blocks = memory.get_mut(start..start + padded).unwrap_or_default();
    let read = file.read_at(blocks, position - to_u64(skipped))?;
    let bytes = blocks.get(..read).and_then(|bytes| bytes.get(skipped..skipped + len));
    buffer.extend_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
    Ok(())
}
