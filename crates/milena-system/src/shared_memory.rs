//! Writes to a file in shared memory without system calls.

// Memory mappings have no safe interface.
#![allow(unsafe_code)]

use std::{
    fs::File,
    os::fd::AsRawFd as _,
    ptr,
    sync::atomic::{AtomicU64, Ordering},
};

/// The magic number of Linux's tmpfs, as reported by `statfs`.
pub(crate) const TMPFS: u32 = 0x0102_1994;

/// A shared mapping of a file on tmpfs. A store changes the file at once, so it survives a crash of the process.
#[derive(Debug)]
pub struct SharedMemory {
    start: *mut AtomicU64,
    len: usize,
}

// SAFETY: a mapping belongs to no thread.
unsafe impl Send for SharedMemory {}
// SAFETY: the mapping is accessed only with atomic stores.
unsafe impl Sync for SharedMemory {}

impl SharedMemory {
    /// Maps the first `len` bytes of a file that is open for reading and writing. The file may grow later.
    ///
    /// Returns `None` if that fails or the file is not on tmpfs. On other file systems, a store can block or fail.
    pub fn map(file: &File, len: usize) -> Option<SharedMemory> {
        if i128::from(rustix::fs::fstatfs(file).ok()?.f_type) != i128::from(TMPFS) {
            return None;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: this creates a new mapping at an address that the kernel chooses.
        let start =
            unsafe { libc::mmap(ptr::null_mut(), len, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if ptr::eq(start, libc::MAP_FAILED) { None } else { Some(SharedMemory { start: start.cast(), len }) }
    }

    /// Overwrites 8 bytes atomically. Returns false if `position` is not aligned or not mapped.
    ///
    /// The bytes must already have been written through the file, which allocates their page. Otherwise the
    /// kernel may end the process with `SIGBUS`.
    pub fn store(&self, position: u64, bytes: [u8; 8]) -> bool {
        let index = usize::try_from(position / 8).unwrap_or(usize::MAX);
        let is_valid = position.is_multiple_of(8) && index < self.len / 8;
        if is_valid {
            // SAFETY: the word is inside the mapping, which is page-aligned and lives as long as `self`.
            let word = unsafe { &*self.start.add(index) };
            word.store(u64::from_ne_bytes(bytes), Ordering::Release);
        }
        is_valid
    }
}

impl Drop for SharedMemory {
    fn drop(&mut self) {
        // SAFETY: `map` created this mapping, and no reference into it outlives `store`.
        unsafe { libc::munmap(self.start.cast(), self.len) };
    }
}
