//! Shares the clients that need true leaders, because their next Metadata request can go to any broker.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::wire::Request;
use crate::Peers;

/// Minimum interval between messages to the other brokers.
const SHARE_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for which an unresponsive broker delays the next message.
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends newly added clients to the other brokers. Never returns.
pub(super) async fn share(peers: &Peers) {
    let clients = &peers.node.transport.true_leader_clients;
    loop {
        let request = Request::TrueLeaderClients(clients.take_unshared().await).encode();
        let image = peers.node.view().image.clone();
        let others = image.brokers.iter().filter(|(id, broker)| broker.alive && **id != peers.node.id);
        let requests: Vec<_> =
            others.map(|(id, _)| peers.ask_frame(*id, request.clone(), SHARE_TIMEOUT)).collect();
        // If a broker misses the message, it sends the client to an ingress, which adds the client again.
        let _ = timeout(SHARE_TIMEOUT, join_all(requests)).await;
        sleep(SHARE_INTERVAL).await;
    }
}
