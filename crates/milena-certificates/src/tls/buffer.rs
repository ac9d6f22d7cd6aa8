//! A reusable byte buffer that is not zeroed between uses.

/// A byte buffer with a filled part, followed by spare space.
#[derive(Debug, Default)]
pub struct Buffer {
    memory: Vec<u8>,
    filled: usize,
}

impl Buffer {
    /// Returns the filled part.
    pub fn filled(&self) -> &[u8] {
        self.memory.get(..self.filled).unwrap_or_default()
    }

    /// Returns the filled part for in-place modification.
    pub fn filled_mut(&mut self) -> &mut [u8] {
        self.memory.get_mut(..self.filled).unwrap_or_default()
    }

    /// Returns at least `bytes` bytes of spare space after the filled part. Its contents are unspecified.
    pub fn room(&mut self, bytes: usize) -> &mut [u8] {
        let wanted = self.filled.saturating_add(bytes);
        if self.memory.len() < wanted {
            self.memory.resize(wanted, 0);
        }
        self.memory.get_mut(self.filled..).unwrap_or_default()
    }

    /// Marks the next `bytes` bytes of spare space as filled.
    pub fn advance(&mut self, bytes: usize) {
        self.filled = self.filled.saturating_add(bytes).min(self.memory.len());
    }

    /// Appends a copy of `bytes`.
    pub fn extend(&mut self, bytes: &[u8]) {
        if let Some(room) = self.room(bytes.len()).get_mut(..bytes.len()) {
            room.copy_from_slice(bytes);
        }
        self.advance(bytes.len());
    }

    /// Empties the buffer and keeps its allocation.
    pub fn clear(&mut self) {
        self.filled = 0;
    }
}
