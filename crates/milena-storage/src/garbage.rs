//! Files that no log needs any more, and how they go: a bit at a time. To free a large file at once can keep the disk
//! busy for a good part of a second, most of all where the file system has it discard what is free, and every append that
//! needs the disk meanwhile waits.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Weak,
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{
    error::StorageError,
    fs::{self, Access, failed},
    segment::{Segment, file_name},
};

/// The files that make a segment.
const SUFFIXES: [&str; 4] = ["log", "index", "timeindex", TXNINDEX];
const TXNINDEX: &str = "txnindex";
/// So much of a file is freed at a time. After each step the disk is left to others for as long as it took.
const STEP: u64 = 4 << 20;
/// The longest of these pauses.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Files and directories that are out of their log's way. [`Garbage::remove`] can be slow and needs no lock.
#[derive(Debug, Default)]
#[must_use = "the files stay until they are removed or the log is opened again"]
pub struct Garbage {
    paths: Vec<PathBuf>,
    segments: usize,
    /// Open files, which may still be read.
    open: Vec<Weak<File>>,
}

impl Garbage {
    /// A directory with all in it.
    pub fn directory(path: PathBuf) -> Garbage {
        Garbage { paths: vec![path], ..Garbage::default() }
    }

    /// Both.
    pub fn and(mut self, other: Garbage) -> Garbage {
        self.paths.extend(other.paths);
        self.open.extend(other.open);
        self.segments = self.segments.saturating_add(other.segments);
        self
    }

    /// Adds what a start had cut from a log.
    pub(crate) fn add_cut(&mut self, path: PathBuf) {
        self.paths.push(path);
        self.segments = self.segments.saturating_add(1);
    }

    /// Number of segments deleted, and of files with what starts had cut.
    pub fn segments(&self) -> usize {
        self.segments
    }

    /// Takes a segment's files out of the log. The log goes first: an index without one is removed at the next start.
    /// `replaced`: the transaction index stays, for the segment that takes its place.
    pub(crate) fn take(&mut self, dir: &Path, base_offset: i64, replaced: bool) -> Result<(), StorageError> {
        for suffix in SUFFIXES.into_iter().filter(|suffix| !replaced || *suffix != TXNINDEX) {
            self.take_file(&dir.join(file_name(base_offset, suffix)))?;
        }
        self.segments = self.segments.saturating_add(1);
        Ok(())
    }

    /// Takes one file out of the log: it gets the name of what the next start removes.
    pub(crate) fn take_file(&mut self, path: &Path) -> Result<(), StorageError> {
        let mut deleted = path.as_os_str().to_owned();
        deleted.push(".deleted");
        fs::rename(path, Path::new(&deleted))?;
        self.paths.push(deleted.into());
        Ok(())
    }

    /// Takes a segment out of use, and leaves the files whole while it is read.
    pub(crate) fn spare_readers(&mut self, segment: &Segment) {
        self.open.extend(segment.retire());
    }

    /// Removes the files. What is still read loses its name alone, and goes with the last reader.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove(self) -> Result<(), StorageError> {
        let is_read = self.open.iter().any(|file| file.strong_count() > 0);
        for path in &self.paths {
            if path.is_dir() {
                for file in fs::read_dir(path)?.flatten().filter(|_| !is_read) {
                    shrink(&file.path())?;
                }
                fs::remove_dir_all(path)?;
            } else {
                if !is_read {
                    shrink(path)?;
                }
                fs::remove(path)?;
            }
        }
        Ok(())
    }
}

/// Removes all files of a segment. The log goes first: an index without a log is removed at the next start.
pub(crate) fn remove_segment(dir: &Path, base_offset: i64) -> Result<(), StorageError> {
    SUFFIXES.iter().try_for_each(|suffix| fs::remove(&dir.join(file_name(base_offset, suffix))))
}

/// Frees a file from its end, until little is left.
fn shrink(path: &Path) -> Result<(), StorageError> {
    let mut len = fs::size(path);
    if len <= STEP {
        return Ok(());
    }
    let file = fs::open(path, Access::Write).map_err(failed("open", path))?;
    while len > STEP {
        len = len.saturating_sub(STEP);
        let began = Instant::now();
        fs::set_len(&file, len).map_err(failed("truncate", path))?;
        sleep(began.elapsed().min(LONGEST_PAUSE));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    fn segment(dir: &Path) -> Segment {
        let segment = Segment::create(&dir.into(), 0).unwrap();
        segment.file().unwrap().write_all_at(b"end", 3 * STEP).unwrap();
        segment
    }

    fn garbage(dir: &Path, segment: &Segment) -> Garbage {
        let mut garbage = Garbage::default();
        garbage.take(dir, 0, false).unwrap();
        garbage.spare_readers(segment);
        garbage
    }

    #[test]
    fn what_is_read_stays_whole() {
        let dir = tempfile::tempdir().unwrap();
        let segment = segment(dir.path());
        let reader = segment.file().unwrap();
        // Idle files are closed, which does not end readers.
        segment.close_file();
        garbage(dir.path(), &segment).remove().unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        assert_eq!(reader.metadata().unwrap().len(), 3 * STEP + 3);
    }

    #[test]
    fn what_nobody_reads_is_freed_in_steps() {
        let dir = tempfile::tempdir().unwrap();
        let segment = segment(dir.path());
        // Not one of the broker's: it shows what has become of the file.
        let witness = File::open(dir.path().join(file_name(0, "log"))).unwrap();
        garbage(dir.path(), &segment).remove().unwrap();
        assert!(witness.metadata().unwrap().len() <= STEP);
    }

    #[test]
    fn a_directory_goes_with_all_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("topic-0.delete");
        std::fs::create_dir(&log).unwrap();
        drop(segment(&log));
        let witness = File::open(log.join(file_name(0, "log"))).unwrap();
        Garbage::directory(log.clone()).remove().unwrap();
        assert!(!log.exists() && witness.metadata().unwrap().len() <= STEP);
        Garbage::directory(log).remove().unwrap();
    }
}
