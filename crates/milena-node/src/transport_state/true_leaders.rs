//! Tracks the clients that need a partition's true leader, such as share consumers.
//!
//! A Metadata request does not say what it is for, and a client may send it to any broker. The broker that
//! learns of such a client therefore tells all brokers.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    time::Duration,
};

use milena_records::crc32c;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// Time for which a client is remembered. Share consumers renew it with each heartbeat.
const RETENTION: Duration = Duration::from_secs(120);
/// Maximum number of clients to remember.
const MAX_CLIENTS: usize = 50_000;

/// The clients that receive the true leaders. Each is identified by a hash of its address and client ID. A
/// collision only makes a producer write across zones.
#[derive(Default)]
pub struct TrueLeaderClients {
    seen_at: Mutex<HashMap<u32, Instant>>,
    /// The clients that the other brokers have not been told about yet.
    unshared: Mutex<HashSet<u32>>,
    added: Notify,
}

impl TrueLeaderClients {
    /// Returns whether a client receives the true leaders.
    pub fn contains(&self, address: IpAddr, client_id: &str) -> bool {
        let client = hash(address, client_id);
        self.seen_at.lock().get(&client).is_some_and(|seen_at| seen_at.elapsed() < RETENTION)
    }

    /// Makes all brokers tell a client the true leaders.
    pub fn add(&self, address: IpAddr, client_id: &str) {
        let client = hash(address, client_id);
        self.extend(&[client]);
        let mut unshared = self.unshared.lock();
        if unshared.len() < MAX_CLIENTS && unshared.insert(client) {
            self.added.notify_one();
        }
    }

    /// Waits for clients that the other brokers do not know yet.
    pub async fn take_unshared(&self) -> Vec<u32> {
        self.added.notified().await;
        self.unshared.lock().drain().collect()
    }

    /// Adds clients that another broker reported.
    pub fn extend(&self, clients: &[u32]) {
        let (mut seen_at, now) = (self.seen_at.lock(), Instant::now());
        for client in clients {
            // Clients that still need the true leaders are added again by their next request.
            if seen_at.len() >= MAX_CLIENTS {
                seen_at.clear();
            }
            seen_at.insert(*client, now);
        }
    }
}

fn hash(address: IpAddr, client_id: &str) -> u32 {
    crc32c(format!("{address} {client_id}").as_bytes())
}
