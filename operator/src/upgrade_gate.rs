//! Keeps a starting operator unready while it sees a live broker that is too old for it. The Deployment's rolling
//! update then keeps the previous operator, which can serve and upgrade that broker. The unready replica leads only
//! if no other operator does; see [`crate::leader`].
//!
//! The gate opens once and stays open: an operator that leads serves all clusters.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch::{Receiver, Sender};
use tokio::time::sleep;

use crate::state::Clusters;

/// Interval between checks while the gate is closed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether this replica may become ready and compete for leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeGate {
    /// The operator has not listed the brokers yet.
    Unchecked,
    /// Unsupported brokers are running. The message names their clusters and the remedy.
    Closed(String),
    /// No unsupported broker was running at some time since the start.
    Open,
}

/// Updates `gate` until it is open.
pub(crate) async fn run(
    clusters: Arc<Clusters>,
    mut leases_listed: Receiver<bool>,
    mut synced: Receiver<bool>,
    gate: Sender<UpgradeGate>,
) {
    if leases_listed.wait_for(|listed| *listed).await.is_err() {
        return;
    }
    // Only an old Lease makes the leader election wait for the other lists, which can be much longer.
    if clusters.handles().iter().any(|handle| handle.state().brokers.has_unsupported_lease()) {
        if synced.wait_for(|synced| *synced).await.is_err() {
            return;
        }
        while let Some(message) = describe_unsupported_brokers(&clusters) {
            let closed = UpgradeGate::Closed(message.clone());
            // Each notification makes the candidate read its Lease, so send only changes.
            if *gate.borrow() != closed {
                tracing::warn!("{message}");
                gate.send_replace(closed);
            }
            sleep(CHECK_INTERVAL).await;
        }
        tracing::info!("no unsupported broker is running; becoming ready");
    }
    gate.send_replace(UpgradeGate::Open);
}

fn describe_unsupported_brokers(clusters: &Clusters) -> Option<String> {
    let mut names = Vec::new();
    for handle in clusters.handles() {
        let (state, (namespace, name)) = (handle.state(), &handle.name);
        if state.cluster.is_some() && state.brokers.has_live_unsupported_broker(clusters.clock.now()) {
            names.push(format!("{namespace}/{name}"));
        }
    }
    names.sort();
    (!names.is_empty()).then(|| {
        format!(
            "this operator is not ready, because brokers of these KafkaClusters are older than Milena 0.3.0: {}. \
             Upgrade the operator and these brokers to that release first",
            names.join(", ")
        )
    })
}
