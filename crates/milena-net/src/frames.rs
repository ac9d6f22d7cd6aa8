//! Reads request frames from a connection.
//!
//! An idle connection holds no buffer. The buffer grows as data arrives, so a client cannot cause a large
//! allocation merely by declaring a large frame.

use std::{io, pin::pin, task::Poll, time::Duration};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::poll;
use milena_protocol::{ApiKey, frame::LENGTH_BYTES, split_frame};
use tokio::{
    io::AsyncReadExt as _,
    sync::OwnedSemaphorePermit,
    task::coop::unconstrained,
    time::{Instant, timeout_at},
};

use super::{Connection, Limits};

/// Minimum size of the first read of a request, in bytes. Most requests are smaller.
const FIRST_READ: usize = 4 * 1024;
/// Maximum size in bytes of the first socket read of a request. Up to this limit, the read is as large as the
/// previous request, because a producer's requests tend to have similar sizes.
const LARGEST_FIRST_READ: usize = 64 * 1024;
/// Size in bytes above which reading and handling a request lets small requests go first.
const LARGE_REQUEST_BYTES: usize = 128 * 1024;
/// Maximum number of bytes to allocate based on the declared frame length alone. The rest is allocated after
/// this many have arrived.
const MAX_PREALLOCATION: usize = 2 * 1024 * 1024;

/// Number of bytes of a partial request that must arrive within `milena.request.progress.ms`, unless fewer
/// remain. A partial request holds memory that other requests may be waiting for.
const MIN_PROGRESS_BYTES: usize = 64 * 1024;
/// While requests wait for memory, a partial request that holds memory may be silent only for
/// `milena.request.progress.ms` divided by this number. That is 2 seconds by default.
const SILENCE_DIVISOR: u32 = 15;

/// A request's bytes, and its reservation in the request memory budget.
pub struct Frame {
    /// The frame without its length prefix.
    pub bytes: Bytes,
    /// The request's reservation in the memory budget, to be released after the request has been handled.
    pub memory: Option<OwnedSemaphorePermit>,
}

/// Buffers a connection's next frame.
#[derive(Default)]
pub struct FrameReader {
    buffer: BytesMut,
    memory: Option<OwnedSemaphorePermit>,
    /// Number of bytes reserved in the memory budget for the current request.
    counted: usize,
    /// While a request has only partly arrived: the number of bytes that must be buffered by the next
    /// deadline, and that deadline.
    due: Option<(usize, Instant)>,
    /// Length of the previous request, in bytes.
    last: usize,
}

/// Limits on the frames that a client may send.
#[derive(Clone, Copy, Debug)]
pub struct FrameLimits {
    /// Maximum frame size in bytes.
    pub bytes: usize,
    /// Maximum time to wait for the next 64 KiB of a partial frame.
    pub progress: Duration,
}

impl FrameReader {
    /// Returns the next frame, or `None` if the client has closed the connection.
    ///
    /// # Errors
    /// Returns `InvalidData` for an invalid frame length, `TimedOut` if a partial frame makes too little
    /// progress, or the socket's error.
    pub async fn next(
        &mut self,
        connection: &mut Connection,
        limits: &Limits,
        frame_limits: FrameLimits,
    ) -> io::Result<Option<Frame>> {
        loop {
            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            if let Some(bytes) = split_frame(&mut self.buffer, frame_limits.bytes).map_err(invalid)? {
                (self.due, self.counted, self.last) = (None, 0, bytes.len());
                return Ok(Some(Frame { bytes, memory: self.memory.take() }));
            }
            if self.buffer.is_empty() {
                // Release the buffer that the previous request still shares, so that an idle connection holds
                // no memory.
                (self.buffer, self.memory, self.counted) = (BytesMut::new(), None, 0);
                self.readable(connection, 0, limits, frame_limits).await?;
            }
            let wanted = self.wanted(limits);
            self.reserve_memory(wanted, limits).await;
            self.update_deadline(wanted, frame_limits.progress);
            if self.counted > LARGE_REQUEST_BYTES {
                milena_isolation::give_way().await;
            }
            match self.fill(connection, wanted).await {
                Some(Ok(0)) => return Ok(None),
                Some(read) => drop(read?),
                None if self.buffer.is_empty() => {}
                None => self.readable(connection, wanted, limits, frame_limits).await?,
            }
        }
    }

