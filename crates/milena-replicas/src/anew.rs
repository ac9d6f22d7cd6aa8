//! A replica that copies its whole log anew, from its first record until it is in sync: leaders send to it at a limited rate.
//! A file beside the log says so, for the broker may restart meanwhile, and another may lead.

use std::{fs, sync::atomic::Ordering};

use milena_crds::partition::PartitionState;
use milena_storage::Log;
use tracing::debug;

use super::Partition;

const NOTE: &str = "copied-anew";

impl Partition {
    /// Whether this replica began empty, and has not been in sync since.
    pub fn copies_anew(&self) -> bool {
        if self.state().isr.contains(&self.me) {
            return false;
        }
        let is_noted = |log: &mut Log| {
            let is_noted = log.dir().join(NOTE).exists();
            self.is_copy_noted.store(is_noted, Ordering::Relaxed);
            is_noted
        };
        self.with_log(is_noted).unwrap_or(false)
    }

    /// An empty log gets its first records.
    pub(super) fn note_copy_begun(&self, log: &Log) {
        if self.state().isr.contains(&self.me) {
            return;
        }
        match fs::File::create(log.dir().join(NOTE)) {
            Ok(_) => self.is_copy_noted.store(true, Ordering::Relaxed),
            Err(error) => debug!(partition = %self.name(), %error, "another leader will not limit this copy"),
        }
    }

    /// The copy is done where `state` has this replica in sync.
    pub(super) fn note_copy_done(&self, log: &Log, state: &PartitionState) {
        if state.isr.contains(&self.me) && self.is_copy_noted.swap(false, Ordering::Relaxed) {
            // One that stays slows the next restart down, and goes then.
            let _ = fs::remove_file(log.dir().join(NOTE));
        }
    }
}
