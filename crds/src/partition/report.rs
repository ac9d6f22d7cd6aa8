//! A replica's report of where its log ends. If every ISR and ELR member may have lost records, the operator
//! uses these reports to elect the replica with the longest log (rule 8).

use super::Generation;

/// The extent of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// Generation of the replica's data directory.
    pub generation: Generation,
    /// Leader epoch of the log's last record, or -1 for an empty log.
    pub last_epoch: i32,
    /// Log start offset. All lower offsets were committed.
    pub log_start: i64,
    /// Log end offset.
    pub log_end: i64,
    /// From now on, the replica rejects every leader epoch up to and including this one.
    pub refuses: i32,
}

impl Report {
    /// Returns the key by which logs are compared: the last epoch, then the log end offset.
    #[must_use]
    pub fn end(&self) -> (i32, i64) {
        (self.last_epoch, self.log_end)
    }
}
