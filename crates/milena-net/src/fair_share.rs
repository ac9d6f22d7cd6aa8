//! Makes a busy connection yield to other tasks.

use tokio::task::yield_now;

/// Number of bytes after which a connection yields. This takes at most about 1 ms: one large request, or part
/// of a large response.
const BYTES_PER_YIELD: usize = 256 * 1024;

/// Counts the bytes that a connection has transferred since it last yielded.
///
/// A connection whose next request is always ready would otherwise handle hundreds of requests in a row. If
/// all other worker threads are parked, nothing polls the other sockets meanwhile. A single producer of 1 MB
/// requests can stall all other clients for a second that way.
#[derive(Debug, Default)]
pub struct FairShare {
    moved: usize,
}

impl FairShare {
    /// Counts `bytes` as transferred, and yields if the connection has used up its share.
    pub async fn count(&mut self, bytes: usize) {
        if self.is_used_up_by(bytes) {
            yield_now().await;
        }
    }

    /// Counts `bytes` as transferred, and returns whether the caller must yield. Use this instead of
    /// [`FairShare::count`] if there is work to do before yielding.
    pub fn is_used_up_by(&mut self, bytes: usize) -> bool {
        self.moved = self.moved.saturating_add(bytes);
        let is_used_up = self.moved >= BYTES_PER_YIELD;
        if is_used_up {
            self.moved = 0;
        }
        is_used_up
    }
}
