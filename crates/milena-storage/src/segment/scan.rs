//! Going over the batches of a segment file, by headers alone or with checksums.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use milena_records::{Batch, BatchHeader, Frame, HEADER_LEN, MAGIC_V2, PREFIX_LEN, RecordsError};

use super::{SegmentSource, file_name};
use crate::{
    error::StorageError,
    fs::failed,
    num::{to_u64, to_usize},
};

/// Bytes read at once where batches follow each other closely.
const CHUNK: u32 = 64 << 10;

/// A batch that a scan has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scanned {
    /// Where it begins in the file.
    pub(crate) position: u64,
    /// Its header.
    pub(crate) header: BatchHeader,
}

impl Scanned {
    /// With the greatest timestamp of the records, where its own cannot be right.
    pub(crate) fn timed(self, bytes: &[u8]) -> Scanned {
        Scanned { header: Batch { header: self.header, bytes }.timed_header(), ..self }
    }

    /// Where the next one begins.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(to_u64(self.header.size_in_bytes()))
    }
}

/// Why a scan went no further.
#[derive(Debug)]
pub(crate) enum ScanEnd {
    /// There are no more bytes.
    Complete,
    /// From the scan's position on there is no whole, right batch.
    Corrupt(String),
}

/// The name of a file. That of a segment is put together only where something is wrong with it: each lookup scans.
#[derive(Debug)]
pub(crate) enum Name {
    Path(PathBuf),
    Segment { dir: Arc<Path>, base_offset: i64 },
}

impl Name {
    fn path(&self) -> PathBuf {
        match self {
            Name::Path(path) => path.clone(),
            Name::Segment { dir, base_offset } => dir.join(file_name(*base_offset, "log")),
        }
    }
}

/// A scan of a range of a segment file.
#[derive(Debug)]
pub(crate) struct Scan {
    source: Arc<dyn SegmentSource>,
    name: Name,
    position: u64,
    end: u64,
    /// No batch may begin before it.
    next_offset: i64,
    /// Where the last message ends that was found.
    messages_to: Option<u64>,
    chunk: u32,
    buffer: Vec<u8>,
    buffer_at: u64,
    stopped: Option<String>,
    /// The format of what is at the scan's position, where it may be one that came after this release.
    newer_format: Option<i8>,
}

impl Scan {
    pub(crate) fn new(
        source: Arc<dyn SegmentSource>,
        name: Name,
        base_offset: i64,
        from: u64,
        to: u64,
    ) -> Scan {
        Scan {
            source,
            name,
            position: from,
            end: to,
            next_offset: base_offset,
            messages_to: None,
            chunk: CHUNK,
            buffer: Vec::new(),
            buffer_at: from,
            stopped: None,
            newer_format: None,
        }
    }

    /// The scan begins where a message ends, after which `next_offset` comes.
    pub(crate) fn following_message(mut self, next_offset: i64) -> Scan {
        (self.next_offset, self.messages_to) = (next_offset, Some(self.position));
        self
    }

    /// Reads so many bytes at once. Small for lookups, which end soon.
    pub(crate) fn chunk(mut self, bytes: u32) -> Scan {
        self.chunk = bytes;
        self
    }

    /// Where the next batch begins, or the bad bytes.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The next batch's header; its records are not looked at. None: see [`Scan::end`].
    pub(crate) fn next_header(&mut self) -> Result<Option<Scanned>, StorageError> {
        let Some(scanned) = self.peek()? else { return Ok(None) };
        self.advance(&scanned);
        Ok(Some(scanned))
    }

    /// As [`Scan::next_header`]; where its greatest timestamp cannot be right, it has that of the records.
    pub(crate) fn next_timed(&mut self) -> Result<Option<Scanned>, StorageError> {
        let Some(mut scanned) = self.peek()? else { return Ok(None) };
        if scanned.header.has_wrong_time() {
            let len = scanned.header.size_in_bytes();
            self.fill(len)?;
            if let Some(bytes) = self.bytes(scanned.position, len) {
                scanned = scanned.timed(bytes);
            }
        }
        self.advance(&scanned);
        Ok(Some(scanned))
    }

    /// The next batch, whose checksum is right. None: see [`Scan::end`].
    pub(crate) fn next_verified(&mut self) -> Result<Option<(Scanned, &[u8])>, StorageError> {
        let Some(scanned) = self.peek()? else { return Ok(None) };
        let len = scanned.header.size_in_bytes();
        self.fill(len)?;
        let verdict = match self.bytes(scanned.position, len) {
            Some(bytes) => Batch { header: scanned.header, bytes }.verify_crc(),
            None => Err(RecordsError::Incomplete { needed: len, available: self.buffer.len() }),
        };
        if let Err(error) = verdict {
            self.stopped = Some(error.to_string());
            return Ok(None);
        }
        self.advance(&scanned);
        Ok(self.bytes(scanned.position, len).map(|bytes| (scanned, bytes)))
    }

    /// An error where the scan did not get past what a later release may have written.
    pub(crate) fn check_format(&self) -> Result<(), StorageError> {
        match self.newer_format {
            None => Ok(()),
            Some(format) => {
                Err(StorageError::NewerFormat { path: self.name.path(), position: self.position, format })
            }
        }
    }

