//! Memory that is used again and again without being cleared.

/// Bytes, and room behind them.
#[derive(Debug, Default)]
pub struct Buffer {
    memory: Vec<u8>,
    filled: usize,
}

impl Buffer {
    /// What it holds.
    pub fn filled(&self) -> &[u8] {
        self.memory.get(..self.filled).unwrap_or_default()
    }

    /// The same, to be worked on in place.
    pub fn filled_mut(&mut self) -> &mut [u8] {
        self.memory.get_mut(..self.filled).unwrap_or_default()
    }

    /// Room for so many bytes at least, behind what it holds; what is in there means nothing.
    pub fn room(&mut self, bytes: usize) -> &mut [u8] {
        let wanted = self.filled.saturating_add(bytes);
        if self.memory.len() < wanted {
            self.memory.resize(wanted, 0);
        }
        self.memory.get_mut(self.filled..).unwrap_or_default()
    }

    /// So many bytes of the room have been filled.
    pub fn advance(&mut self, bytes: usize) {
        self.filled = self.filled.saturating_add(bytes).min(self.memory.len());
    }

    /// Adds a copy of these bytes.
    pub fn extend(&mut self, bytes: &[u8]) {
        if let Some(room) = self.room(bytes.len()).get_mut(..bytes.len()) {
            room.copy_from_slice(bytes);
        }
        self.advance(bytes.len());
    }

    /// Holds nothing from now on, and keeps its memory.
    pub fn clear(&mut self) {
        self.filled = 0;
    }
}
