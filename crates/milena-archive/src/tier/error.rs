//! The errors of tiered storage.

use milena_storage::StorageError;

use crate::bucket::BucketError;

/// Why records cannot be copied to the bucket or read from it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TierError {
    /// A bucket request failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A leader of a higher epoch has written the manifest (safety rule 16).
    #[error("the manifest belongs to leader epoch {0}, which is higher than this broker's")]
    Fenced(i32),
    /// The leadership, the log or the manifest changed during the operation, which must be retried.
    #[error("the partition changed during the operation")]
    Changed,
    /// An object that the manifest lists does not exist.
    #[error(
        "object {0} is missing from the bucket; check whether a lifecycle rule or another tool deletes objects"
    )]
    Missing(String),
    /// The partition has, or may have, records in the bucket, but its manifest is not there.
    #[error("manifest {0} is missing; check the bucket's URL and endpoint, and that its volume is mounted")]
    ManifestMissing(String),
    /// The partition's manifest ends before its local log starts, so the records in between are neither in
    /// the bucket nor on disk.
    #[error(
        "manifest {name} ends at offset {end}, but the local log starts at {local_start}; check whether the URL names an \
         outdated copy of the bucket"
    )]
    ManifestOutdated {
        /// URL of the manifest.
        name: String,
        /// The offset after the last record that the manifest lists.
        end: i64,
        /// First offset on disk.
        local_start: i64,
    },
    /// An object is corrupt.
    #[error("object {name} is damaged: {reason}")]
    Damaged {
        /// The object's name.
        name: String,
        /// A description of the damage.
        reason: String,
    },
    /// A failure that was not caused by a bucket request, such as a disk error. The string describes it.
    #[error("{0}")]
    Local(String),
}

impl TierError {
    /// Returns whether an object is missing or damaged.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, TierError::Missing(_) | TierError::Damaged { .. })
    }
}

impl From<StorageError> for TierError {
    fn from(error: StorageError) -> TierError {
        match error {
            StorageError::OffsetOutOfRange { .. }
            | StorageError::Deleted { .. }
            | StorageError::Closed { .. } => TierError::Changed,
            error => TierError::Local(error.to_string()),
        }
    }
}
