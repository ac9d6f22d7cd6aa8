//! What a broker knows about earlier metadata, which protects it when the stored metadata goes back in time.

use std::sync::Arc;

use milena_crds::{
    partition::{PartitionKey, PartitionState},
    rollback::{RollbackCondition, RollbackReport},
};
use uuid::Uuid;

use crate::cluster::Topic;

/// Provides the metadata that this broker has acted on, including before a restart or an etcd restore.
pub trait MetadataHistory: Send + Sync {
    /// Returns the newest state of a partition that this broker has acted on or was about to act on. After an
    /// etcd restore, it can be newer than the state in the API server (safety rule 13).
    fn last_known_state(&self, key: &PartitionKey) -> Option<PartitionState>;

    /// Returns the last leader epoch in which this broker led the partition before it restarted, or -1. The
    /// log may not show that epoch. If the broker leads in the same epoch again, ISR changes that it proposed
    /// before the restart may still be in flight (safety rule 10).
    fn last_led_epoch(&self, key: &PartitionKey) -> i32;

    /// Returns whether this broker has saved the newest cluster metadata to disk for its next start. If it
    /// has not, it must not mark its shutdown as clean (safety rule 13).
    fn is_metadata_saved(&self) -> bool;

    /// Returns whether a partition that the metadata image lacks may come back, because only its state was lost.
    fn expects_partition(&self, topic: &str, index: i32) -> bool;

    /// Returns the last known state of topics that disappeared without a recorded deletion.
    fn missing_topics(&self) -> Vec<Arc<Topic>>;

    /// Returns whether one of the [`MetadataHistory::missing_topics`] was soft-deleted when this broker last saw it.
    fn was_soft_deleted(&self, topic: Uuid) -> bool;

    /// Returns how restored resources differ from the state that this broker last acted on (safety rule 25).
    fn rollback_report(&self) -> Arc<RollbackReport>;

    /// Returns the conditions that describe [`MetadataHistory::rollback_report`].
    fn rollback_conditions(&self) -> Vec<RollbackCondition>;
}
