//! Writes answers. Other connections have their turn meanwhile, and a client that reads nothing is given up in the end.

use std::{io, time::Duration};

use milena_net::{Connection, FairShare};
use milena_protocol::ResponseFrame;
use milena_system::path_of;
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

use crate::node::Node;

/// How often a client that reads nothing is thought of.
const STALLED_READER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client may read nothing of its answer while memory for answers is short.
const STALLED_READER_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes a few bytes.
pub async fn write_bytes(connection: &Connection, node: &Node, mut bytes: &[u8]) -> io::Result<()> {
    let (memory, mut waits) = (bytes.len(), None);
    while !bytes.is_empty() {
        match connection.try_write(bytes) {
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if waits.is_none() {
                    // Produce requests do not wait for the response budget, so the pool limits unread responses to them.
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

/// Writes a frame, and lets other connections have their turn meanwhile.
///
/// # Errors
/// What the socket or a file says, or that the other side reads nothing.
pub async fn write_frame(
    connection: &Connection,
    mut frame: ResponseFrame,
    node: &Node,
    share: &mut FairShare,
) -> io::Result<()> {
    let mut waits = None;
    // While others go on its memory counts, all of it until the client has taken the end: a part that is sent frees nothing.
    let memory = frame.memory();
    let mut holds = || {
        let bytes = memory.saturating_add(connection.unsent());
        waits.get_or_insert_with(|| node.limits.responses.waiting()).holds(bytes);
    };
    // What is before and behind records in files goes into the same packets.
    let held_back = frame.has_files() && connection.hold_partial_packets(true);
    while !frame.is_empty() {
        match connection.try_send(&mut frame) {
            Ok(written) => {
                if share.is_used_up_by(written) {
                    holds();
                    yield_now().await;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                holds();
                until_writable(connection, node).await?;
            }
            Err(error) => {
                if let Some(path) = frame.file().and_then(|range| path_of(range.file())) {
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

/// Waits until the client has taken some bytes, which may take long unless memory is short.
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
            let message = "memory for answers is short (milena.queued.max.response.bytes), and the client reads nothing";
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
    }
}

/// The error of a connection on which nothing has moved for too long.
pub fn idle(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("nothing moved for {limit:?} (connections.max.idle.ms)"))
}
