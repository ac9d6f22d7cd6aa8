//! Limits the number of connections per broker and per IP address.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::log_limiter::LogLimiter;

/// The maximum number of connections is the open file limit divided by this number. The remaining file
/// descriptors are kept for log segments, because failing to open a segment is worse than making a client
/// wait.
const FILE_LIMIT_DIVISOR: usize = 2;

/// The configured connection limits. Lowering a limit does not close existing connections.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// Maximum number of connections to the broker (`max.connections`).
    pub all: usize,
    /// Maximum number of connections from one IP address (`max.connections.per.ip`, KIP-308).
    pub per_ip: usize,
}

/// The limit that caused a connection to be rejected, with the current count.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum LimitReached {
    /// The broker-wide connection limit.
    #[error(
        "connection limit reached: {0} connections are open (raise max.connections or the broker's memory limit)"
    )]
    Broker(usize),
    /// The share of the open file limit that connections may use.
    #[error("open file limit reached: {0} connections are open (raise ulimit -n or LimitNOFILE)")]
    Files(usize),
    /// The limit per IP address.
    #[error(
        "per-address limit reached: {0} connections from this address are open (raise max.connections.per.ip)"
    )]
    Address(usize),
}

/// Counts open connections, in total and by IP address.
#[derive(Debug)]
pub struct Connections {
    /// Maximum number of connections that the open file limit allows.
    most: usize,
    /// The unused part of `most`, which the brokers of one process share.
    descriptors: Arc<Semaphore>,
    counts: Mutex<Counts>,
    /// Rate limiter for logging rejections, because a rejected client may retry 1,000 times per second.
    pub news: LogLimiter,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_ip: HashMap<IpAddr, usize>,
}

/// A guard that counts one connection as open until it is dropped.
#[derive(Debug)]
pub struct Slot {
    connections: Arc<Connections>,
    ip: IpAddr,
    _descriptor: OwnedSemaphorePermit,
}

impl Connections {
    /// Creates a counter for a process whose open file limit is `files`.
    pub fn new(files: usize) -> Connections {
        let most = (files / FILE_LIMIT_DIVISOR).min(Semaphore::MAX_PERMITS);
        let descriptors = Arc::new(Semaphore::new(most));
        Connections { most, descriptors, counts: Mutex::default(), news: LogLimiter::default() }
    }

    /// Creates a counter for another broker in the same process. Only the open file limit is shared.
    pub(crate) fn in_same_process(&self) -> Connections {
        let (most, descriptors) = (self.most, self.descriptors.clone());
        Connections { most, descriptors, counts: Mutex::default(), news: LogLimiter::default() }
    }

    /// Admits one more connection from `ip`.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub fn admit(self: &Arc<Self>, ip: IpAddr, limits: ConnectionLimits) -> Result<Slot, LimitReached> {
        // Count an IPv4-mapped IPv6 address as the IPv4 address.
        let ip = ip.to_canonical();
        let mut counts = self.counts.lock();
        if counts.all >= limits.all {
            return Err(LimitReached::Broker(counts.all));
        }
        let descriptor =
            self.descriptors.clone().try_acquire_owned().or(Err(LimitReached::Files(self.most)))?;
        let from_there = counts.by_ip.get(&ip).copied().unwrap_or(0);
        if from_there >= limits.per_ip {
            return Err(LimitReached::Address(from_there));
        }
        counts.all += 1;
        counts.by_ip.insert(ip, from_there + 1);
        Ok(Slot { connections: self.clone(), ip, _descriptor: descriptor })
    }

    /// Returns whether 7/8 of `max_connections` or of the file descriptors for connections are in use.
    pub fn is_nearly_full(&self, max_connections: usize) -> bool {
        self.open() >= max_connections - max_connections / 8
            || self.descriptors.available_permits() <= self.most / 8
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.counts.lock().all
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.connections.counts.lock();
        counts.all = counts.all.saturating_sub(1);
        if let Some(count) = counts.by_ip.get_mut(&self.ip) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.by_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn each_address_and_the_broker_have_their_limit() {
        let connections = Arc::new(Connections::new(100));
        let limits = ConnectionLimits { all: 3, per_ip: 2 };
        let mapped = "::ffff:127.0.0.1".parse().unwrap();
        let first = connections.admit(HERE, limits).unwrap();
        let _second = connections.admit(mapped, limits).unwrap();
        assert_eq!(connections.admit(HERE, limits).unwrap_err(), LimitReached::Address(2));
        let _other = connections.admit("10.0.0.1".parse().unwrap(), limits).unwrap();
        assert_eq!(
            connections.admit("10.0.0.2".parse().unwrap(), limits).unwrap_err(),
            LimitReached::Broker(3)
        );
        drop(first);
        assert_eq!(connections.open(), 2);
        let _again = connections.admit(HERE, limits).unwrap();
        assert_eq!(connections.counts.lock().by_ip.len(), 2);
    }

    #[test]
    fn connections_use_at_most_half_the_file_limit() {
        let connections = Arc::new(Connections::new(2));
        let limits = ConnectionLimits { all: 9, per_ip: 9 };
        let open = connections.admit(HERE, limits).unwrap();
        assert_eq!(connections.admit(HERE, limits).unwrap_err(), LimitReached::Files(1));
        let other_broker = Arc::new(connections.in_same_process());
        assert_eq!(other_broker.admit(HERE, limits).unwrap_err(), LimitReached::Files(1));
        drop(open);
        other_broker.admit(HERE, limits).unwrap();
    }

    #[test]
    fn lowered_limit_applies_only_to_new_connections() {
        let connections = Arc::new(Connections::new(100));
        let _open: Vec<Slot> = (0..3)
            .map(|_| connections.admit(HERE, ConnectionLimits { all: 9, per_ip: 9 }).unwrap())
            .collect();
        let smaller = ConnectionLimits { all: 2, per_ip: 9 };
        assert_eq!(connections.admit(HERE, smaller).unwrap_err(), LimitReached::Broker(3));
        assert_eq!(connections.open(), 3);
    }
}
