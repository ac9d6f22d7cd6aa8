//! An encoded response that is ready to be written to a socket.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::FileRange;

/// A part of a frame.
#[derive(Debug, Clone)]
pub enum FramePiece {
    /// Bytes in memory.
    Memory(Bytes),
    /// Bytes in a file.
    File(FileRange),
}

impl FramePiece {
    /// Returns the size in bytes.
    pub fn len(&self) -> usize {
        match self {
            FramePiece::Memory(bytes) => bytes.len(),
            FramePiece::File(range) => range.len(),
        }
    }

    /// Returns whether the piece is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn advance(&mut self, count: usize) {
        match self {
            FramePiece::Memory(bytes) => bytes.advance(count),
            FramePiece::File(range) => range.advance(count),
        }
    }
}

/// A length-prefixed response, as a sequence of pieces to write in order.
#[derive(Debug, Clone, Default)]
pub struct ResponseFrame {
    pieces: VecDeque<FramePiece>,
}

impl ResponseFrame {
    pub(super) fn new(mut pieces: VecDeque<FramePiece>) -> Self {
        pieces.retain(|piece| !piece.is_empty());
        Self { pieces }
    }

    /// Returns whether the whole frame has been written.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Returns the size of the remaining in-memory pieces, in bytes.
    pub fn memory(&self) -> usize {
        let in_memory = |piece: &FramePiece| match piece {
            FramePiece::Memory(bytes) => bytes.len(),
            FramePiece::File(_) => 0,
        };
        self.pieces.iter().map(in_memory).sum()
    }

    /// Returns whether any remaining piece is a file range.
    pub fn has_files(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, FramePiece::File(_)))
    }

    /// Returns the pieces that remain to be written.
    pub fn pieces(&self) -> impl Iterator<Item = &FramePiece> {
        self.pieces.iter()
    }

    /// Returns the next piece if it is a file range.
    pub fn file(&self) -> Option<&FileRange> {
        match self.pieces.front() {
            Some(FramePiece::File(range)) => Some(range),
            _ => None,
        }
    }

    /// Fills `slices` with the in-memory pieces before the next file range. Returns the number of slices
    /// filled and whether more pieces follow.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> (usize, bool) {
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            let FramePiece::Memory(bytes) = piece else { break };
            *slice = IoSlice::new(bytes);
            filled += 1;
        }
        (filled, filled < self.pieces.len())
    }

    /// Marks the next `count` bytes as written.
    pub fn advance(&mut self, count: usize) {
        let mut left = count;
        while let Some(first) = self.pieces.front_mut() {
            if left < first.len() {
                first.advance(left);
                return;
            }
            left -= first.len();
            self.pieces.pop_front();
        }
    }

    /// Overwrites the 4 bytes at `position` with `value`. Does nothing unless the frame starts with an
    /// in-memory buffer that contains these bytes.
    pub fn set_i32(&mut self, position: usize, value: i32) {
        let end = position.saturating_add(size_of::<i32>());
        let Some(FramePiece::Memory(bytes)) = self.pieces.front_mut().filter(|first| first.len() >= end)
        else {
            return;
        };
        let mut head = BytesMut::from(&*bytes.split_to(end));
        head.truncate(position);
        head.put_i32(value);
        if bytes.is_empty() {
            self.pieces.pop_front();
        }
        self.pieces.push_front(FramePiece::Memory(head.freeze()));
    }

    /// Removes and returns the next piece.
    pub fn pop_piece(&mut self) -> Option<FramePiece> {
        self.pieces.pop_front()
    }
}
