//! Detects that the API server has lost writes, from a count of the broker's own writes to its Lease.
//!
//! The resourceVersion cannot show that: after `etcdutl snapshot restore --bump-revision`, the first write by
//! anybody gives the restored Lease a higher version than it ever had.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use milena_control::{cluster::ClusterImage, private_file};
use milena_storage::StateFile;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::block_in_place};
use tracing::debug;

use super::{record::epoch, snapshots::Snapshot};

/// Annotation of a broker's Lease: the number of writes by its holder.
const WRITES: &str = "milena.dev/writes";
const FILE_NAME: &str = "lease-position";
const MAX_FILE_BYTES: u64 = 1024;

/// A write to the Lease. Later writes compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeasePosition {
    epoch: i32,
    writes: u64,
}

impl LeasePosition {
    /// Returns the position of a Lease's last write.
    pub(crate) fn of(lease: &Lease) -> LeasePosition {
        let writes = lease.annotations().get(WRITES).and_then(|text| text.parse().ok());
        LeasePosition { epoch: epoch(lease), writes: writes.unwrap_or(0) }
    }

    /// Returns whether `lease` is from before this write.
    pub(crate) fn is_lost_in(self, lease: &Lease) -> bool {
        LeasePosition::of(lease) < self
    }

    /// Marks `lease` as the write that follows this one.
    pub(crate) fn advance(self, mut lease: Lease) -> Lease {
        lease.annotations_mut().insert(WRITES.to_owned(), self.writes.saturating_add(1).to_string());
        lease
    }
}

/// The content of the `lease-position` file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SavedPosition {
    /// A write that the API server has confirmed.
    pub position: LeasePosition,
    /// A log generation that startup replaced although it ended with a clean shutdown. The states of missing
    /// topics name it until they are restored.
    pub clean_generation: Option<String>,
}

/// The `lease-position` file. Without it, a restore is detected only from generations or a declaration.
#[derive(Clone)]
pub(crate) struct PositionFile(PathBuf);

impl PositionFile {
    /// Returns the file in a data directory.
    pub(crate) fn of(dir: &Path) -> PositionFile {
        PositionFile(dir.join(FILE_NAME))
    }

    /// Reads the file. A missing or damaged file counts as no write.
    pub(crate) fn load(&self) -> SavedPosition {
        let bytes = private_file::read(&self.0, MAX_FILE_BYTES).ok().flatten();
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Replaces the file, unless no write has been confirmed. Blocks on disk I/O.
    fn save(&self, position: LeasePosition, clean_generation: Option<String>) {
        if position != LeasePosition::default()
            && let Ok(bytes) = serde_json::to_vec(&SavedPosition { position, clean_generation })
            && let Err(error) = StateFile::at(&self.0).private().write(&bytes)
        {
            debug!(%error, "cannot save the position of the Lease");
        }
    }

    /// Records whether the log generation that `snapshot` replaces has ended cleanly. Blocks on disk I/O.
    pub(crate) fn record_outdated(&self, snapshot: &Snapshot) {
        self.save(self.load().position, snapshot.clean_generation.map(|generation| generation.to_string()));
    }

    /// Updates only the position. Blocks on disk I/O.
    pub(crate) fn update(&self, position: LeasePosition) {
        self.save(position, self.load().clean_generation);
    }

    /// Saves the first write after each metadata change, so that a backup that lacks the change lacks the write.
    pub(crate) async fn follow(
        self,
        mut images: watch::Receiver<Arc<ClusterImage>>,
        mut positions: watch::Receiver<LeasePosition>,
    ) {
        while images.changed().await.is_ok() {
            positions.mark_unchanged();
            if positions.changed().await.is_ok() {
                let position = *positions.borrow();
                block_in_place(|| self.update(position));
            }
        }
    }
}