    /// Why there was no next batch.
    pub(crate) fn end(&self) -> ScanEnd {
        self.stopped.clone().map_or(ScanEnd::Complete, ScanEnd::Corrupt)
    }

    /// As [`Scan::end`], where only a complete scan will do.
    pub(crate) fn finish(self) -> Result<(), StorageError> {
        self.check_format()?;
        match self.stopped {
            None => Ok(()),
            Some(reason) => {
                Err(StorageError::Corrupt { path: self.name.path(), position: self.position, reason })
            }
        }
    }

    fn peek(&mut self) -> Result<Option<Scanned>, StorageError> {
        if self.position >= self.end || self.stopped.is_some() {
            return Ok(None);
        }
        self.fill(HEADER_LEN)?;
        let header = self.bytes(self.position, HEADER_LEN).map(BatchHeader::parse);
        let verdict = match header {
            Some(Ok(header)) => self.judge(header),
            other => match self.message_header()? {
                Some(header) => self.judge(header),
                None => {
                    self.newer_format = self.magic_of_newer_format();
                    Err(match other {
                        Some(Err(error)) => error.to_string(),
                        _ => "the file ends within a batch's header".to_owned(),
                    })
                }
            },
        };
        match verdict {
            Ok(scanned) => Ok(Some(scanned)),
            Err(reason) => {
                self.stopped = Some(reason);
                Ok(None)
            }
        }
    }

    /// The header of a message from before there were batches (magic 0 and 1); none where there is none.
    fn message_header(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        let Ok(mut header) = BatchHeader::of_message(self.buffered()) else { return Ok(None) };
        let len = header.size_in_bytes();
        if self.messages_to == Some(self.position) {
            header = header.beginning_at(self.next_offset);
        } else {
            // A batch with a wrong magic looks like a message, and where a wrapper begins its content alone tells.
            self.fill(len)?;
            let whole = self.bytes(self.position, len).and_then(|bytes| Batch::parse(bytes).ok());
            let Some(whole) = whole.filter(|whole| whole.verify_crc().is_ok()) else { return Ok(None) };
            header = header.beginning_at(whole.header.base_offset.max(self.next_offset));
        }
        self.messages_to = Some(self.position.saturating_add(to_u64(len)));
        Ok(Some(header))
    }

    /// The magic of what has the frame of a batch here and is none that this release knows.
    fn magic_of_newer_format(&self) -> Option<i8> {
        let is_newer = |frame: &Frame| {
            let end = self.position.saturating_add(to_u64(frame.size));
            let ahead = frame.offset.saturating_sub(self.next_offset);
            let is_near = (0..=i64::from(i32::MAX)).contains(&ahead);
            frame.magic > MAGIC_V2 && frame.size > PREFIX_LEN && end <= self.end && is_near
        };
        Frame::parse(self.buffered()).filter(is_newer).map(|frame| frame.magic)
    }

    /// Whether a header can be that of a batch here.
    fn judge(&self, header: BatchHeader) -> Result<Scanned, String> {
        let scanned = Scanned { position: self.position, header };
        if scanned.end() > self.end {
            return Err(format!("the file ends within a batch of {} bytes", header.size_in_bytes()));
        }
        if header.base_offset < self.next_offset {
            return Err(format!(
                "base offset {} where {} was expected",
                header.base_offset, self.next_offset
            ));
        }
        if header.last_offset_delta < 0 || header.next_offset() == i64::MAX {
            return Err(format!("last offset delta {}", header.last_offset_delta));
        }
        Ok(scanned)
    }

    fn advance(&mut self, scanned: &Scanned) {
        self.position = scanned.end();
        self.next_offset = scanned.header.next_offset();
    }

    /// Has `len` bytes from the scan's position in the buffer, fewer only where the range ends.
    fn fill(&mut self, len: usize) -> Result<(), StorageError> {
        let left = self.end.saturating_sub(self.position);
        let wanted = to_u64(len).min(left);
        let buffered_to = self.buffer_at.saturating_add(to_u64(self.buffer.len()));
        if self.buffer_at <= self.position && self.position.saturating_add(wanted) <= buffered_to {
            return Ok(());
        }
        self.buffer.clear();
        self.buffer_at = self.position;
        let read = usize::try_from(left).unwrap_or(usize::MAX).min(len.max(to_usize(self.chunk)));
        self.source
            .read_range(self.position, read, &mut self.buffer)
            .map_err(|error| failed("read", &self.name.path())(error))?;
        Ok(())
    }

    /// What is in the buffer from the scan's position on.
    fn buffered(&self) -> &[u8] {
        let start = self.position.checked_sub(self.buffer_at).and_then(|start| usize::try_from(start).ok());
        start.and_then(|start| self.buffer.get(start..)).unwrap_or_default()
    }

    fn bytes(&self, position: u64, len: usize) -> Option<&[u8]> {
        let start = usize::try_from(position.checked_sub(self.buffer_at)?).ok()?;
        self.buffer.get(start..start.checked_add(len)?)
    }
}
