//! Response frames for scatter-gather I/O. Encoded fields go into a new buffer, while records are referenced
//! in their existing buffer or file.

mod frame;
mod range;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

pub use frame::{FramePiece, ResponseFrame};
pub use range::FileRange;

use crate::codec::EncodeError;
use crate::frame::LENGTH_BYTES;

/// Size in bytes below which copying is cheaper than an additional entry in a vectored write.
pub(crate) const SHARE_THRESHOLD: usize = 2048;

/// Initial buffer size in bytes. Enough for most responses without records.
const INITIAL_CAPACITY: usize = 512;

/// Builds a [`ResponseFrame`] from pieces.
///
/// The frame starts with a placeholder for the length prefix, which [`FrameWriter::into_frame`] fills in.
#[derive(Debug)]
pub struct FrameWriter {
    pieces: VecDeque<FramePiece>,
    /// Size in bytes of the frame's finished parts, `head` and `pieces`. It excludes `tail`, which is still
    /// being written.
    sealed: usize,
    /// The frame's first piece, which stays mutable until the length prefix is filled in.
    head: Option<BytesMut>,
    tail: BytesMut,
}

impl Default for FrameWriter {
    fn default() -> Self {
        Self::with_extra_capacity(0)
    }
}

impl FrameWriter {
    /// Creates a writer whose buffer has space for `bytes` more than a typical response needs.
    pub(crate) fn with_extra_capacity(bytes: usize) -> Self {
        let mut tail = BytesMut::with_capacity(INITIAL_CAPACITY + bytes);
        tail.resize(LENGTH_BYTES, 0);
        Self { pieces: VecDeque::new(), sealed: 0, head: None, tail }
    }

    /// Returns the buffer to encode the next fields into.
    pub fn tail(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends in-memory bytes. They are copied if shorter than [`SHARE_THRESHOLD`], and referenced
    /// otherwise.
    pub fn put_memory(&mut self, bytes: Bytes) {
        if bytes.len() < SHARE_THRESHOLD {
            self.tail.extend_from_slice(&bytes);
            return;
        }
        self.seal_tail();
        self.sealed += bytes.len();
        self.pieces.push_back(FramePiece::Memory(bytes));
    }

    /// Appends a file range.
    pub fn put_file(&mut self, range: FileRange) {
        self.seal_tail();
        self.sealed += range.len();
        self.pieces.push_back(FramePiece::File(range));
    }

    /// Fills in the length prefix and returns the frame.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] if the length does not fit in an `i32`.
    pub fn into_frame(mut self) -> Result<ResponseFrame, EncodeError> {
        let length = (self.sealed + self.tail.len()).saturating_sub(LENGTH_BYTES);
        let announced = i32::try_from(length).map_err(|_| EncodeError::TooLarge { length })?;
        self.seal_tail();
        let mut head = self.head.unwrap_or_default();
        if let Some(room) = head.first_chunk_mut::<LENGTH_BYTES>() {
            *room = announced.to_be_bytes();
        }
        self.pieces.push_front(FramePiece::Memory(head.freeze()));
        Ok(ResponseFrame::new(self.pieces))
    }

    fn seal_tail(&mut self) {
        if self.tail.is_empty() {
            return;
        }
        // Split off the encoded bytes. `tail` keeps the unused capacity for the next fields.
        let bytes = self.tail.split();
        self.sealed += bytes.len();
        match self.head {
            None => self.head = Some(bytes),
            Some(_) => self.pieces.push_back(FramePiece::Memory(bytes.freeze())),
        }
    }
}

#[cfg(test)]
mod tests;
