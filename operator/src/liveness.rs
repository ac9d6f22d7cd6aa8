//! Failure detection for brokers.
//!
//! [`crate::brokers::Brokers`] derives each broker's liveness from its Lease and its pod. Because a Lease can
//! be late or inconclusive, [`Liveness`] adds connections and probes, and publishes the result to the other
//! brokers. A broker's identity comes from the cluster's [`members`], not from its Lease.

mod connections;
mod dead;
mod lease_expiry;
mod members;
mod operator_key;
mod pod_labels;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::clock::Clock;
use crate::context::Context;
use crate::state::Handle;

pub use connections::{Gone, ProbeOutcome, probe};

use connections::Connections;
use members::Keeping;
use operator_key::Telling;

/// The failure detector of one cluster.
pub struct Liveness {
    handle: Arc<Handle>,
    context: Context,
    clock: Clock,
    connections: Connections,
    /// Brokers, with their epochs, whose Lease expiry was confirmed.
    confirmed: BTreeSet<Gone>,
    telling: Telling,
    keeping: Keeping,
    /// The task that probes brokers with overdue renewals. It is aborted on drop.
    _asking: JoinSet<()>,
}

impl Liveness {
    /// Creates a failure detector that reports exited processes to `gone`.
    pub fn new(handle: Arc<Handle>, context: Context, clock: Clock, gone: mpsc::Sender<Gone>) -> Self {
        let connected = handle.state().brokers.connected();
        let connections = Connections::new(context.identity.clone(), connected, gone);
        let (confirmed, telling, keeping) = (BTreeSet::new(), Telling::default(), Keeping::default());
        let mut asking = JoinSet::new();
        asking.spawn(lease_expiry::ask_overdue_brokers(Arc::clone(&handle), context.identity.clone(), clock));
        Self { handle, context, clock, connections, confirmed, telling, keeping, _asking: asking }
    }

    /// Keeps a connection open to each current broker process, and closes all others.
    pub fn connect(&mut self) {
        self.connections.hold(&self.handle.state().brokers.processes());
    }

    /// Closes all connections, because another replica is the leader and brokers only trust its key.
    pub fn disconnect(&mut self) {
        self.connections.hold(&BTreeMap::new());
    }
}
