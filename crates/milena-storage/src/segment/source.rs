//! Where the batches of a segment are read from.

use std::{fmt::Debug, fs::File, io};

use crate::fs;

/// The bytes of a segment: a file on this disk, or anything else that can be read by ranges, such as an object in a bucket.
pub trait SegmentSource: Debug + Send + Sync {
    /// Appends `len` bytes from `position` on to `buffer`, fewer where the segment ends, and answers how many. It may block.
    ///
    /// # Errors
    /// The bytes cannot be had now.
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize>;
}

impl SegmentSource for File {
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize> {
        fs::read_at(self, position, len, buffer)
    }
}
