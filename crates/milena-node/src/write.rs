//! Writes responses, yielding to other connections and disconnecting clients that stop reading.

use std::{io, time::Duration};

use milena_isolation::{Work, give_way};
use milena_net::{Connection, FairShare, QueuedResponse, Responses};
use milena_protocol::ResponseFrame;
use milena_reasons::Reason;
use milena_system::path_of;
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

use crate::node::Node;

/// Interval between checks on a client that is not reading.
const STALLED_READER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a client may stop reading while others need the memory of its response.
const STALLED_READER_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of a response that count against no budget, because `max.connections` already allows for them.
const UNCOUNTED_BYTES: usize = 32 << 10;
/// Number of bytes sent with `sendfile` that count as one byte of a connection's [`FairShare`]. They are not
/// copied, so they take a fraction of the time.
const SENDFILE_DISCOUNT: usize = 8;

/// Writes a small response that is already encoded as one byte slice.
pub async fn write_bytes(connection: &Connection, node: &Node, mut bytes: &[u8]) -> io::Result<()> {
    let (memory, mut reservation) = (bytes.len(), None);
    let mut unread = Unread::new(connection, node, &node.limits.responses, memory);
    while !bytes.is_empty() {
        match connection.try_write(bytes) {
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if reservation.is_none() {
                    // The client is not reading. The memory budget for unread responses cannot bound Produce
                    // responses, because the broker keeps handling Produce requests when that budget is full.
                    // So charge this response to the request memory pool too.
                    reservation = Some(node.request_memory.reserve(memory).map_err(io::Error::other)?);
                }
                unread.until_writable().await?
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes a frame, yielding to other connections between chunks.
///
/// # Errors
/// The socket or a file failed, or the peer stopped reading.
pub async fn write_frame(
    connection: &Connection,
    frame: ResponseFrame,
    node: &Node,
    share: &mut FairShare,
) -> io::Result<()> {
    let budget = if connection.peer().is_broker() { &node.limits.fetches } else { &node.limits.responses };
    write_frame_within(connection, frame, node, budget, share).await
}

/// Like [`write_frame`], and counts the frame against `budget` while the peer has not read it.
///
/// # Errors
/// As [`write_frame`].
pub async fn write_frame_within(
    connection: &Connection,
    mut frame: ResponseFrame,
    node: &Node,
    budget: &Responses,
    share: &mut FairShare,
) -> io::Result<()> {
    let mut unread = Unread::new(connection, node, budget, frame.memory());
    // Followers are few, and must not wait behind clients.
    let takes_turns = frame.has_files() && !connection.peer().is_broker();
    // Set `TCP_CORK`, so that the small pieces of the frame before and after each file range do not each get
    // their own packet.
    let held_back = frame.has_files() && connection.hold_partial_packets(true);
    while !frame.is_empty() {
        let uses_sendfile = frame.file().is_some() && !connection.is_encrypted();
        // An encrypted write also reads the file ranges that follow its first piece.
        let may_read = frame.file().is_some() || connection.is_encrypted();
        let work = if takes_turns && may_read { Work::Send } else { Work::Control };
        match work.call(|| connection.try_send(&mut frame)).await {
            Ok(written) => {
                if share.is_used_up_by(if uses_sendfile { written / SENDFILE_DISCOUNT } else { written }) {
                    unread.charge();
                    yield_now().await;
                    if takes_turns {
                        give_way().await;
                    }
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => unread.until_writable().await?,
            Err(error) => {
                if let Some(path) = frame.file().and_then(|range| path_of(range.file()))
                    && !start_repair(node, &path, &error)
                {
                    node.dirs.opened().iter().for_each(|dir| dir.read_failed(&path, &error));
                }
                return Err(error);
            }
        }
    }
    if held_back {
        connection.hold_partial_packets(false);
    }
    Ok(())
}

/// A response that its client has not read completely.
struct Unread<'a> {
    connection: &'a Connection,
    node: &'a Node,
    budget: &'a Responses,
    /// Size of the whole response in bytes, because sending a part of it frees no memory.
    memory: usize,
    /// The response's share of the budget, and the time at which it was first charged.
    queued: Option<(QueuedResponse<'a>, Instant)>,
}

impl<'a> Unread<'a> {
    fn new(connection: &'a Connection, node: &'a Node, budget: &'a Responses, memory: usize) -> Self {
        Unread { connection, node, budget, memory, queued: None }
    }

    /// Counts the response against its budget, unless it is small.
    fn charge(&mut self) {
        if let Some(bytes) = self.memory.saturating_add(self.connection.unsent()).checked_sub(UNCOUNTED_BYTES)
        {
            self.queued.get_or_insert_with(|| (self.budget.waiting(), Instant::now())).0.holds(bytes);
        }
    }

    /// Waits until the socket is writable. Fails after `connections.max.idle.ms`, or after
    /// `STALLED_READER_TIMEOUT` if others need the response's memory.
    async fn until_writable(&mut self) -> io::Result<()> {
        self.charge();
        let (max_idle, begun) = (self.node.config().max_idle, Instant::now());
        loop {
            let writable = timeout(STALLED_READER_CHECK_INTERVAL, self.connection.writable()).await;
            let is_slow =
                self.queued.as_ref().is_some_and(|(_, since)| since.elapsed() >= STALLED_READER_TIMEOUT);
            if is_slow && self.budget.is_full() {
                self.report();
            }
            if let Ok(writable) = writable {
                return writable;
            }
            if begun.elapsed() >= max_idle {
                return Err(idle(max_idle));
            }
            if is_slow && begun.elapsed() >= STALLED_READER_TIMEOUT && self.budget.needs_memory() {
                let message =
                    "the client stopped reading while unread responses fill milena.queued.max.response.bytes";
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
        }
    }

    fn report(&self) {
        let peer = self.connection.peer();
        self.node.limits.overloads.report(Reason::SlowReaders.as_str(), Instant::now().into_std(), || {
            format!(
                "unread responses fill their part of milena.queued.max.response.bytes, such as those to client {:?} \
                 of user {} at {}; check these clients, or raise that config and the memory limit",
                peer.client_id.get().map_or("", String::as_str),
                peer.principal.load().name(),
                peer.remote
            )
        });
    }
}

/// Returns the error for a connection that has been idle for too long.
pub fn idle(limit: Duration) -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("connection was idle for {limit:?} (connections.max.idle.ms)"),
    )
}

/// Reports a failed send to the log that owns the file at `path`. Returns whether a repair can handle the error.
fn start_repair(node: &Node, path: &std::path::Path, error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, TimedOut};
    let replica = || {
        let (topic, index) = path.parent()?.file_name()?.to_str()?.rsplit_once('-')?;
        node.partition(topic, index.parse().ok()?)
    };
    !matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | TimedOut)
        && replica().is_some_and(|replica| replica.reader().report_read_error(path, error))
}
