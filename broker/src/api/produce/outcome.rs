//! The state of each batch in a Produce request.

use std::sync::Arc;

use bytes::Bytes;
use milena_coordinators::Guard;
use milena_node::transport_state::{BatchResult, Route};
use milena_replicas::{Deferral, Partition, PartitionError, Produced};

use super::relay::{Misdirected, is_misdirected};

/// Number of outcomes for which an idle connection keeps buffer capacity.
const KEPT_OUTCOMES: usize = 4;

/// Records that the client may write. Only authorization creates them.
#[derive(Clone)]
pub(super) struct Batch {
    pub replica: Arc<Partition>,
    pub records: Bytes,
}

/// Where a batch goes.
#[derive(Clone, Copy)]
pub(super) enum Destination {
    /// The local log, if the batch passes this transaction check.
    Log(Guard),
    /// The partition's leader, for which this broker is an ingress.
    Leader(Route),
    /// Decided later, for this reason.
    Deferred(Deferral),
}

/// The outcome of one batch so far. Each `i32` is the partition index.
pub(super) enum Outcome {
    /// Authorized, but without any effect yet.
    Routed(Batch, Destination),
    /// To be relayed to the leader.
    Misdirected(Box<Misdirected>),
    /// In the local log.
    Appended(Arc<Partition>, Produced),
    /// On its way to the leader.
    Forwarded(i32),
    /// On its way to a mirror's source cluster.
    Proxied(i32),
    /// Acknowledged or rejected by the leader.
    FromLeader(i32, BatchResult),
    Rejected(PartitionError),
}

impl Outcome {
    /// Advances a routed batch whose append has failed with `error`. `acks` is that of its request.
    pub(super) fn handle_append_error(&mut self, acks: i16, error: PartitionError) {
        let Outcome::Routed(Batch { replica, records }, destination) = self else { return };
        match error.deferral {
            Some(deferral) => *destination = Destination::Deferred(deferral),
            None if is_misdirected(acks, replica, &error) => {
                *self = Outcome::Misdirected(Box::new(Misdirected::new(replica, records.clone())));
            }
            None => *self = Outcome::Rejected(error),
        }
    }

    pub(crate) fn partition(&self) -> i32 {
        match self {
            Outcome::Routed(Batch { replica, .. }, _) | Outcome::Appended(replica, _) => replica.index,
            Outcome::Forwarded(index) | Outcome::Proxied(index) | Outcome::FromLeader(index, _) => *index,
            Outcome::Misdirected(batch) => batch.key.partition,
            Outcome::Rejected(error) => error.partition,
        }
    }
}

/// A reusable buffer for the per-partition outcomes of a request.
#[derive(Default)]
pub struct Outcomes(pub(super) Vec<Outcome>);

impl Outcomes {
    /// Clears the buffer for reuse, and frees the capacity that a large request needed.
    pub(crate) fn again(mut self) -> Outcomes {
        self.0.clear();
        self.0.shrink_to(KEPT_OUTCOMES);
        self
    }

    pub(super) fn set(&mut self, position: usize, outcome: Outcome) {
        if let Some(known) = self.0.get_mut(position) {
            *known = outcome;
        }
    }

    /// Returns the batches that wait for a handover.
    pub(super) fn paused(&mut self) -> impl Iterator<Item = (&Batch, &mut Destination)> {
        let paused = self.routed().filter(|(.., to)| matches!(to, Destination::Deferred(Deferral::Handover)));
        paused.map(|(_, batch, destination)| (batch, destination))
    }

    /// Returns the batches that have had no effect yet, with their positions in the request.
    pub(super) fn routed(&mut self) -> impl Iterator<Item = (usize, &Batch, &mut Destination)> {
        self.0.iter_mut().enumerate().filter_map(|(position, outcome)| match outcome {
            Outcome::Routed(batch, destination) => Some((position, &*batch, destination)),
            _ => None,
        })
    }
}
