//! The changes that a leader makes to the states of its partitions.

use futures::future::BoxFuture;
use milena_crds::partition::{PartitionKey, RemoteChange};
use milena_replication::{Change, Outcome};

use crate::Refusal;

/// Writes the states of the partitions that this broker leads.
pub trait PartitionWriter: Send + Sync {
    /// Changes the ISRs of partitions that this broker leads, each by compare-and-swap (safety rule 1). Calls
    /// `on_outcome` with each change's index and outcome as soon as it is known.
    fn change_isr<'a>(
        &'a self,
        changes: Vec<IsrChange>,
        on_outcome: OutcomeCallback<'a>,
    ) -> BoxFuture<'a, ()>;

    /// Waits until a write that changes nothing has passed the same queues and checks as [`PartitionWriter::change_isr`].
    fn dry_run_write(&self) -> BoxFuture<'_, ()>;

    /// Records whether partitions that this broker leads have records in the bucket (safety rule 18).
    ///
    /// The control plane ignores a change if this broker is no longer the partition's leader. So the caller
    /// must wait until the metadata image shows the change.
    fn change_remote(&self, changes: Vec<RemoteChange>) -> BoxFuture<'_, Result<(), Refusal>>;
}

/// A leader's change of one partition's ISR.
#[derive(Clone, Debug)]
pub struct IsrChange {
    /// The partition.
    pub key: PartitionKey,
    /// The partition's state before and after the change.
    pub change: Change,
}

/// A callback that receives the index and outcome of each change.
pub type OutcomeCallback<'a> = Box<dyn FnMut(usize, Outcome) + Send + 'a>;
