//! Why work with a partition's objects has stopped.

use milena_storage::StorageError;

use crate::bucket::BucketError;

/// Why records cannot be copied to the bucket or read from it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TierError {
    /// The bucket refused, or did not answer.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A leader of a higher epoch has written the manifest (rule 16).
    #[error("the manifest belongs to leader epoch {0}, which is higher than this broker's")]
    Fenced(i32),
    /// The leadership, the log or the manifest has changed under the work: it begins anew.
    #[error("the partition has changed meanwhile")]
    Changed,
    /// An object that the manifest names is not there.
    #[error(
        "object {0} is missing from the bucket; only brokers may delete there, so look for a lifecycle rule"
    )]
    Missing(String),
    /// An object is not what was written.
    #[error("object {name} is damaged: {reason}")]
    Damaged {
        /// Its name.
        name: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Something on this broker has failed.
    #[error("{0}")]
    Local(String),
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
