//! What request handlers need to know about the broker's object storage.

use std::any::Any;

use milena_admin::BrokerCondition;

/// The broker's object storage, which `milena-archive-io` implements and hands to the [`Node`](super::Node).
pub trait ObjectStorage: Any + Send + Sync {
    /// Returns whether clients have to wait for a restore to put topics and offsets in place.
    fn is_restoring(&self) -> bool;

    /// Returns the `ObjectStorage` condition if it is false for this broker.
    fn condition(&self) -> Option<BrokerCondition>;
}
