//! How much one connection moves before the others go on.

use tokio::task::yield_now;

/// A millisecond's work at most: a large request, or a piece of a large answer.
const SHARE: usize = 256 * 1024;

/// What a connection has moved since the others went on.
///
/// A connection that always finds the next request in its socket would go on for hundreds of requests, and where no other
/// thread was awake when it began, none polls the other sockets meanwhile: a producer of requests of
/// 1 MB kept all others waiting for a second.
#[derive(Debug, Default)]
pub struct FairShare {
    moved: usize,
}

impl FairShare {
    /// So many bytes came or went, and were worked on: others go on where that was enough.
    pub async fn count(&mut self, bytes: usize) {
        if self.is_used_up_by(bytes) {
            yield_now().await;
        }
    }

    /// The same for a caller that has something to do before others go on: whether it is to let them.
    pub fn is_used_up_by(&mut self, bytes: usize) -> bool {
        self.moved = self.moved.saturating_add(bytes);
        let is_used_up = self.moved >= SHARE;
        if is_used_up {
            self.moved = 0;
        }
        is_used_up
    }
}