    /// Reserves memory for the current request, if it is known to be larger than `FIRST_READ`.
    async fn reserve_memory(&mut self, wanted: usize, limits: &Limits) {
        let whole = self.buffer.len().saturating_add(wanted);
        if whole > self.counted.max(FIRST_READ) {
            // Release the smaller memory reservation first. Requests that hold memory while they wait for
            // more could deadlock.
            self.memory = None;
            let key = self.buffer.get(LENGTH_BYTES..).and_then(<[u8]>::first_chunk);
            let is_produce = key.is_none_or(|key| i16::from_be_bytes(*key) == ApiKey::Produce as i16);
            self.memory = limits.request_with_reserve(whole, is_produce).await;
            self.counted = whole;
        }
    }

    /// Takes the buffered bytes, for a connection that turns out not to use the Kafka protocol.
    pub fn take_unread(&mut self) -> BytesMut {
        std::mem::take(&mut self.buffer)
    }

    /// Returns whether a partial request is buffered.
    pub fn is_mid_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns the number of bytes missing from the current frame, or the size of the first read if its
    /// length is not known yet.
    fn wanted(&self, limits: &Limits) -> usize {
        match self.buffer.first_chunk::<4>() {
            Some(length) => {
                let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
                // A declared length reserves no memory until the first read's worth of bytes has arrived.
                let end = if self.buffer.len() < FIRST_READ { FIRST_READ } else { usize::MAX };
                (length + 4).min(end).saturating_sub(self.buffer.len()).max(1)
            }
            // The request's length is not known yet, and memory is short. Read only a little, because these
            // bytes are not counted in the memory budget while the request waits for its reservation.
            None if limits.is_short_of_request_memory() => FIRST_READ,
            None => (self.last + LENGTH_BYTES).next_multiple_of(FIRST_READ).min(LARGEST_FIRST_READ),
        }
    }

    /// Sets the deadline for the next part of the frame. There is no deadline before a frame has started.
    fn update_deadline(&mut self, wanted: usize, progress: Duration) {
        let here = self.buffer.len();
        if here == 0 {
            self.due = None;
        } else if self.due.is_none_or(|(part, _)| here >= part) {
            let part = here.saturating_add(wanted.min(MIN_PROGRESS_BYTES));
            self.due = Some((part, Instant::now() + progress));
        }
    }

    /// Waits until the connection is readable. If `missing` is large, waits until a large part of those bytes
    /// has arrived.
    async fn readable(
        &mut self,
        connection: &Connection,
        missing: usize,
        limits: &Limits,
        frame_limits: FrameLimits,
    ) -> io::Result<()> {
        connection.wake_reader_for(missing);
        let Some((part, due)) = self.due else { return connection.readable().await };
        let mut unread = 0;
        loop {
            let check = due.min(Instant::now() + frame_limits.progress / SILENCE_DIVISOR);
            if let Ok(readable) = timeout_at(check, connection.readable()).await {
                return readable;
            }
            let is_silent = std::mem::replace(&mut unread, connection.unread()?) == unread;
            if check == due || (is_silent && self.memory.is_some() && limits.has_waiting_requests()) {
                break;
            }
        }
        if self.buffer.len().saturating_add(unread) >= part {
            connection.wake_reader_for(0);
            return connection.readable().await;
        }
        let message = format!(
            "timed out reading a request: the client stalled after {} bytes (milena.request.progress.ms)",
            self.buffer.len()
        );
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }

