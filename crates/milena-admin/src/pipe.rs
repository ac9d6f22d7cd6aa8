//! Pipelines request and response frames over one connection. Kafka responds in request order.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::{mpsc, oneshot},
    task::AbortHandle,
};

use crate::{ConnectionFailure, Stream};

/// Maximum response size, in bytes. The limit also detects a server that speaks another protocol, because its
/// first bytes decode to a larger length.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// Size of a read when the response length is not yet known, in bytes.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of requests that wait to be written.
const QUEUED_REQUESTS: usize = 64;

/// The handle for sending requests on a connection.
pub(crate) struct Pipe {
    requests: mpsc::Sender<Request>,
    end: Arc<OnceLock<ConnectionFailure>>,
    task: AbortHandle,
}

struct Request {
    frame: Bytes,
    /// The caller that waits for the response, or `None` if the broker sends no response.
    waiter: Option<Waiter>,
}

struct Waiter {
    correlation_id: i32,
    reply: oneshot::Sender<Bytes>,
}

impl Pipe {
    /// Spawns the I/O task for `stream`. Dropping the pipe closes the connection.
    pub(crate) fn new(stream: Box<dyn Stream>) -> Pipe {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let end = Arc::new(OnceLock::new());
        let task = tokio::spawn(run(stream, queue, Arc::clone(&end))).abort_handle();
        Pipe { requests, end, task }
    }

    /// Queues a complete frame. The receiver gets the response frame without its length prefix.
    ///
    /// # Errors
    /// Returns the reason if the connection is closed.
    pub(crate) async fn send(
        &self,
        correlation_id: i32,
        frame: Bytes,
    ) -> Result<oneshot::Receiver<Bytes>, ConnectionFailure> {
        let (reply, receiver) = oneshot::channel();
        let request = Request { frame, waiter: Some(Waiter { correlation_id, reply }) };
        self.requests.send(request).await.map(|()| receiver).map_err(|_| self.close_reason())
    }

    /// Queues a frame to which the broker sends no response.
    ///
    /// # Errors
    /// Returns the reason if the connection is closed.
    pub(crate) async fn send_one_way(&self, frame: Bytes) -> Result<(), ConnectionFailure> {
        self.requests.send(Request { frame, waiter: None }).await.map_err(|_| self.close_reason())
    }

    /// Closes the connection, and fails all pending requests.
    pub(crate) fn close(&self, reason: &str) {
        let _ = self.end.set(ConnectionFailure::Other(reason.to_owned()));
        self.task.abort();
    }

    /// Returns true if the connection is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed() || self.end.get().is_some()
    }

    /// Returns the reason why the connection closed.
    pub(crate) fn close_reason(&self) -> ConnectionFailure {
        self.end
            .get()
            .cloned()
            .unwrap_or_else(|| ConnectionFailure::Other("the connection is closed".to_owned()))
    }
}

async fn run(stream: Box<dyn Stream>, queue: mpsc::Receiver<Request>, end: Arc<OnceLock<ConnectionFailure>>) {
    let (read, write) = tokio::io::split(stream);
    let (waiters, waiting) = mpsc::unbounded_channel();
    // Keep the read and write futures alive until the close reason is stored, so that a caller whose request
    // fails can read the reason.
    tokio::pin! {
        let writing = write_requests(write, queue, waiters);
        let reading = read_responses(read, waiting);
    }
    let ended = tokio::select! {
        ended = &mut writing => ended,
        ended = &mut reading => ended,
    };
    if let Err(error) = ended {
        let _ = end.set(error.into());
    }
}

async fn write_requests(
    mut write: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Request>,
    waiters: mpsc::UnboundedSender<Waiter>,
) -> io::Result<()> {
    while let Some(Request { frame, waiter }) = queue.recv().await {
        if let Some(waiter) = waiter {
            let _ = waiters.send(waiter);
        }
        write.write_all(&frame).await?;
        write.flush().await?;
    }
    Ok(())
}

