//! Keeps the metadata cache in up to two log directories, so that it survives the loss of one disk.
//!
//! Each write has a sequence number, which identifies the newest copy. A write succeeds if at least one copy
//! has it. A copy that missed a write is rewritten with the next one.

use std::{path::PathBuf, sync::Arc};

use milena_crds::partition::Generation;
use milena_storage::{LogDir, LogDirs};
use tracing::{info, warn};

use super::{
    super::outage::Outage,
    file::{Content, File, FileError, Record},
};

/// Name of the metadata cache file in a log directory.
const NAME: &str = "last-known-state";
/// Number of log directories that hold a copy of the metadata cache.
const COPIES: usize = 2;

/// A possible location of a metadata cache file.
#[derive(Debug)]
pub struct CacheLocation {
    file: PathBuf,
    /// The log directory that contains the file. `None` only in tests and fuzzing.
    dir: Option<Arc<LogDir>>,
}

impl CacheLocation {
    /// Returns a location for a metadata cache file that is not in a log directory.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn file(file: PathBuf) -> CacheLocation {
        CacheLocation { file, dir: None }
    }

    /// Returns the location of the metadata cache file in each online log directory.
    pub(crate) fn in_all(dirs: &LogDirs) -> Vec<CacheLocation> {
        let home = |dir: &Arc<LogDir>| CacheLocation { file: dir.path().join(NAME), dir: Some(dir.clone()) };
        dirs.in_service().map(home).collect()
    }

    fn is_in_service(&self) -> bool {
        self.dir.as_ref().is_none_or(|dir| dir.failure().is_none())
    }

    /// Takes the cache file's log directory offline if the error is a disk failure.
    fn failed(&self, error: FileError) {
        if let (Some(dir), FileError::Io { action, path, source }) = (&self.dir, error) {
            dir.file_failed(action, &path, source);
        }
    }
}

struct Copy {
    home: CacheLocation,
    file: File,
    /// Whether this cache file may be out of date, because a write to it failed or was skipped, or because it
    /// has not been rewritten since the broker started.
    stale: bool,
    outage: Outage,
}

/// The metadata cache files, each in a different log directory.
pub(crate) struct Copies {
    /// The cache files, in order of preference.
    copies: Vec<Copy>,
    /// Sequence number of the last write.
    number: u64,
}

impl Copies {
    /// Reads the metadata cache file of each log directory and returns their contents, newest first. If one
    /// file is unreadable but another is readable, the unreadable file's log directory is taken offline.
    ///
    /// # Errors
    /// No file is readable, or a file has an unknown format.
    pub(crate) fn open(
        homes: Vec<CacheLocation>,
        generation: Generation,
    ) -> Result<(Copies, Vec<Content>), FileError> {
        let (mut copies, mut contents, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for home in homes {
            match File::open(home.file.clone(), generation) {
                Ok((file, content)) => {
                    copies.push(Copy { home, file, stale: true, outage: Outage::default() });
                    contents.push(content);
                }
                Err(error @ FileError::Version { .. }) => return Err(error),
                Err(error) => refused.push((home, error)),
            }
        }
        if copies.is_empty()
            && let Some((_, error)) = refused.pop()
        {
            return Err(error);
        }
        refused.into_iter().for_each(|(home, error)| home.failed(error));
        // Sort the cache files' contents newest first. The sort is stable, so among equally new files, the
        // one listed first in `homes` is preferred.
        contents.sort_by_key(|content| std::cmp::Reverse((content.number, content.generation.is_some())));
        let number = contents.first().map_or(0, |newest| newest.number);
        Ok((Copies { copies, number }, contents))
    }

    /// Appends `records` to each copy of the metadata cache. A copy that is stale or too large is rewritten
    /// from `all` instead. If one copy fails and another succeeds, the failed copy's log directory is taken
    /// offline.
    ///
    /// # Errors
    /// No copy could be written.
    pub(crate) fn write<I: Iterator<Item = Record>>(
        &mut self,
        records: &[Record],
        durable: bool,
        all: impl Fn() -> I,
    ) -> Result<(), FileError> {
        self.number = self.number.saturating_add(1);
        let number = Record::Written { number: self.number };
        let (mut kept, mut failures) = (0, Vec::new());
        for copy in &mut self.copies {
            if kept == COPIES || !copy.home.is_in_service() {
                copy.stale = true;
                continue;
            }
            let written = if copy.stale || copy.file.needs_compaction() {
                milena_storage::with_ballast(&copy.home.file, || {
                    copy.file.replace(all().chain([number.clone()]))
                })
            } else {
                copy.file.append(&[records, std::slice::from_ref(&number)].concat(), durable)
            };
            copy.stale = written.is_err();
            match written {
                Ok(()) => {
                    kept += 1;
                    if let Some(outage) = copy.outage.ends() {
                        info!(file = %copy.home.file.display(), ?outage, "this copy of the metadata cache is up to date again");
                    }
                }
                Err(error) => failures.push((copy, error)),
            }
        }
        if kept == 0 {
            let gone = || FileError::NoDirectory;
            return Err(failures.pop().map_or_else(gone, |(_, error)| error));
        }
        for (copy, error) in failures {
            if copy.outage.begins() {
                warn!(%error, "failed to write one copy of the metadata cache; another copy is up to date");
            }
            copy.home.failed(error);
        }
        Ok(())
    }

    /// Makes further writes to one cache file fail as on a full disk.
    #[cfg(test)]
    pub(super) fn let_writes_fail(&mut self, copy: usize) {
        self.copies[copy].file.let_writes_fail("/dev/full");
    }

    /// Makes further writes to one cache file fail with an I/O error.
    #[cfg(test)]
    pub(super) fn let_writes_be_refused(&mut self, copy: usize) {
        self.copies[copy].file.let_writes_fail("/proc/self/mem");
    }
}
