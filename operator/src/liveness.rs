//! Which brokers of a cluster live: one record of each, [`crate::brokers::Brokers`], from its Lease and its pod, and one verdict. Where a
//! Lease says that too late or not for certain, [`Liveness`] finds out by connections and probes, and tells the others. Who speaks
//! for a broker is not the Lease's to say, but that of the cluster's [`members`].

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

/// What the operator does to know which brokers of one cluster live.
pub struct Liveness {
    handle: Arc<Handle>,
    context: Context,
    clock: Clock,
    connections: Connections,
    /// Brokers, with their epochs, whose expired Leases were confirmed.
    confirmed: BTreeSet<Gone>,
    telling: Telling,
    keeping: Keeping,
    /// Asks brokers whose renewals are overdue; ends with this.
    _asking: JoinSet<()>,
}

impl Liveness {
    /// Of the cluster's brokers; processes that are gone are told to `gone`.
    pub fn new(handle: Arc<Handle>, context: Context, clock: Clock, gone: mpsc::Sender<Gone>) -> Self {
        let connected = handle.state().brokers.connected();
        let connections = Connections::new(context.identity.clone(), connected, gone);
        let (confirmed, telling, keeping) = (BTreeSet::new(), Telling::default(), Keeping::default());
        let mut asking = JoinSet::new();
        asking.spawn(lease_expiry::ask_overdue_brokers(Arc::clone(&handle), context.identity.clone(), clock));
        Self { handle, context, clock, connections, confirmed, telling, keeping, _asking: asking }
    }

    /// Holds a connection to each process that Leases name, and to no other.
    pub fn connect(&mut self) {
        self.connections.hold(&self.handle.state().brokers.processes());
    }

    /// Holds none: another replica works, and brokers know that one.
    pub fn disconnect(&mut self) {
        self.connections.hold(&BTreeMap::new());
    }
}
