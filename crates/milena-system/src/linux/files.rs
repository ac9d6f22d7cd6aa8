//! Files and the page cache.

use std::{
    fs::{self, File},
    io::{self, IoSliceMut},
    mem::MaybeUninit,
    num::NonZeroU64,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
};

use libc::{SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE, c_uint, off64_t};
use rustix::{
    fs::{
        Advice, AtFlags, FallocateFlags, FileType, Mode, OFlags, RawDir, RawDirEntry, Stat, fadvise,
        fallocate, major, minor, open, statat,
    },
    io::{Errno, ReadWriteFlags, preadv2},
};

/// Size of the buffer for directory entries, in bytes. It holds about 20 names.
const DIR_BUFFER_BYTES: usize = 2048;

/// An entry of the directory that is being listed.
pub struct DirEntry<'a> {
    dir: &'a OwnedFd,
    found: RawDirEntry<'a>,
}

impl DirEntry<'_> {
    /// Returns the file name, or an empty string if it is not UTF-8.
    pub fn name(&self) -> &str {
        self.found.file_name().to_str().unwrap_or_default()
    }

    /// Returns the file size in bytes.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn size(&self) -> io::Result<u64> {
        Ok(u64::try_from(self.stat()?.st_size).unwrap_or(0))
    }

    /// Returns whether the entry is a directory. Does not follow symbolic links.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn is_dir(&self) -> io::Result<bool> {
        Ok(match self.found.file_type() {
            // Some file systems do not report the type in the listing.
            FileType::Unknown => FileType::from_raw_mode(self.stat()?.st_mode) == FileType::Directory,
            known => known == FileType::Directory,
        })
    }

    fn stat(&self) -> io::Result<Stat> {
        Ok(statat(self.dir, self.found.file_name(), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Calls `each` for every entry of a directory, possibly including `.` and `..`. Does not allocate per entry,
/// because a broker lists thousands of directories at startup.
///
/// # Errors
/// Stops at the first error and returns it.
pub fn list_dir(path: &Path, mut each: impl FnMut(&DirEntry<'_>) -> io::Result<()>) -> io::Result<()> {
    let dir = open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut buffer = [const { MaybeUninit::uninit() }; DIR_BUFFER_BYTES];
    let mut entries = RawDir::new(&dir, &mut buffer);
    while let Some(found) = entries.next() {
        each(&DirEntry { dir: &dir, found: found? })?;
    }
    Ok(())
}

/// Preallocates disk space for a range of a file, without changing the file's size.
///
/// # Errors
/// Fails if the disk is full or the file system does not support preallocation.
pub fn allocate(file: &File, position: u64, len: u64) -> Result<(), Errno> {
    fallocate(file, FallocateFlags::KEEP_SIZE, position, len)
}

/// Returns whether the byte at `position` is in the page cache. Returns `true` if the kernel cannot tell.
pub fn is_in_memory(file: &File, position: u64) -> bool {
    let mut byte = [0; 1];
    let found = preadv2(file, &mut [IoSliceMut::new(&mut byte)], position, ReadWriteFlags::NOWAIT);
    !matches!(found, Err(Errno::AGAIN))
}

/// Asks the kernel to read a range of a file into the page cache, without waiting for it. Linux shortens the
/// range to the larger of the device's `read_ahead_kb` and its request size.
pub fn read_ahead(file: &File, position: u64, len: usize) {
    let len = u64::try_from(len).ok().and_then(NonZeroU64::new);
    // A failure only makes the next read slower.
    let _ = fadvise(file, position, len, Advice::WillNeed);
}

/// Asks the kernel to remove a range of a file from the page cache. Dirty pages and pages in use stay.
pub fn evict(file: &File, position: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        // After a failure, the kernel reclaims the pages itself.
        let _ = fadvise(file, position, Some(len), Advice::DontNeed);
    }
}

/// Makes I/O on an open file bypass the page cache, so that it must be aligned to blocks. Returns `false` if the
/// file system does not support that.
pub fn bypass_cache(file: &File) -> bool {
    rustix::fs::fcntl_setfl(file, OFlags::DIRECT).is_ok()
}

/// Stops reads of an open file from updating its access time, for which they may wait for the file system's
/// journal. Does nothing if another user owns the file.
pub fn skip_access_time(file: &File) {
    let _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
}

/// Evicts a file from the page cache, so that later reads come from the disk.
///
/// # Errors
/// Returns the file system's error.
pub fn drop_cache(file: &File) -> Result<(), Errno> {
    fadvise(file, 0, None, Advice::DontNeed)
}

/// Starts writeback of the dirty pages in a range of a file, without waiting for it.
///
/// # Errors
/// Returns the file system's error.
pub fn start_write_back(file: &File, position: u64, len: u64) -> io::Result<()> {
    sync_file_range(file, position, len, SYNC_FILE_RANGE_WRITE)
}

/// Waits for writeback that is already in progress in a range of a file. This does not make the data durable,
/// because neither the file size nor the disk's write cache is synced.
///
/// # Errors
/// Returns the file system's error.
pub fn wait_for_write_back(file: &File, position: u64, len: u64) -> io::Result<()> {
    sync_file_range(file, position, len, SYNC_FILE_RANGE_WAIT_BEFORE)
}

// `unsafe` is needed because no crate offers a safe wrapper for `sync_file_range`.
#[allow(unsafe_code)]
fn sync_file_range(file: &File, position: u64, len: u64, flags: c_uint) -> io::Result<()> {
    let invalid = |_| io::Error::from(io::ErrorKind::InvalidInput);
    let (position, len) =
        (off64_t::try_from(position).map_err(invalid)?, off64_t::try_from(len).map_err(invalid)?);
    loop {
        // SAFETY: the descriptor stays open while `file` is borrowed, and the call takes no pointers.
        let result = unsafe { libc::sync_file_range(file.as_raw_fd(), position, len, flags) };
        if result == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

/// Returns the kernel's boot ID, or an empty string if it is unavailable.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Returns an ID that changes when the file system of `dir` is mounted again within one boot.
///
/// The ID is the inode number of the file system's sysfs entry, or else of its block device's entry. sysfs
/// never reuses these numbers. Returns an empty string for a file system without a block device, because each
/// container sees the same overlay under a different device number.
pub fn mount_id(dir: &File) -> String {
    let number = dir.metadata().map_or(0, |metadata| metadata.dev());
    let path = format!("/sys/dev/block/{}:{}", major(number), minor(number));
    let Ok(disk) = fs::canonicalize(path) else { return String::new() };
    let kinds = fs::read_dir("/sys/fs").into_iter().flatten().flatten();
    let mut mounted = kinds.filter_map(|kind| fs::metadata(kind.path().join(disk.file_name()?)).ok());
    let found = mounted.next().or_else(|| fs::metadata(&disk).ok());
    found.map_or(String::new(), |metadata| metadata.ino().to_string())
}

/// Returns the path of an open file, or `None` if it cannot be determined.
pub fn path_of(file: &File) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()
}
