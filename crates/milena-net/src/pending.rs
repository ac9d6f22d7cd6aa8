//! Limits the number of unauthenticated connections.
//!
//! At the limit, a new connection evicts the oldest connection from the IP address that has the most. Idle
//! connections therefore cannot lock other clients out.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The set of connections that have not authenticated yet.
#[derive(Debug, Default)]
pub struct PendingConnections(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    next: u64,
    oldest_first: BTreeMap<u64, (IpAddr, Arc<Notify>)>,
    by_ip: HashMap<IpAddr, usize>,
}

/// A guard that keeps one connection in the set until it is dropped or evicted.
#[derive(Debug)]
pub struct PendingConnection {
    pending: Arc<Mutex<Entries>>,
    number: u64,
    lost: Arc<Notify>,
}

impl PendingConnections {
    /// Adds a connection from `ip`, evicting others as needed to keep the total at or below `most`.
    pub fn enter(&self, most: usize, ip: IpAddr) -> PendingConnection {
        // Count an IPv4-mapped IPv6 address as the IPv4 address.
        let ip = ip.to_canonical();
        let mut entries = self.0.lock();
        while entries.oldest_first.len() >= most.max(1) && entries.evict() {}
        let (number, lost) = (entries.next, Arc::new(Notify::new()));
        entries.next += 1;
        entries.oldest_first.insert(number, (ip, lost.clone()));
        *entries.by_ip.entry(ip).or_default() += 1;
        PendingConnection { pending: self.0.clone(), number, lost }
    }

    /// Returns the number of connections in the set.
    pub fn count(&self) -> usize {
        self.0.lock().oldest_first.len()
    }
}

impl Entries {
    /// Evicts the oldest connection of the IP address that has the most. Returns `false` if there are no
    /// connections.
    fn evict(&mut self) -> bool {
        let most = self.by_ip.values().max();
        let oldest = self.oldest_first.iter().find(|(_, (ip, _))| self.by_ip.get(ip) == most);
        let oldest = oldest.map(|(number, (_, lost))| (*number, lost.clone()));
        if let Some((number, lost)) = &oldest {
            self.leave(*number);
            lost.notify_one();
        }
        oldest.is_some()
    }

    fn leave(&mut self, number: u64) {
        let Some((ip, _)) = self.oldest_first.remove(&number) else { return };
        if let Some(count) = self.by_ip.get_mut(&ip) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.by_ip.remove(&ip);
            }
        }
    }
}

impl PendingConnection {
    /// Completes when this connection has been evicted.
    pub async fn lost(&self) {
        self.lost.notified().await;
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.pending.lock().leave(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn is_lost(connection: &PendingConnection) -> bool {
        connection.lost().now_or_never().is_some()
    }

    #[test]
    fn new_connection_evicts_the_oldest() {
        let pending = PendingConnections::default();
        let [first, second] = [pending.enter(2, ip(1)), pending.enter(2, ip(1))];
        assert!(!is_lost(&first));
        let third = pending.enter(2, ip(1));
        assert!(is_lost(&first) && !is_lost(&second) && !is_lost(&third));
        drop(second);
        assert_eq!(pending.count(), 1);
        let fourth = pending.enter(2, ip(1));
        assert!(!is_lost(&third) && !is_lost(&fourth));
        drop(first);
        assert_eq!(pending.count(), 2);
        drop(pending.enter(0, ip(1)));
        assert_eq!(pending.count(), 0);
        assert!(pending.0.lock().by_ip.is_empty());
    }

    #[test]
    fn address_with_most_connections_is_evicted_first() {
        let pending = PendingConnections::default();
        let probe = pending.enter(4, ip(1));
        let flood: Vec<PendingConnection> = (0..1000).map(|_| pending.enter(4, ip(2))).collect();
        assert!(!is_lost(&probe) && is_lost(&flood[0]) && !is_lost(&flood[999]));
        let another = pending.enter(4, "::ffff:10.0.0.3".parse().unwrap());
        assert!(!is_lost(&probe) && is_lost(&flood[997]) && !is_lost(&another));
        assert_eq!(pending.count(), 4);
    }
}
