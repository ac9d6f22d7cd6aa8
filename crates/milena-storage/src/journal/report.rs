//! Remembers that a replay has found a faulty journal. Replay empties the journal, so a later startup could not tell.

use std::path::Path;

use crate::{
    error::StorageError,
    fs::{self, Durability},
};

/// Name of the file in the data directory. It holds the format number, the fault and the time.
const FILE_NAME: &str = "sync-journal-fault";
const FORMAT: &str = "1";

/// A reason why replay may not have restored all records of the sync journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JournalFault {
    /// A file belongs to another data directory or log generation.
    Foreign,
    /// A file is corrupt, or its entries do not continue their segment.
    Damaged,
}

impl JournalFault {
    fn name(self) -> &'static str {
        match self {
            JournalFault::Foreign => "foreign",
            JournalFault::Damaged => "damaged",
        }
    }
}

/// A fault that a startup has found in the sync journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalReport {
    /// The kind of fault.
    pub fault: JournalFault,
    /// Time of that startup, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

impl JournalReport {
    /// Returns the report in the data directory `dir`, or `None` if the file is missing or malformed.
    pub(super) fn load(dir: &Path) -> Result<Option<JournalReport>, StorageError> {
        Ok(fs::read_small(&dir.join(FILE_NAME))?.and_then(|bytes| JournalReport::parse(&bytes)))
    }

    fn parse(bytes: &[u8]) -> Option<JournalReport> {
        let (fault, time_ms) =
            str::from_utf8(bytes).ok()?.strip_prefix(FORMAT)?.strip_prefix(' ')?.split_once(' ')?;
        let fault =
            [JournalFault::Foreign, JournalFault::Damaged].into_iter().find(|it| it.name() == fault)?;
        Some(JournalReport { fault, time_ms: time_ms.trim_end().parse().ok()? })
    }

    /// Durably replaces the report in `dir`, unless the disk is full.
    pub(super) fn store(self, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(FILE_NAME);
        let text = format!("{FORMAT} {} {}\n", self.fault.name(), self.time_ms);
        match crate::with_ballast(&path, || fs::write_atomic(&path, text.as_bytes(), Durability::Machine)) {
            Err(StorageError::DiskFull { .. }) => Ok(()),
            stored => stored,
        }
    }
}
