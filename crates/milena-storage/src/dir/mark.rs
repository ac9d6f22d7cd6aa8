//! `log-mark`: a number that rises while records are written, and where the file lay when it was written. The broker's Lease
//! names the number once the disk has it, so a directory with a lower one was put back from a snapshot (rule 3).

use std::{
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;

use super::{Disk, LogDir, LogDirs};
use crate::{error::StorageError, fs};

const FILE_NAME: &str = "log-mark";
/// Bytes of the file: it never grows, so that a full disk takes it, too.
const WIDTH: usize = 160;

/// What has become of a directory since its broker was last registered, as far as the directory tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Whereabouts {
    /// The same files, on a file system that was mounted all the time: nothing was put back.
    Stayed,
    /// It may be the same volume, or a snapshot of its blocks.
    Unknown,
    /// Other files, or another subvolume: a copy, of whatever time.
    Copied,
}

/// What a start finds of the broker's last life, in all its directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastLife {
    /// Its broker epoch; 0 where there was none.
    pub epoch: i32,
    /// The lowest mark.
    pub mark: u64,
    /// Whether it stopped in order.
    pub clean: bool,
    /// Of the directory that promises least.
    pub whereabouts: Whereabouts,
}

/// The file of one directory.
#[derive(Debug)]
pub(super) struct Mark {
    /// As the start found it.
    found: (u64, Whereabouts),
    /// What the disk has.
    number: AtomicU64,
    /// The broker has registered: before that the file is evidence, and stays as it is.
    is_kept: AtomicBool,
    /// Boot and mounting; empty where one is not known.
    mounting: String,
    writing: Mutex<()>,
}

impl Mark {
    pub(super) fn read(dir: &Path, disk: &Disk, boot_id: &str) -> Result<Mark, StorageError> {
        let (path, mount_id) = (dir.join(FILE_NAME), disk.mount_id());
        let is_known = !boot_id.is_empty() && !mount_id.is_empty();
        let mounting = if is_known { format!("{boot_id}/{mount_id}") } else { String::new() };
        let bytes = fs::read_small(&path)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let mut words = text.split_whitespace();
        let number = words.next().and_then(|number| number.parse().ok()).unwrap_or(0);
        let whereabouts = match (words.next(), std::fs::metadata(&path)) {
            (Some(said), Ok(file)) => {
                // An inode is used again soon; a copy that keeps the time of modification has a later one of change.
                let is_touched = (file.mtime(), file.mtime_nsec()) != (file.ctime(), file.ctime_nsec());
                if is_touched || said != identity(file.ino(), disk) {
                    Whereabouts::Copied
                } else if words.next() == Some(&mounting) {
                    Whereabouts::Stayed
                } else {
                    Whereabouts::Unknown
                }
            }
            _ => Whereabouts::Unknown,
        };
        Ok(Mark {
            found: (number, whereabouts),
            number: AtomicU64::new(number),
            is_kept: AtomicBool::new(false),
            mounting,
            writing: Mutex::new(()),
        })
    }
}

fn identity(inode: u64, disk: &Disk) -> String {
    format!("{inode}/{}", disk.subvolume_id())
}

impl LogDir {
    /// The mark that the disk has.
    pub fn mark(&self) -> u64 {
        self.mark.number.load(Ordering::Acquire)
    }

    /// The broker registers: the mark follows what is written from now on.
    pub(super) fn keep_mark(&self) -> Result<(), StorageError> {
        if self.mark.is_kept.swap(true, Ordering::AcqRel) { Ok(()) } else { self.write_mark(0) }
    }

    /// Writes the mark durably, raised to `at_least`.
    pub(super) fn write_mark(&self, at_least: u64) -> Result<(), StorageError> {
        let _writing = self.mark.writing.lock();
        let (path, number) = (self.path.join(FILE_NAME), self.mark().max(at_least));
        let is_new = !path.exists();
        let file = fs::open_or_create(&path).map_err(fs::failed("open", &path))?;
        let inode = file.metadata().map_err(fs::failed("open", &path))?.ino();
        let text = format!("{number} {} {}", identity(inode, &self.disk), self.mark.mounting);
        fs::write_at(&file, 0, format!("{text:WIDTH$}").as_bytes(), b"\n")
            .map_err(fs::failed("write", &path))?;
        fs::sync_data(&file).map_err(fs::failed("sync", &path))?;
        if is_new {
            fs::sync_dir(&self.path)?;
        }
        self.mark.number.store(number, Ordering::Release);
        Ok(())
    }
}

impl LogDirs {
    /// What this start found of the last life. Directories that are new say nothing.
    pub fn last_life(&self) -> LastLife {
        let used = || self.opened().iter().filter(|dir| dir.last_epoch > 0);
        LastLife {
            epoch: used().map(|dir| dir.last_epoch).max().unwrap_or(0),
            mark: used().map(|dir| dir.mark.found.0).min().unwrap_or(0),
            clean: used().all(|dir| dir.mode == crate::OpenMode::Clean),
            whereabouts: used().map(|dir| dir.mark.found.1).max().unwrap_or(Whereabouts::Unknown),
        }
    }

    /// Whether records were written since the mark was raised.
    pub fn is_beyond_mark(&self) -> bool {
        self.marked().any(|dir| dir.disk.has_written())
    }

    /// Raises the mark of all directories, where the broker has registered. Waits for the disks.
    pub fn raise_mark(&self) {
        let next = self.marked().map(|dir| dir.mark()).max().unwrap_or(0).saturating_add(1);
        for dir in self.marked() {
            dir.disk.forget_written();
            if let Err(error) = dir.write_mark(next) {
                tracing::debug!(%error, "the mark stays as it is");
                dir.fail(&error);
            }
        }
    }

    fn marked(&self) -> impl Iterator<Item = &std::sync::Arc<LogDir>> {
        self.in_service().filter(|dir| dir.mark.is_kept.load(Ordering::Acquire))
    }
}
