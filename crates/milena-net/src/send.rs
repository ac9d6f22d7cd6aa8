//! Writes response frames to a socket: in-memory pieces with vectored writes, and file ranges with
//! `sendfile`. For an encrypted connection, both are copied into a buffer instead.

use std::{io, os::unix::fs::FileExt as _};

use milena_certificates::tls::Buffer;
use milena_isolation::{aside, watched};
use milena_protocol::{FileRange, FramePiece, ResponseFrame};
use milena_system::{is_in_memory, send_slices};
use tokio::{io::Interest, net::TcpStream};

/// Maximum number of slices per vectored write.
const WRITE_SLICES: usize = 64;

/// Maximum number of bytes per `sendfile` call, which is what consumers fetch per partition by default. Page
/// cache residency is checked for each chunk.
const FILE_CHUNK: usize = 1024 * 1024;

/// Writes as much of `frame` as the socket accepts without blocking, and returns the number of bytes written.
///
/// # Errors
/// Returns `WouldBlock` if the socket accepts nothing, or an error from the socket or the file.
pub(crate) fn write_some(stream: &TcpStream, frame: &mut ResponseFrame) -> io::Result<usize> {
    let written = match frame.file() {
        Some(range) => send_file(stream, range)?,
        None => send_memory(stream, frame)?,
    };
    frame.advance(written);
    Ok(written)
}

fn send_memory(stream: &TcpStream, frame: &ResponseFrame) -> io::Result<usize> {
    let mut slices = [io::IoSlice::new(&[]); WRITE_SLICES];
    let (count, more) = frame.slices(&mut slices);
    let slices = slices.get(..count).unwrap_or_default();
    stream.try_io(Interest::WRITABLE, || send_slices(stream, slices, more))
}

fn send_file(stream: &TcpStream, range: &FileRange) -> io::Result<usize> {
    let len = range.len().min(FILE_CHUNK);
    let send = || {
        stream.try_io(Interest::WRITABLE, || {
            milena_system::send_file(stream, range.file(), range.position(), len)
        })
    };
    if !range.is_current() {
        return Err(changed());
    }
    let sent = access(range, len, send)?;
    match sent {
        // The file is now shorter than the range.
        0 => Err(changed()),
        _ if !range.is_current() => Err(changed()),
        sent => Ok(sent),
    }
}

/// Copies the next bytes of `frame` into `into`, until it holds at most `most` bytes.
///
/// # Errors
/// Fails only if the first piece is a file range that cannot be read.
pub(crate) fn read_some(frame: &ResponseFrame, into: &mut Buffer, most: usize) -> io::Result<()> {
    for piece in frame.pieces() {
        let left = most.saturating_sub(into.filled().len());
        if left == 0 {
            break;
        }
        match piece {
            FramePiece::Memory(bytes) => into.extend(bytes.get(..left).unwrap_or(bytes)),
            FramePiece::File(range) => match read_file(range, into, left) {
                // Return the bytes copied so far and ignore the read error. The next call starts with this
                // file range and fails again, so the caller can tell which file failed.
                Err(_) if !into.filled().is_empty() => break,
                Ok(read) if read == range.len() => {}
                read => return read.map(drop),
            },
        }
    }
    Ok(())
}

fn read_file(range: &FileRange, into: &mut Buffer, most: usize) -> io::Result<usize> {
    let len = range.len().min(most);
    let read = || {
        let room = into.room(len).get_mut(..len).unwrap_or_default();
        let read = range.file().read_at(room, range.position())?;
        // If the log was truncated during the read, the bytes may be garbage.
        if read == 0 || !range.is_current() {
            return Err(changed());
        }
        into.advance(read);
        Ok(read)
    };
    if !range.is_current() {
        return Err(changed());
    }
    access(range, len, read)
}

/// Runs `read`, which reads the first `len` bytes of `range`. The middle byte decides whether it is expected to
/// wait for the disk, because looking up the batches has cached both ends. Other bytes can still be missing.
fn access<T>(range: &FileRange, len: usize, read: impl FnOnce() -> T) -> T {
    let middle = range.position().saturating_add(u64::try_from(len / 2).unwrap_or(0));
    watched(|| aside(!is_in_memory(range.file(), middle), read))
}

/// Returns the error for a log that was truncated after its batches were looked up. The client gets an
/// incomplete response and fetches again.
fn changed() -> io::Error {
    io::Error::other("the log was truncated while it was being sent")
}

#[cfg(test)]
mod tests;
