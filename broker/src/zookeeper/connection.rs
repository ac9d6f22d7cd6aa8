//! Serves one ZooKeeper connection. Requests are answered in order, and each is processed only after all
//! earlier responses were sent.

use std::{
    io,
    io::{ErrorKind, IoSlice},
    net::SocketAddr,
    time::Duration,
};

use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use milena_net::Connection;
use milena_node::memory::Reservation;
use milena_zookeeper::{Client, Code, ConnectionId, MAX_FRAME, PING, PendingRequest};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{mpsc, mpsc::error::TryRecvError},
    time::timeout,
};

use super::{MAX_UNSENT_FRAMES, Shared, changes::apply_change};

/// Write timeout, equal to the longest session timeout.
const ZOOKEEPER_WRITE_TIMEOUT: Duration = Duration::from_secs(40);
/// Size of a frame's length prefix in bytes.
const HEAD: usize = 4;

/// A future that applies a change requested by a ZooKeeper client, such as creating a topic. Its output is
/// the client's request and the result of the change.
type Pending = BoxFuture<'static, (PendingRequest, Result<(), Code>)>;

impl Shared {
    /// Serves a connection until one side closes it.
    pub(super) async fn serve_connection(&self, connection: Connection) -> io::Result<()> {
        let id = self.next_connection();
        let (sender, outgoing) = mpsc::channel(MAX_UNSENT_FRAMES);
        self.outgoing.lock().insert(id, sender);
        let ended = self.exchange(id, connection, outgoing).await;
        self.outgoing.lock().remove(&id);
        self.with(|server, _| server.disconnected(id));
        ended
    }

    async fn exchange(
        &self,
        id: ConnectionId,
        mut connection: Connection,
        mut outgoing: mpsc::Receiver<Bytes>,
    ) -> io::Result<()> {
        let peer = connection.peer();
        let (from, ends) = (peer.remote, Client { remote: peer.remote, local: peer.local });
        let mut received = BytesMut::new();
        let mut pending: Option<Pending> = None;
        if !self.begin(id, ends, &mut connection, &mut received).await? {
            return Ok(());
        }
        loop {
            match outgoing.try_recv() {
                Ok(frame) => {
                    send(&connection, &frame).await?;
                    continue;
                }
                Err(TryRecvError::Disconnected) => return connection.shutdown().await,
                Err(TryRecvError::Empty) => {}
            }
            // While a cluster change that this client requested is pending, handle only pings. The client
            // keeps sending them and expects responses.
            if (pending.is_none() || is_ping(&received))
                && let Some(frame) = take_frame(&mut received)?
            {
                let request = self.with(|server, now| server.receive(id, &frame, now));
                if let Some(request) = request.map_err(invalid)? {
                    pending = Some(self.start_change(request, from));
                }
                continue;
            }
            let _buffer = self.reserve_buffer(&mut received)?;
            let done = async {
                match &mut pending {
                    Some(change) => change.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                frame = outgoing.recv() => match frame {
                    Some(frame) => send(&connection, &frame).await?,
                    None => return connection.shutdown().await,
                },
                (request, outcome) = done => {
                    pending = None;
                    self.with(|server, now| server.answer(request, outcome, now));
                }
                read = connection.read_buf(&mut received), if received.len() <= HEAD + MAX_FRAME => if read? == 0 {
                    return Ok(());
                },
            }
        }
    }

    /// Handles the first frame. Returns false if it was a four-letter command or the client disconnected.
    async fn begin(
        &self,
        id: ConnectionId,
        ends: Client,
        connection: &mut Connection,
        received: &mut BytesMut,
    ) -> io::Result<bool> {
        loop {
            if let Some(word) = received.first_chunk()
                && let Some(response) = self.with(|server, _| server.word(*word))
            {
                send(connection, response.as_bytes()).await?;
                connection.shutdown().await?;
                return Ok(false);
            }
            if let Some(frame) = take_frame(received)? {
                let password = rand::random();
                self.with(|server, now| server.connect(id, ends, &frame, password, now)).map_err(invalid)?;
                self.began.notify_one();
                return Ok(true);
            }
            let _buffer = self.reserve_buffer(received)?;
            if timeout(ZOOKEEPER_WRITE_TIMEOUT, connection.read_buf(received)).await?? == 0 {
                return Ok(false);
            }
        }
    }

    /// Reserves memory for the receive buffer while the connection waits for more bytes. An empty buffer is
    /// freed first.
    fn reserve_buffer(&self, received: &mut BytesMut) -> io::Result<Reservation> {
        if received.is_empty() {
            *received = BytesMut::new();
        }
        let reservation = self.buffers.reserve(received.capacity());
        reservation.inspect_err(|error| self.log_refusal(*error)).map_err(io::Error::other)
    }

    /// Starts the change that a ZooKeeper client requested, such as creating a topic or altering a config.
    fn start_change(&self, request: PendingRequest, from: SocketAddr) -> Pending {
        let broker = (self.serving)();
        Box::pin(async move {
            let outcome = match broker {
                Some(broker) => apply_change(&broker, &request.wish, from).await,
                None => Err(Code::SystemError),
            };
            (request, outcome)
        })
    }
}

async fn send(connection: &Connection, bytes: &[u8]) -> io::Result<()> {
    timeout(ZOOKEEPER_WRITE_TIMEOUT, connection.write_all(&mut [IoSlice::new(bytes)])).await?
}

/// Returns the next frame if it is complete.
fn take_frame(received: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let Some(length) = received.first_chunk().map(|head| u32::from_be_bytes(*head)) else { return Ok(None) };
    let length = usize::try_from(length).ok().filter(|length| *length <= MAX_FRAME);
    let length = length
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the ZooKeeper request is larger than 1 MB"))?;
    if received.len() < HEAD + length {
        return Ok(None);
    }
    received.advance(HEAD);
    let frame = received.split_to(length).freeze();
    if length > received.len() {
        // Copy the remaining bytes to a new buffer. Otherwise they would keep the whole allocation of the
        // large frame alive.
        *received = BytesMut::from(&**received);
    }
    Ok(Some(frame))
}

/// Returns whether the next frame is a ping.
fn is_ping(received: &BytesMut) -> bool {
    received.get(HEAD..2 * HEAD) == Some(&PING.to_be_bytes())
}

fn invalid(error: milena_zookeeper::Malformed) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
