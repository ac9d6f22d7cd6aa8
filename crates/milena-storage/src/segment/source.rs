//! The storage from which a segment's batches are read.

use std::{fmt::Debug, fs::File, io};

use crate::fs;

/// The bytes of a segment: a local file, or anything else that supports range reads, such as an object in a
/// bucket.
pub trait SegmentSource: Debug + Send + Sync {
    /// Appends `len` bytes at `position` to `buffer` and returns the number appended, which is smaller only
    /// at the end of the segment. May block.
    ///
    /// # Errors
    /// The bytes are currently unavailable.
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize>;
}

impl SegmentSource for File {
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize> {
        fs::read_at(self, position, len, buffer)
    }
}