async fn read_responses(
    mut read: impl AsyncRead + Unpin,
    mut waiting: mpsc::UnboundedReceiver<Waiter>,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        let frame = next_frame(&mut read, &mut buffer).await?;
        let waiter = waiting.recv().await.ok_or_else(|| invalid("received an unsolicited response"))?;
        if !frame.starts_with(&waiter.correlation_id.to_be_bytes()) {
            return Err(invalid("the response has the wrong correlation id"));
        }
        // The caller may have stopped waiting.
        let _ = waiter.reply.send(frame);
    }
}

async fn next_frame(read: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> io::Result<Bytes> {
    loop {
        let mut lacking = READ_BUFFER_BYTES;
        if let Some(first) = buffer.first_chunk::<4>() {
            let length = frame_length(first)?;
            // Reserve the whole frame at once, because a buffer that grows in steps is copied each time.
            lacking = (4 + length).saturating_sub(buffer.len());
            if buffer.len() >= 4 + length {
                buffer.advance(4);
                return Ok(buffer.split_to(length).freeze());
            }
        }
        buffer.reserve(lacking);
        if read.read_buf(buffer).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, ConnectionFailure::PeerClosed));
        }
    }
}

fn frame_length(first: &[u8; 4]) -> io::Result<usize> {
    match usize::try_from(i32::from_be_bytes(*first)) {
        Ok(length) if (4..=MAX_RESPONSE_BYTES).contains(&length) => Ok(length),
        _ if first == b"HTTP" => Err(invalid("the port speaks HTTP, not Kafka")),
        // These bytes are the start of a TLS alert.
        _ if matches!(first, [21, 3, 0..=4, _]) => Err(invalid("the port expects TLS")),
        _ => Err(invalid("the port does not speak Kafka")),
    }
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Pipe {
        async fn exchange(&self, correlation_id: i32, frame: Bytes) -> Result<Bytes, ConnectionFailure> {
            self.send(correlation_id, frame).await?.await.map_err(|_| self.close_reason())
        }
    }

    #[tokio::test]
    async fn close_fails_pending_requests() {
        let (here, _there) = tokio::io::duplex(64);
        let pipe = Pipe::new(Box::new(here));
        let waits = pipe.send(1, frame(1, "q").into()).await.unwrap();
        pipe.close("enough");
        assert!(pipe.is_closed() && waits.await.is_err());
        assert_eq!(pipe.close_reason().to_string(), "enough");
    }

    fn frame(correlation_id: i32, body: &str) -> Vec<u8> {
        let length = i32::try_from(4 + body.len()).unwrap();
        [&length.to_be_bytes()[..], &correlation_id.to_be_bytes(), body.as_bytes()].concat()
    }

    #[tokio::test]
    async fn responses_match_requests_in_order() {
        let (here, mut there) = tokio::io::duplex(64);
        let pipe = Pipe::new(Box::new(here));
        let send = |id| pipe.exchange(id, frame(id, "q").into());
        let response = async {
            let mut received = [0; 18];
            there.read_exact(&mut received).await.unwrap();
            let large = "b".repeat(1_000);
            there.write_all(&[frame(1, "a"), frame(2, &large)].concat()).await.unwrap();
            drop(there);
        };
        let (first, second, ()) = tokio::join!(send(1), send(2), response);
        assert_eq!(first.unwrap()[4..], *b"a");
        assert_eq!(second.unwrap().len(), 1_004);
        assert_eq!(send(3).await.unwrap_err(), ConnectionFailure::PeerClosed);
        assert!(pipe.is_closed());
    }

    #[tokio::test]
    async fn other_protocols_are_identified() {
        for (bytes, why) in [
            (&b"HTTP/1.1 400 Bad Request\r\n"[..], "the port speaks HTTP, not Kafka"),
            (&[21, 3, 3, 0, 2, 2, 10], "the port expects TLS"),
            (&[0xff; 8], "the port does not speak Kafka"),
            (&[0; 8], "the port does not speak Kafka"),
            (&frame(7, "?"), "the response has the wrong correlation id"),
        ] {
            let (here, mut there) = tokio::io::duplex(64);
            let pipe = Pipe::new(Box::new(here));
            there.write_all(bytes).await.unwrap();
            assert_eq!(pipe.exchange(1, frame(1, "q").into()).await.unwrap_err().to_string(), why);
        }
    }
}
