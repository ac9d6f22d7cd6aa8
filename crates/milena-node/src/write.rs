//! Writes responses, yielding to other connections and disconnecting clients that stop reading.

use std::{io, time::Duration};

use milena_net::{Connection, FairShare};
use milena_protocol::ResponseFrame;
use milena_system::path_of;
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

use crate::node::Node;

/// Interval between checks on a client that is not reading.
const STALLED_READER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a client may stop reading while unread responses fill
/// `milena.queued.max.response.bytes`.
const STALLED_READER_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of bytes sent with `sendfile` that count as one byte of a connection's [`FairShare`]. They are not
/// copied, so they take a fraction of the time.
const SENDFILE_DISCOUNT: usize = 8;

/// Writes a small response that is already encoded as one byte slice.
pub async fn write_bytes(connection: &Connection, node: &Node, mut bytes: &[u8]) -> io::Result<()> {
    let (memory, mut waits) = (bytes.len(), None);
    while !bytes.is_empty() {
        match connection.try_write(bytes) {
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if waits.is_none() {
                    // The client is not reading. The memory budget for unread responses cannot bound Produce
                    // responses, because the broker keeps handling Produce requests when that budget is full.
                    // So charge this response to the request memory pool too.
                    let reservation = node.request_memory.reserve(memory).map_err(io::Error::other)?;
                    let mut waiting = node.limits.responses.waiting();
                    waiting.holds(memory);
                    waits = Some((reservation, waiting));
                }
                until_writable(connection, node).await?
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
    mut frame: ResponseFrame,
    node: &Node,
    share: &mut FairShare,
) -> io::Result<()> {
    let mut waits = None;
    // While the write is blocked, the whole frame counts against the memory budget for unread responses,
    // because sending part of a frame frees no memory.
    let memory = frame.memory();
    let mut holds = || {
        let bytes = memory.saturating_add(connection.unsent());
        waits.get_or_insert_with(|| node.limits.responses.waiting()).holds(bytes);
    };
    // Set `TCP_CORK`, so that the small pieces of the frame before and after each file range do not each get
    // their own packet.
    let held_back = frame.has_files() && connection.hold_partial_packets(true);
    while !frame.is_empty() {
        let uses_sendfile = frame.file().is_some() && !connection.is_encrypted();
        match connection.try_send(&mut frame) {
            Ok(written) => {
                if share.is_used_up_by(if uses_sendfile { written / SENDFILE_DISCOUNT } else { written }) {
                    holds();
                    yield_now().await;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                holds();
                until_writable(connection, node).await?;
            }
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

/// Waits until the socket is writable. Fails after `connections.max.idle.ms`, or as early as
/// `STALLED_READER_TIMEOUT` if unread responses fill `milena.queued.max.response.bytes`.
async fn until_writable(connection: &Connection, node: &Node) -> io::Result<()> {
    let max_idle = node.config().max_idle;
    let begun = Instant::now();
    loop {
        if let Ok(writable) = timeout(STALLED_READER_CHECK_INTERVAL, connection.writable()).await {
            return writable;
        }
        if begun.elapsed() >= max_idle {
            return Err(idle(max_idle));
        }
        if begun.elapsed() >= STALLED_READER_TIMEOUT && node.limits.responses.is_full() {
            let message =
                "the client stopped reading while unread responses fill milena.queued.max.response.bytes";
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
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
