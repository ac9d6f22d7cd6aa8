//! The stand-in: what any Unix has. Where something only saves time or memory, nothing is done.

use std::{
    fs::{self, File},
    io::{self, IoSlice},
    os::{fd::AsFd, unix::fs::FileExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use rustix::{
    fs::{FlockOperation, fcntl_lock, flock},
    io::Errno,
};

use crate::each_file::sync_below;

/// Most bytes of a file that are copied for a socket at a time.
const PIECE: usize = 64 * 1024;

/// What the system calls the id of its boot.
const BOOT: &str = if cfg!(target_os = "linux") { "kernel.random.boot_id" } else { "kern.bootsessionuuid" };

/// What is in a directory that is being listed.
pub struct DirEntry<'a> {
    name: &'a str,
    found: &'a fs::DirEntry,
}

impl DirEntry<'_> {
    /// Its name there; empty where that is no text.
    pub fn name(&self) -> &str {
        self.name
    }

    /// Its length in bytes.
    ///
    /// # Errors
    /// What the file system says.
    pub fn size(&self) -> io::Result<u64> {
        self.found.metadata().map(|found| found.len())
    }

    /// Whether it is a directory; a link to one is none.
    ///
    /// # Errors
    /// What the file system says.
    pub fn is_dir(&self) -> io::Result<bool> {
        self.found.file_type().map(|found| found.is_dir())
    }
}

/// Shows each entry of a directory.
///
/// # Errors
/// The first one ends it.
pub fn list_dir(path: &Path, mut each: impl FnMut(&DirEntry<'_>) -> io::Result<()>) -> io::Result<()> {
    fs::read_dir(path)?.try_for_each(|found| {
        let found = found?;
        each(&DirEntry { name: found.file_name().to_str().unwrap_or_default(), found: &found })
    })
}

/// Takes no disk space ahead: each write finds its own.
///
/// # Errors
/// Always.
pub fn allocate(_: &File, _: u64, _: u64) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

/// The system cannot tell whether that byte is in memory: yes.
pub fn is_in_memory(_: &File, _: u64) -> bool {
    true
}

/// Leaves it to the next read.
pub fn read_ahead(_: &File, _: u64, _: usize) {}

/// Leaves what memory has of the file.
///
/// # Errors
/// None.
pub fn drop_cache(_: &File) -> Result<(), Errno> {
    Ok(())
}

/// Makes all files below a directory durable, one after another: elsewhere a call that syncs everything need not wait.
///
/// # Errors
/// What the file system says.
pub fn sync_file_system(_: &File, path: &Path) -> io::Result<()> {
    sync_below(path)
}

/// Whether [`sync_file_system`] tells of writes that were lost: not of those before it opened the file.
pub fn syncs_tell_of_lost_writes(_: &File) -> bool {
    false
}

/// The system does not tell a subvolume from its snapshots.
pub fn subvolume_id(_: &File) -> u64 {
    0
}

/// Locks a file until it is closed, against Java's locks and against this call, also in this process.
///
/// # Errors
/// `WOULDBLOCK` or `ACCESS` where another has the lock; what the file system says.
pub fn lock_file(file: &File) -> Result<(), Errno> {
    flock(file, FlockOperation::NonBlockingLockExclusive)?;
    // Java takes the other kind. Linux alone keeps the two apart: elsewhere the second would be refused for the first.
    if cfg!(target_os = "linux") {
        fcntl_lock(file, FlockOperation::NonBlockingLockExclusive)
    } else {
        Ok(())
    }
}

/// Gives up the lock of [`lock_file`], for all copies of the descriptor. Java's kind goes when this process closes one.
pub fn unlock_file(file: &File) {
    let _ = flock(file, FlockOperation::Unlock);
}

/// Leaves it to the system when it writes.
///
/// # Errors
/// Always.
pub fn start_write_back(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(Errno::OPNOTSUPP.into())
}

/// Waits for nothing, as nothing is started.
///
/// # Errors
/// Always.
pub fn wait_for_write_back(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(Errno::OPNOTSUPP.into())
}

/// The id of the machine's boot; empty where the system does not say.
pub fn boot_id() -> String {
    ask_system(BOOT).unwrap_or_default()
}

/// The system does not tell one mounting of a file system from the next.
pub fn mount_id(_: &File) -> String {
    String::new()
}

/// The system does not say where an open file lies.
pub fn path_of(_: &File) -> Option<PathBuf> {
    None
}

/// Sends memory.
///
/// # Errors
/// What the socket says, `WouldBlock` where it takes nothing now.
pub fn send_slices(socket: impl AsFd, slices: &[IoSlice<'_>], _more: bool) -> io::Result<usize> {
    // The standard library has the process ignore the signal of a connection that is closed.
    Ok(rustix::io::writev(socket, slices)?)
}

/// Sends a part of a file by way of memory. 0 where the file ends before it.
///
/// # Errors
/// What the socket or the file says, `WouldBlock` where the socket takes nothing now.
pub fn send_file(socket: impl AsFd, file: &File, position: u64, len: usize) -> io::Result<usize> {
    let mut piece = vec![0; len.min(PIECE)];
    let read = file.read_at(&mut piece, position)?;
    piece.truncate(read);
    if piece.is_empty() { Ok(0) } else { Ok(rustix::io::write(socket, &piece)?) }
}

/// Sends packets as they come, full or not.
pub fn hold_partial_packets(_: impl AsFd, _hold: bool) -> bool {
    false
}

/// Leaves the system's own way.
///
/// # Errors
/// None.
pub fn set_congestion_control(_: impl AsFd, _name: &str) -> io::Result<()> {
    Ok(())
}

/// Leaves it to the size of the send buffer.
///
/// # Errors
/// None.
pub fn set_unsent_limit(_: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// Has the reader woken for each packet.
pub fn wake_reader_at(_: impl AsFd, _bytes: usize) {}

pub use std::alloc::System as Heap;

/// Leaves the allocator as it is.
pub fn share_heaps() {}

/// Leaves the allocator as it is.
pub fn fit_heaps(_limit: usize) {}

/// None: there are no control groups.
pub fn memory_limit() -> Option<usize> {
    None
}

/// Bytes that the machine has; none where it does not say.
pub fn available_memory() -> Option<usize> {
    ask_system("hw.memsize")?.parse().ok()
}

/// One of the numbers and names that BSD systems and Linux keep of themselves.
fn ask_system(name: &str) -> Option<String> {
    let asked = Command::new("/usr/sbin/sysctl").args(["-n", name]).output().ok()?;
    let said = String::from_utf8(asked.stdout).ok()?;
    asked.status.success().then(|| said.trim().to_owned())
}

/// A thread of this process, about which others ask.
pub struct Thread;

impl Thread {
    /// The one that calls this.
    pub fn current() -> Thread {
        Thread
    }

    /// Whether it waits for something else than a processor: where the system does not say, this is taken to be so.
    pub fn is_waiting(&self) -> bool {
        true
    }
}
