//! Frames between brokers: a 4-byte length followed by the payload.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use milena_net::Connection;

/// Bytes reserved up front for a frame. For a longer frame, the buffer grows as data arrives.
const MAX_PREALLOCATED_BYTES: usize = 1024 * 1024;
/// Bytes that a replication session reads at the start of a frame, so that a small frame takes one read.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// A cancel-safe frame reader.
#[derive(Debug)]
pub struct Frames {
    buffer: BytesMut,
    limit: usize,
    /// Minimum size in bytes of the first read of a frame.
    first_read: usize,
}

impl Frames {
    /// Creates a reader for frames of at most `limit` bytes.
    pub fn new(limit: usize) -> Frames {
        Frames { buffer: BytesMut::new(), limit, first_read: 0 }
    }

    /// Creates a reader that reads past the current frame, so it must be the connection's last reader.
    pub(super) fn with_read_ahead(limit: usize) -> Frames {
        Frames { first_read: READ_AHEAD_BYTES, ..Frames::new(limit) }
    }

    /// Allows frames that are larger by `bytes`.
    pub fn raise_limit(&mut self, bytes: usize) {
        self.limit = self.limit.saturating_add(bytes);
    }

    /// Frees the buffer if it is empty, so that an idle session holds little memory.
    pub fn release_buffer(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Reads the next frame. The reader reuses a frame's memory after the caller has dropped the frame.
    ///
    /// # Errors
    /// `UnexpectedEof` if the peer closed the connection, or `InvalidData` if the length exceeds the limit.
    pub async fn next(&mut self, connection: &Connection) -> io::Result<Bytes> {
        loop {
            let missing = match self.buffer.first_chunk::<4>() {
                None => self.first_read.max(4),
                Some(length) => {
                    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                    if length > self.limit {
                        let text = format!(
                            "a replication frame of {length} bytes exceeds the limit of {} bytes",
                            self.limit
                        );
                        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                    }
                    let whole = length + 4;
                    if self.buffer.len() >= whole {
                        return Ok(self.buffer.split_to(whole).freeze().slice(4..));
                    }
                    whole - self.buffer.len()
                }
            };
            self.buffer.reserve(missing.min(MAX_PREALLOCATED_BYTES.max(self.buffer.len())));
            match connection.try_read(&mut self.buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    connection.wake_reader_for(if self.buffer.len() < 4 { 1 } else { missing });
                    connection.readable().await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Writes one frame.
pub async fn write(connection: &Connection, pieces: &[Bytes]) -> io::Result<()> {
    let length: usize = pieces.iter().map(Bytes::len).sum();
    let mut head = BytesMut::with_capacity(64);
    head.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    let mut slices: Vec<io::IoSlice<'_>> = Vec::with_capacity(pieces.len() + 1);
    slices.push(io::IoSlice::new(&head));
    slices.extend(pieces.iter().map(|piece| io::IoSlice::new(piece)));
    connection.write_all(&mut slices).await
}

#[cfg(test)]
mod tests {
    use milena_net::testing::pair;

    use super::*;

    async fn write_plain(connection: &Connection, bytes: &[u8]) {
        connection.write_all(&mut [io::IoSlice::new(bytes)]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn fragmented_frames_are_reassembled() {
        let (one, other) = pair().await;
        let large = vec![7; 3_000_000];
        let expected = large.clone();
        let sender = tokio::spawn(async move {
            let mut frames = BytesMut::new();
            for frame in [&b"abcdef"[..], b"", &large, b"x"] {
                frames.put_u32(u32::try_from(frame.len()).unwrap());
                frames.put_slice(frame);
            }
            // Send the first 20 bytes and the last byte one at a time, to check that the reader never waits
            // for more bytes than a frame is missing.
            let (first, rest) = frames.split_at(20);
            let (middle, last) = rest.split_at(rest.len() - 1);
            for byte in first {
                write_plain(&one, &[*byte]).await;
                tokio::task::yield_now().await;
            }
            write_plain(&one, middle).await;
            // Let the reader consume everything sent so far. Tokio's clock is paused, so this sleep ends only
            // when the reader is waiting for more.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            write_plain(&one, last).await;
            write(&one, &["ab".into(), "cdef".into()]).await.unwrap();
            // This frame is too long, so the reader may disconnect at any point.
            let _ = write(&one, &[Bytes::from(vec![0; 4_000_000])]).await;
        });
        let mut frames = Frames::new(3_000_000);
        assert_eq!(frames.next(&other).await.unwrap(), "abcdef");
        assert_eq!(frames.next(&other).await.unwrap(), "");
        assert_eq!(frames.next(&other).await.unwrap(), expected);
        assert_eq!(frames.next(&other).await.unwrap(), "x");
        assert_eq!(frames.next(&other).await.unwrap(), "abcdef");
        assert_eq!(frames.next(&other).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        drop(other);
        sender.await.unwrap();
    }
}
