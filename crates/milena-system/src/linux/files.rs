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

/// Room for some twenty names at a time.
const NAMES: usize = 2048;

/// What is in a directory that is being listed.
pub struct DirEntry<'a> {
    dir: &'a OwnedFd,
    found: RawDirEntry<'a>,
}

impl DirEntry<'_> {
    /// Its name there; empty where that is no text.
    pub fn name(&self) -> &str {
        self.found.file_name().to_str().unwrap_or_default()
    }

    /// Its length in bytes.
    ///
    /// # Errors
    /// What the file system says.
    pub fn size(&self) -> io::Result<u64> {
        Ok(u64::try_from(self.stat()?.st_size).unwrap_or(0))
    }

    /// Whether it is a directory; a link to one is none.
    ///
    /// # Errors
    /// What the file system says.
    pub fn is_dir(&self) -> io::Result<bool> {
        Ok(match self.found.file_type() {
            // Not every file system says it in the listing.
            FileType::Unknown => FileType::from_raw_mode(self.stat()?.st_mode) == FileType::Directory,
            known => known == FileType::Directory,
        })
    }

    fn stat(&self) -> io::Result<Stat> {
        Ok(statat(self.dir, self.found.file_name(), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Shows each entry of a directory, without memory for each: a broker that starts lists thousands of directories. `.` and
/// `..` may be among the entries.
///
/// # Errors
/// The first one ends it.
pub fn list_dir(path: &Path, mut each: impl FnMut(&DirEntry<'_>) -> io::Result<()>) -> io::Result<()> {
    let dir = open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut buffer = [const { MaybeUninit::uninit() }; NAMES];
    let mut entries = RawDir::new(&dir, &mut buffer);
    while let Some(found) = entries.next() {
        each(&DirEntry { dir: &dir, found: found? })?;
    }
    Ok(())
}

/// Takes disk space for a part of a file, whose length stays.
///
/// # Errors
/// There is none, or the file system does not do this.
pub fn allocate(file: &File, position: u64, len: u64) -> Result<(), Errno> {
    fallocate(file, FallocateFlags::KEEP_SIZE, position, len)
}

/// Whether that byte can be read without waiting for the disk. Where the system cannot tell, it says yes.
pub fn is_in_memory(file: &File, position: u64) -> bool {
    let mut byte = [0; 1];
    let found = preadv2(file, &mut [IoSliceMut::new(&mut byte)], position, ReadWriteFlags::NOWAIT);
    !matches!(found, Err(Errno::AGAIN))
}

/// Has the system read a part of a file into memory, and does not wait for it.
pub fn read_ahead(file: &File, position: u64, len: usize) {
    let len = u64::try_from(len).ok().and_then(NonZeroU64::new);
    // Without it the next read waits longer.
    let _ = fadvise(file, position, len, Advice::WillNeed);
}

/// Has the next reads see what is on the disk, and not what memory has of it.
///
/// # Errors
/// What the file system says.
pub fn drop_cache(file: &File) -> Result<(), Errno> {
    fadvise(file, 0, None, Advice::DontNeed)
}

/// Starts to write the dirty pages of a part of a file to the disk, and does not wait for them.
///
/// # Errors
/// What the file system says.
pub fn start_write_back(file: &File, position: u64, len: u64) -> io::Result<()> {
    sync_file_range(file, position, len, SYNC_FILE_RANGE_WRITE)
}

/// Waits until the pages of a part of a file whose write-back was started are with the disk. That makes nothing durable:
/// neither the file's length nor the disk's own memory is synced.
///
/// # Errors
/// What the file system says.
pub fn wait_for_write_back(file: &File, position: u64, len: u64) -> io::Result<()> {
    sync_file_range(file, position, len, SYNC_FILE_RANGE_WAIT_BEFORE)
}

// No safe crate has this call.
#[allow(unsafe_code)]
fn sync_file_range(file: &File, position: u64, len: u64, flags: c_uint) -> io::Result<()> {
    let invalid = |_| io::Error::from(io::ErrorKind::InvalidInput);
    let (position, len) =
        (off64_t::try_from(position).map_err(invalid)?, off64_t::try_from(len).map_err(invalid)?);
    loop {
        // SAFETY: the descriptor is open as long as `file` is borrowed, and no memory is handed over.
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

/// The id of the machine's boot; empty where the system does not say.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// By what one mounting of the file system of an open directory is told from the next, on one boot: the inode, never used
/// again, of what sysfs says of it, or else of its disk. Empty for a file system without a disk of its own: each container sees
/// the same overlay under another number.
pub fn mount_id(dir: &File) -> String {
    let number = dir.metadata().map_or(0, |metadata| metadata.dev());
    let path = format!("/sys/dev/block/{}:{}", major(number), minor(number));
    let Ok(disk) = fs::canonicalize(path) else { return String::new() };
    let kinds = fs::read_dir("/sys/fs").into_iter().flatten().flatten();
    let mut mounted = kinds.filter_map(|kind| fs::metadata(kind.path().join(disk.file_name()?)).ok());
    let found = mounted.next().or_else(|| fs::metadata(&disk).ok());
    found.map_or(String::new(), |metadata| metadata.ino().to_string())
}

/// Where an open file lies; none where the system does not say, or it is there no more.
pub fn path_of(file: &File) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()
}
