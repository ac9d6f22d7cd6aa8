//! Iterates over the record batches in a buffer or file. An *entry* is a batch or a legacy message.

use crate::header::{CRC_START, LOG_OVERHEAD, MAGIC_V2, MIN_BATCH_LENGTH, PREFIX_LEN};
use crate::reader::Reader;
use crate::{BatchHeader, MessageFormat, RecordsError, crc, legacy};

/// Minimum value of the length field for magic 0 and 1. It covers the CRC, magic, attributes, key length and
/// value length, plus the timestamp for magic 1.
const MIN_MESSAGE_LENGTH: [i32; 2] = [14, 22];

/// Returns the size in bytes of the batch or legacy message that starts with `prefix`. Only [`PREFIX_LEN`]
/// bytes are needed, so a file can be scanned without reading the records.
///
/// # Errors
/// Returns [`RecordsError::Incomplete`] if `prefix` is shorter. Also fails if the length or magic is invalid.
pub fn entry_len(prefix: &[u8]) -> Result<usize, RecordsError> {
    let incomplete = RecordsError::Incomplete { needed: PREFIX_LEN, available: prefix.len() };
    let Some(length) = prefix.get(8..LOG_OVERHEAD).and_then(|field| Reader::new(field).i32().ok()) else {
        return Err(incomplete);
    };
    let magic = match prefix.get(PREFIX_LEN - 1) {
        Some(byte) => i8::from_be_bytes([*byte]),
        // The buffer ends before the magic byte, but the length field is too small for every format. Assume
        // magic 0, so that the invalid length is reported instead of an incomplete batch.
        None if length < MIN_MESSAGE_LENGTH[0] => 0,
        None => return Err(incomplete),
    };
    let minimum = match magic {
        0 => MIN_MESSAGE_LENGTH[0],
        1 => MIN_MESSAGE_LENGTH[1],
        MAGIC_V2 => MIN_BATCH_LENGTH,
        _ => return Err(RecordsError::UnknownMagic { magic }),
    };
    match usize::try_from(length) {
        Ok(len) if length >= minimum => Ok(len + LOG_OVERHEAD),
        _ => Err(RecordsError::LengthTooSmall { length, minimum }),
    }
}

/// Returns the magic byte of the batch or legacy message that starts with `prefix`, or `None` if `prefix` is
/// too short.
#[must_use]
pub fn magic_of(prefix: &[u8]) -> Option<i8> {
    prefix.get(PREFIX_LEN - 1).map(|byte| i8::from_be_bytes([*byte]))
}

/// The leading fields that all batch and message formats share, including formats newer than this release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame {
    /// Offset of the first record, or of the last record for magic 0 and 1.
    pub offset: i64,
    /// Size of the whole batch or message in bytes.
    pub size: usize,
    /// The format version.
    pub magic: i8,
}

impl Frame {
    /// Parses the first [`PREFIX_LEN`] bytes of an entry. Returns `None` if there are fewer bytes or the
    /// length is negative.
    #[must_use]
    pub fn parse(prefix: &[u8]) -> Option<Self> {
        let mut fields = Reader::new(prefix);
        let (offset, length) = (fields.i64().ok()?, fields.i32().ok()?);
        Some(Self { offset, size: usize::try_from(length).ok()? + LOG_OVERHEAD, magic: magic_of(prefix)? })
    }
}

/// A complete batch, or a legacy message that is treated as a batch ([`BatchHeader::is_message`]).
#[derive(Debug, Clone, Copy)]
pub struct Batch<'a> {
    /// The parsed header.
    pub header: BatchHeader,
    /// The bytes of the batch, including the header.
    pub bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Parses the batch or legacy message at the start of `bytes`, ignoring any bytes after it.
    ///
    /// # Errors
    /// Fails like [`BatchHeader::parse`], or with [`RecordsError::Incomplete`] if the batch is truncated.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, RecordsError> {
        match BatchHeader::parse(bytes) {
            Ok(header) => Self::with_header(header, bytes),
            Err(_) if magic_of(bytes).and_then(MessageFormat::from_magic).is_some() => {
                legacy::parse_message(bytes)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the batch at the start of `bytes`, given its parsed header.
    pub(crate) fn with_header(header: BatchHeader, bytes: &'a [u8]) -> Result<Self, RecordsError> {
        let needed = header.size_in_bytes();
        let bytes = bytes.get(..needed).ok_or(RecordsError::Incomplete { needed, available: bytes.len() })?;
        Ok(Self { header, bytes })
    }

    /// Verifies the checksum.
    ///
    /// # Errors
    /// Returns [`RecordsError::CrcMismatch`] if it is wrong.
    #[inline]
    pub fn verify_crc(&self) -> Result<(), RecordsError> {
        let computed = crc::crc32c(self.bytes.get(CRC_START..).unwrap_or_default());
        if computed == self.header.crc {
            return Ok(());
        }
        if self.header.is_message() {
            return legacy::check_message(self.bytes);
        }
        Err(RecordsError::CrcMismatch { stored: self.header.crc, computed })
    }
}

/// An iterator over the batches in a buffer.
///
/// It ends after the first error, and [`Batches::position`] is then the end of the last complete batch. It
/// does not verify checksums; use [`Batch::verify_crc`] for that.
#[derive(Debug, Clone)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> Batches<'a> {
    /// Creates an iterator over the batches in `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0, failed: false }
    }

    /// Returns the total size of the batches yielded so far, in bytes.
    #[must_use]
    pub const fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.bytes.get(self.position..).filter(|rest| !rest.is_empty() && !self.failed)?;
        let batch = Batch::parse(rest);
        match &batch {
            Ok(batch) => self.position += batch.bytes.len(),
            Err(_) => self.failed = true,
        }
        Some(batch)
    }
}