    /// Reads the available bytes, or returns `None` if there are none. If a read returns fewer bytes than
    /// requested, the socket is not read again until more data arrives.
    async fn fill(&mut self, connection: &mut Connection, wanted: usize) -> Option<io::Result<usize>> {
        let trusted = MAX_PREALLOCATION.saturating_sub(self.buffer.len());
        self.buffer.reserve(if trusted > 0 { wanted.min(trusted) } else { wanted });
        // Do not read past the end of a large request. Otherwise the next request's first bytes would keep
        // the large buffer allocated while that request waits for memory, and the memory budget would not
        // count the buffer.
        let is_large = self.buffer.len().saturating_add(wanted) > LARGEST_FIRST_READ;
        let mut room = (&mut self.buffer).limit(if is_large { wanted } else { usize::MAX });
        // Disable Tokio's cooperative budget, whose `Pending` would look like an empty socket. `FairShare`
        // does the yielding.
        let read = pin!(unconstrained(connection.read_buf(&mut room)));
        match poll!(read) {
            Poll::Ready(read) => Some(read),
            Poll::Pending => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use futures::FutureExt as _;
    use tokio::time::{advance, pause, timeout};

    use super::*;
    use crate::testing::{TEST_TIMEOUT, pair};

    #[tokio::test]
    async fn stalled_request_does_not_keep_memory_from_others() {
        let (client, mut server) = pair().await;
        let (limits, mut reader) = (Limits::new(1 << 20, 1), FrameReader::default());
        let frame_limits = FrameLimits { bytes: 1 << 20, progress: Duration::from_secs(30_000) };
        for (bytes, reserves) in [(&1_000_000_u32.to_be_bytes()[..], false), (&[0; FIRST_READ - 4], true)] {
            let total = reader.buffer.len() + bytes.len();
            client.write_all(&mut [IoSlice::new(bytes)]).await.unwrap();
            while reader.buffer.len() < total {
                server.readable().await.unwrap();
                assert!(reader.next(&mut server, &limits, frame_limits).now_or_never().is_none());
            }
            assert_eq!(reader.memory.is_some(), reserves);
        }
        pause();
        let (began, mut waiting) = (Instant::now(), pin!(limits.request(1 << 20)));
        assert!(poll!(&mut waiting).is_pending());
        assert!(reader.next(&mut server, &limits, frame_limits).await.is_err());
        assert!(began.elapsed() < frame_limits.progress / 2);
    }

    #[tokio::test]
    async fn metadata_request_is_read_while_producers_fill_the_budget() {
        let (client, mut server) = pair().await;
        let (limits, mut reader) = (Limits::new(1 << 20, 1), FrameReader::default());
        let _producers = limits.request(1 << 20).await;
        let request = [&20_000_u32.to_be_bytes()[..], &[0, 3], &[0; 19_998]].concat();
        client.write_all(&mut [IoSlice::new(&request)]).await.unwrap();
        let next = reader.next(&mut server, &limits, FrameLimits { bytes: 1 << 20, progress: TEST_TIMEOUT });
        assert!(timeout(TEST_TIMEOUT, next).await.unwrap().unwrap().is_some());
    }

    /// Adds `arrived` bytes of a 1 MB request to `reader`, and returns the time until the next deadline.
    fn time_left(reader: &mut FrameReader, arrived: usize, progress: Duration) -> Duration {
        reader.buffer.extend_from_slice(&vec![0; arrived]);
        reader.update_deadline(1_000_000 - reader.buffer.len(), progress);
        reader.due.map_or(Duration::MAX, |(_, due)| due - Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn only_enough_progress_extends_the_deadline() {
        let (mut reader, progress) = (FrameReader::default(), Duration::from_secs(10));
        assert_eq!(time_left(&mut reader, 0, progress), Duration::MAX, "no frame has started");
        assert_eq!(time_left(&mut reader, 4, progress), progress);
        for left in [8, 6, 4] {
            advance(progress / 5).await;
            assert_eq!(
                time_left(&mut reader, 100, progress),
                Duration::from_secs(left),
                "a trickle must not extend the deadline"
            );
        }
        assert_eq!(time_left(&mut reader, MIN_PROGRESS_BYTES, progress), progress);
    }
}
