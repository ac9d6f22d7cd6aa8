//! Passes the in-process controller's handover requests to the leaders.

use std::sync::Arc;

use futures::future::join_all;
use milena_standalone::Standalone;
use tracing::warn;

use super::fleet::Probes;
use crate::handover;

/// Prepares the leaders for each planned election, and then lets it take place. Never returns.
pub(super) async fn run(standalone: Arc<Standalone>, brokers: Arc<Probes>) {
    loop {
        let requests = standalone.next_handover_requests().await;
        let running = brokers.running();
        let responses = running.iter().filter_map(|broker| {
            Some(handover::handle_request(&broker.node, requests.get(&broker.node.id)?))
        });
        join_all(responses).await;
        if let Err(error) = standalone.finish_handovers(&requests) {
            warn!(%error, "cannot update partition states; retrying at the next change");
        }
    }
}
