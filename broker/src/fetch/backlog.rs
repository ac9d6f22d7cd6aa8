//! Decides whether a fetch should wait for `min_bytes`, from the sizes of the unread records.

use std::collections::HashMap;

/// The number of bytes that one partition can contribute to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Available {
    /// Appends can add more.
    Growing(usize),
    /// Appends cannot add more.
    Complete(usize),
    /// The fetch must not wait, whatever the other partitions have.
    Urgent(usize),
}

impl Available {
    pub(super) const NOTHING: Available = Available::Growing(0);

    fn bytes(self) -> usize {
        let (Self::Growing(bytes) | Self::Complete(bytes) | Self::Urgent(bytes)) = self;
        bytes
    }
}

/// The unread records of a fetch request's partitions.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The partitions that have anything, by their position in the session.
    partitions: HashMap<u32, Available>,
    bytes: usize,
    /// Number of partitions that are [`Available::Complete`].
    complete: usize,
    is_urgent: bool,
}

impl Backlog {
    /// Returns the number of bytes in all partitions.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a fetch of `partitions` partitions has `min_bytes`, or cannot get more by waiting.
    pub(crate) fn is_enough(&self, min_bytes: usize, partitions: usize) -> bool {
        self.is_urgent || self.bytes >= min_bytes || self.complete >= partitions
    }

    pub(super) fn set(&mut self, slot: u32, now: Available) {
        let before = match now {
            Available::NOTHING | Available::Urgent(0) => self.partitions.remove(&slot),
            _ => self.partitions.insert(slot, now),
        };
        let before = before.unwrap_or(Available::NOTHING);
        let complete = |available| usize::from(matches!(available, Available::Complete(_)));
        self.bytes = self.bytes.saturating_sub(before.bytes()).saturating_add(now.bytes());
        self.complete = self.complete + complete(now) - complete(before);
        self.is_urgent |= matches!(now, Available::Urgent(_));
    }
}
