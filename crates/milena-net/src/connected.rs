//! The clients that are connected to a broker, for people who ask.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use super::Peer;

/// Clients that have logged in, or need not.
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
    /// Lists a client from now on.
    pub fn add(self: &Arc<Self>, peer: &Arc<Peer>, now_ms: i64) -> ListedClient {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.by_number.lock().insert(number, (peer.clone(), now_ms));
        ListedClient { clients: self.clone(), number }
    }

    /// Each client with the time at which it came, the oldest first.
    pub fn list(&self) -> Vec<(Arc<Peer>, i64)> {
        self.by_number.lock().values().cloned().collect()
    }
}

impl Drop for ListedClient {
    fn drop(&mut self) {
        self.clients.by_number.lock().remove(&self.number);
    }
}
