//! Reads frames from a connection. An idle connection holds no buffer, and a length that a client only claims
//! reserves little: the buffer grows with what has arrived.

use std::{io, pin::pin, task::Poll, time::Duration};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::poll;
use milena_protocol::{frame::LENGTH_BYTES, split_frame};
use tokio::{
    io::AsyncReadExt as _,
    sync::OwnedSemaphorePermit,
    task::coop::unconstrained,
    time::{Instant, timeout_at},
};

use super::{Connection, Limits};

/// First read of a request: most requests are smaller.
const FIRST_READ: usize = 4 * 1024;
/// First read of a connection whose last request was larger, at most: what a producer sends is about as long each time.
const LARGEST_FIRST_READ: usize = 64 * 1024;
/// Reserved at once for a frame whose length is known; the rest of a longer one, when this much has arrived.
const TRUSTED: usize = 2 * 1024 * 1024;

/// So many bytes of a request that has begun, or its rest, have to arrive within `milena.request.progress.ms`: while it
/// arrives it holds memory that others wait for.
const PROGRESS: usize = 64 * 1024;

/// A request's bytes, and its share of the memory budget while they live.
pub struct Frame {
    /// The frame without its length.
    pub bytes: Bytes,
    /// Given back when the request has been answered.
    pub memory: Option<OwnedSemaphorePermit>,
}

/// What has been read of a connection's next frame.
#[derive(Default)]
pub struct FrameReader {
    buffer: BytesMut,
    memory: Option<OwnedSemaphorePermit>,
    /// So many bytes of a request have their share of the memory.
    counted: usize,
    /// Bytes of the request that have to be there at that time.
    due: Option<(usize, Instant)>,
    /// Length of the last request.
    last: usize,
}

/// What a client may send.
#[derive(Clone, Copy, Debug)]
pub struct FrameLimits {
    /// Longest frame.
    pub bytes: usize,
    /// How long a part of a frame may be on its way.
    pub progress: Duration,
}

impl FrameReader {
    /// The next frame, or none where the client has closed the connection.
    ///
    /// # Errors
    /// `InvalidData` for a length that no Kafka client sends, `TimedOut` for a frame that does not arrive, else what
    /// the socket says.
    pub async fn next(
        &mut self,
        connection: &mut Connection,
        limits: &Limits,
        may: FrameLimits,
    ) -> io::Result<Option<Frame>> {
        loop {
            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            if let Some(bytes) = split_frame(&mut self.buffer, may.bytes).map_err(invalid)? {
                (self.due, self.counted, self.last) = (None, 0, bytes.len());
                return Ok(Some(Frame { bytes, memory: self.memory.take() }));
            }
            if self.buffer.is_empty() {
                // Lets go of a buffer that the last request still shares, and holds nothing while it idles.
                (self.buffer, self.memory, self.counted) = (BytesMut::new(), None, 0);
                self.readable(connection, 0).await?;
            }
            let wanted = self.wanted(limits);
            self.reserve_memory(wanted, limits).await;
            self.set_due(wanted, may.progress);
            match self.fill(connection, wanted).await {
                Some(Ok(0)) => return Ok(None),
                Some(read) => drop(read?),
                None if self.buffer.is_empty() => {}
                None => self.readable(connection, wanted).await?,
            }
        }
    }

    /// Takes a request's share of the memory, once it is known to be larger than most.
    async fn reserve_memory(&mut self, wanted: usize, limits: &Limits) {
        let whole = self.buffer.len().saturating_add(wanted);
        if whole > self.counted.max(FIRST_READ) {
            // A request that holds a part of it while it waits for the rest may wait for others that do the same.
            self.memory = None;
            self.memory = limits.request(whole).await;
            self.counted = whole;
        }
    }

    /// What has arrived and is no request of Kafka's.
    pub fn take_unread(&mut self) -> BytesMut {
        std::mem::take(&mut self.buffer)
    }

    /// Whether part of a request has arrived.
    pub fn is_mid_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// How many bytes are missing from the frame that has begun.
    fn wanted(&self, limits: &Limits) -> usize {
        match self.buffer.first_chunk::<4>() {
            Some(length) => {
                let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
                (length + 4).saturating_sub(self.buffer.len()).max(1)
            }
            // What is read first is not counted while the request waits for its share.
            None if limits.is_short_of_request_memory() => FIRST_READ,
            None => (self.last + LENGTH_BYTES).next_multiple_of(FIRST_READ).min(LARGEST_FIRST_READ),
        }
    }

    /// When the next part of the frame is to be there; nothing waits for a frame that has not begun.
    fn set_due(&mut self, wanted: usize, progress: Duration) {
        let here = self.buffer.len();
        if here == 0 {
            self.due = None;
        } else if self.due.is_none_or(|(part, _)| here >= part) {
            let part = here.saturating_add(wanted.min(PROGRESS));
            self.due = Some((part, Instant::now() + progress));
        }
    }

    /// Returns when there is something to read: where `missing` bytes are to come, once a good part of them is there.
    async fn readable(&mut self, connection: &Connection, missing: usize) -> io::Result<()> {
        connection.wake_reader_for(missing);
        let Some((part, due)) = self.due else { return connection.readable().await };
        if let Ok(readable) = timeout_at(due, connection.readable()).await {
            return readable;
        }
        if self.buffer.len().saturating_add(connection.unread()?) >= part {
            connection.wake_reader_for(0);
            return connection.readable().await;
        }
        let message = format!(
            "{} bytes of a request have arrived, and then too few in time (milena.request.progress.ms)",
            self.buffer.len()
        );
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }

    /// Reads what has arrived; none where nothing has. Where that is less than there is room for, the socket is not
    /// asked again before more arrives.
    async fn fill(&mut self, connection: &mut Connection, wanted: usize) -> Option<io::Result<usize>> {
        let trusted = TRUSTED.saturating_sub(self.buffer.len());
        self.buffer.reserve(if trusted > 0 { wanted.min(trusted) } else { wanted });
        // The beginning of the next request would keep all memory of a large one, uncounted, while it waits for its share.
        let is_large = self.buffer.len().saturating_add(wanted) > LARGEST_FIRST_READ;
        let mut room = (&mut self.buffer).limit(if is_large { wanted } else { usize::MAX });
        // Without tokio's own count of turns, which would say that nothing is there: see `FairShare`.
        let read = pin!(unconstrained(connection.read_buf(&mut room)));
        match poll!(read) {
            Poll::Ready(read) => Some(read),
            Poll::Pending => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// A reader that has so many bytes more of a request of a megabyte; when the next part has to be there, from now on.
    fn time_left(reader: &mut FrameReader, arrived: usize, progress: Duration) -> Duration {
        reader.buffer.extend_from_slice(&vec![0; arrived]);
        reader.set_due(1_000_000 - reader.buffer.len(), progress);
        reader.due.map_or(Duration::MAX, |(_, due)| due - Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn what_arrives_in_useful_parts_has_time_for_each() {
        let (mut reader, progress) = (FrameReader::default(), Duration::from_secs(10));
        assert_eq!(time_left(&mut reader, 0, progress), Duration::MAX, "nothing has begun");
        assert_eq!(time_left(&mut reader, 4, progress), progress);
        for left in [8, 6, 4] {
            advance(progress / 5).await;
            assert_eq!(time_left(&mut reader, 100, progress), Duration::from_secs(left), "it drips");
        }
        assert_eq!(time_left(&mut reader, PROGRESS, progress), progress);
    }
}
