//! Keeps the results of a replica's recoveries across restarts, for `milena health` and for the coordinators of the
//! transactions that they aborted (safety rules 20 and 27).

use std::{io, path::Path};

use milena_control::private_file;
use milena_coordinators::transactions::Producer;
use milena_storage::{Log, StateFile};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{Partition, Recovery};

/// Name of the file in the log's directory.
const FILE: &str = "recoveries";
/// Format number of that file.
const FORMAT: u32 = 1;
/// Maximum size of that file, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Maximum number of reports per replica.
const MAX_REPORTS: usize = 8;

/// A completed recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecoveryReport {
    /// The history that the election kept.
    pub recovery: Recovery,
    /// The transactions that were open at the restore point.
    pub aborted: Vec<AbortedByRecovery>,
}

/// A transaction that a leader aborted, because the restore point lacks its records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AbortedByRecovery {
    /// The producer ID.
    pub producer_id: i64,
    /// The producer epoch of the records.
    pub producer_epoch: i16,
    /// Offset of the first record.
    pub first_offset: i64,
    /// Whether the coordinators know of the abort. They are notified again after a restart, which is harmless, because the
    /// partition rejects that producer epoch's records.
    #[serde(skip)]
    pub(super) is_confirmed: bool,
}

impl AbortedByRecovery {
    fn producer(&self) -> Producer {
        Producer { id: self.producer_id, epoch: self.producer_epoch }
    }
}

/// Returns the saved reports of a log that was just opened.
pub(super) fn load(log: &Log) -> Vec<RecoveryReport> {
    let path = log.dir().join(FILE);
    read(&path).unwrap_or_else(|error| {
        warn!(path = %path.display(), %error, "cannot read the results of earlier elections; health omits them");
        Vec::new()
    })
}

fn read(path: &Path) -> io::Result<Vec<RecoveryReport>> {
    let Some(bytes) = private_file::read(path, MAX_FILE_BYTES)? else { return Ok(Vec::new()) };
    let (FORMAT, reports): (u32, Vec<RecoveryReport>) = serde_json::from_slice(&bytes)? else {
        return Err(io::Error::other("a newer release wrote the file"));
    };
    Ok(reports)
}

impl Partition {
    /// Returns this replica's latest recoveries that may have lost records, oldest first.
    pub fn recovery_reports(&self) -> Vec<RecoveryReport> {
        self.recovery.reports.lock().clone()
    }

    /// Returns the producers whose coordinators have yet to learn that a recovery aborted their transactions.
    pub fn unconfirmed_aborts(&self) -> Vec<Producer> {
        let reports = self.recovery.reports.lock();
        let aborted = reports.iter().flat_map(|report| &report.aborted);
        aborted.filter(|one| !one.is_confirmed).map(AbortedByRecovery::producer).collect()
    }

    /// Notes that the coordinators know that a recovery aborted the producer's transaction.
    pub fn confirm_abort(&self, producer: Producer) {
        for one in self.recovery.reports.lock().iter_mut().flat_map(|report| &mut report.aborted) {
            one.is_confirmed |= one.producer() == producer;
        }
    }

    /// Adds and saves a report.
    pub(super) fn report_recovery(&self, log: &Log, recovery: Recovery, aborted: Vec<AbortedByRecovery>) {
        // A new partition whose first state this replica has missed looks like one that lost its unsynced records.
        if !recovery.is_unclean && !recovery.skipped_bucket && recovery.kept.offset == 0 {
            return;
        }
        let mut reports = self.recovery.reports.lock();
        if reports.len() >= MAX_REPORTS {
            reports.remove(0);
        }
        reports.push(RecoveryReport { recovery, aborted });
        drop(reports);
        self.save_recovery_reports(log);
    }

    /// Writes the file. It is not synced, because thousands of partitions can be elected at once.
    pub(super) fn save_recovery_reports(&self, log: &Log) {
        let reports = self.recovery_reports();
        if reports.is_empty() {
            return;
        }
        let content = serde_json::to_vec(&(FORMAT, reports)).map_err(io::Error::from);
        let path = log.dir().join(FILE);
        if let Err(error) = content.and_then(|content| StateFile::at(&path).unsynced().write(&content)) {
            warn!(partition = %self.name(), %error, "cannot save the result of the election; health omits it after a restart");
        }
    }
}
