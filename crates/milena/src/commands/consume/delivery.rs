//! Writes a group consumer's output in small steps, and tracks the offsets that it may commit. A stalled reader
//! such as `less` therefore blocks neither heartbeats nor signals.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FileType, fstat},
    io::{Errno, ioctl_fionread, write},
};

use crate::output::Out;

/// The number of bytes that a writable pipe accepts without blocking.
const PIPE_BUF: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };
/// Maximum time that one step waits for standard output.
const WRITABLE_WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// Offsets by topic index and partition.
pub(crate) type Positions = BTreeMap<(usize, i32), i64>;

pub(crate) struct TrackedOutput {
    /// Formatted records that are not completely written yet.
    pub pending: Out<Vec<u8>>,
    /// The number of bytes of `pending` that are written.
    cursor: usize,
    /// The number of bytes that were written before `pending`.
    base: usize,
    /// Positions, each with the number of output bytes that precede it.
    marks: VecDeque<(usize, (usize, i32), i64)>,
}

impl TrackedOutput {
    pub(crate) fn new(out: &Out) -> TrackedOutput {
        TrackedOutput { pending: out.in_memory(), cursor: 0, base: 0, marks: VecDeque::new() }
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.bytes().is_empty()
    }

    /// Returns true if another record probably fits into the same write.
    pub(crate) fn has_space(&self) -> bool {
        self.pending.bytes().len() < PIPE_BUF / 2
    }

    /// Allows a commit of `offset` once all output so far is delivered.
    pub(crate) fn mark(&mut self, partition: (usize, i32), offset: i64) {
        let end = self.base + self.pending.bytes().len();
        self.marks.push_back((end, partition, offset));
    }

    /// Writes some of the pending bytes, if standard output accepts them. This method is cancel safe.
    pub(crate) async fn write_some(&mut self) -> io::Result<()> {
        let stdout = io::stdout();
        let rest = self.pending.bytes().get(self.cursor..).unwrap_or_default();
        let ready = poll(&mut [PollFd::new(&stdout, PollFlags::OUT)], Some(&WRITABLE_WAIT));
        let chunk = rest.get(..PIPE_BUF).unwrap_or(rest);
        match ready.and_then(|ready| if ready == 0 { Ok(0) } else { write(&stdout, chunk) }) {
            Ok(written) => self.cursor += written,
            Err(Errno::INTR | Errno::AGAIN) => {}
            Err(error) => return Err(error.into()),
        }
        if self.cursor == self.pending.bytes().len() {
            self.base += std::mem::take(&mut self.cursor);
            self.pending.clear();
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Removes and returns the positions after the records that were completely written. With `only_read`, records
    /// that are still in a pipe do not count.
    pub(crate) fn take_delivered(&mut self, only_read: bool) -> Positions {
        let delivered = (self.base + self.cursor).saturating_sub(if only_read { bytes_in_pipe() } else { 0 });
        let count = self.marks.partition_point(|(end, ..)| *end <= delivered);
        let mut positions = Positions::new();
        positions.extend(self.marks.drain(..count).map(|(_, partition, offset)| (partition, offset)));
        positions
    }

    /// Forgets all positions, because the partitions may now belong to another member.
    pub(crate) fn clear_marks(&mut self) {
        self.marks.clear();
    }
}

/// Returns the number of unread bytes if standard output is a pipe. Only Linux reports them to the writer.
pub(crate) fn bytes_in_pipe() -> usize {
    let is_pipe = fstat(io::stdout()).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo);
    let unread = if is_pipe { ioctl_fionread(io::stdout()).unwrap_or_default() } else { 0 };
    usize::try_from(unread).unwrap_or_default()
}
