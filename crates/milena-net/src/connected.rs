//! Tracks the clients that are connected to a broker, so that administrators can list them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use super::Peer;

/// The connected clients that have authenticated, or whose listener requires no authentication.
#[derive(Default)]
pub struct ConnectedClients {
    next_number: AtomicU64,
    by_number: Mutex<BTreeMap<u64, (Arc<Peer>, i64)>>,
}

/// Keeps a client in the list until it is dropped.
pub struct ListedClient {
    clients: Arc<ConnectedClients>,
    number: u64,
}

impl ConnectedClients {
    /// Adds a client that connected at `now_ms`. It stays listed until the returned guard is dropped.
    pub fn add(self: &Arc<Self>, peer: &Arc<Peer>, now_ms: i64) -> ListedClient {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.by_number.lock().insert(number, (peer.clone(), now_ms));
        ListedClient { clients: self.clone(), number }
    }

    /// Returns each client with its connection time in milliseconds, oldest first.
    pub fn list(&self) -> Vec<(Arc<Peer>, i64)> {
        self.by_number.lock().values().cloned().collect()
    }
}

impl Drop for ListedClient {
    fn drop(&mut self) {
        self.clients.by_number.lock().remove(&self.number);
    }
}
