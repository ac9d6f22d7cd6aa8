//! Limits concurrent TLS handshakes, in total and per IP address.
//!
//! A handshake costs much more than a request, and any host can start one. Handshakes beyond the limits wait,
//! up to a timeout.

use std::{collections::HashMap, io, net::IpAddr, sync::Arc, time::Duration};

use milena_tls::rustls::ServerConfig;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use super::{Connection, log_limiter::LogLimiter};

/// Maximum number of concurrent handshakes.
const MAX_HANDSHAKES: usize = 256;
/// Maximum number of concurrent handshakes per IP address. Many clients may share an address behind a
/// gateway.
const MAX_HANDSHAKES_PER_IP: usize = 64;
/// Maximum time from accepting a connection to completing its handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// A broker's limits on concurrent TLS handshakes.
#[derive(Debug)]
pub struct Handshakes {
    all: Semaphore,
    /// A semaphore for each address that has a running or waiting handshake.
    by_ip: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    /// Rate limiter for logging failed handshakes.
    pub news: LogLimiter,
}

/// A guard that removes an address from `by_ip` when its last handshake ends.
struct AddressGuard<'a> {
    handshakes: &'a Handshakes,
    ip: IpAddr,
    turns: Arc<Semaphore>,
}

impl Default for Handshakes {
    fn default() -> Self {
        Handshakes {
            all: Semaphore::new(MAX_HANDSHAKES),
            by_ip: Mutex::default(),
            news: LogLimiter::default(),
        }
    }
}

impl Handshakes {
    /// Performs the server side of a handshake, once the limits allow it.
    ///
    /// # Errors
    /// Fails if the handshake fails or times out. Returns `NotConnected` if the client disconnects without
    /// sending anything.
    pub async fn accept(&self, connection: Connection, config: &Arc<ServerConfig>) -> io::Result<Connection> {
        let end = Instant::now() + TLS_HANDSHAKE_TIMEOUT;
        let late = |_| {
            let message = format!("TLS handshake timed out after {} s", TLS_HANDSHAKE_TIMEOUT.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, message)
        };
        // Wait for data first, so that a load balancer's TCP health check, which sends none, does not count
        // against the limit on concurrent handshakes.
        timeout_at(end, connection.readable()).await.map_err(late)??;
        if connection.is_closed() && connection.unread()? == 0 {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let turn = self.address_guard(connection.peer().remote.ip());
        let turns = async { (turn.turns.acquire().await, self.all.acquire().await) };
        let _both = timeout_at(end, turns).await.map_err(late)?;
        let left = end.saturating_duration_since(Instant::now());
        connection.accept_tls(config.clone(), left).await
    }

    fn address_guard(&self, ip: IpAddr) -> AddressGuard<'_> {
        let ip = ip.to_canonical();
        let new = || Arc::new(Semaphore::new(MAX_HANDSHAKES_PER_IP));
        let turns = self.by_ip.lock().entry(ip).or_insert_with(new).clone();
        AddressGuard { handshakes: self, ip, turns }
    }
}

impl Drop for AddressGuard<'_> {
    fn drop(&mut self) {
        let mut by_ip = self.handshakes.by_ip.lock();
        // If only the map and this guard refer to the address's semaphore, this was the address's last
        // handshake.
        if Arc::strong_count(&self.turns) <= 2 {
            by_ip.remove(&self.ip);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_forgotten_with_its_last_handshake() {
        let handshakes = Handshakes::default();
        let ip = "::ffff:10.0.0.1".parse().unwrap();
        let (one, two) =
            (handshakes.address_guard(ip), handshakes.address_guard("10.0.0.1".parse().unwrap()));
        assert!(Arc::ptr_eq(&one.turns, &two.turns));
        drop(one);
        assert_eq!(handshakes.by_ip.lock().len(), 1);
        drop(two);
        assert!(handshakes.by_ip.lock().is_empty());
    }
}
