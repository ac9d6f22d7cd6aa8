//! TLS handshakes under way. They cost much more than a request, and any host may ask for one: so many are held at a time, and only
//! some of them with one address. Others wait for their turn, and no client waits for long.

use std::{collections::HashMap, io, net::IpAddr, sync::Arc, time::Duration};

use milena_tls::rustls::ServerConfig;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use super::{Connection, news::News};

/// Handshakes at a time.
const AT_A_TIME: usize = 256;
/// Of these with one address: many clients may come by one, from behind a gateway.
const WITH_ONE_ADDRESS: usize = 64;
/// A client has so long from its connection to the end of the handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// Those of a broker.
#[derive(Debug)]
pub struct Handshakes {
    all: Semaphore,
    /// Of addresses with which one is under way or wanted.
    by_ip: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    /// Whether a failure is told.
    pub news: News,
}

/// Forgets an address when no handshake needs it any more.
struct Turn<'a> {
    handshakes: &'a Handshakes,
    ip: IpAddr,
    turns: Arc<Semaphore>,
}

impl Default for Handshakes {
    fn default() -> Self {
        Handshakes { all: Semaphore::new(AT_A_TIME), by_ip: Mutex::default(), news: News::default() }
    }
}

impl Handshakes {
    /// Holds one as its server.
    ///
    /// # Errors
    /// It fails, or takes too long; `NotConnected` where the client has left without a word.
    pub async fn accept(&self, connection: Connection, config: &Arc<ServerConfig>) -> io::Result<Connection> {
        let end = Instant::now() + TLS_HANDSHAKE_TIMEOUT;
        let late = |_| {
            let message =
                format!("the client has not ended its TLS handshake within {TLS_HANDSHAKE_TIMEOUT:?}");
            io::Error::new(io::ErrorKind::TimedOut, message)
        };
        // A load balancer that only looks whether the port is open takes no turn.
        timeout_at(end, connection.readable()).await.map_err(late)??;
        if connection.is_closed() && connection.unread()? == 0 {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let turn = self.turn(connection.peer().remote.ip());
        let turns = async { (turn.turns.acquire().await, self.all.acquire().await) };
        let _both = timeout_at(end, turns).await.map_err(late)?;
        let left = end.saturating_duration_since(Instant::now());
        connection.accept_tls(config.clone(), left).await
    }

    fn turn(&self, ip: IpAddr) -> Turn<'_> {
        let ip = ip.to_canonical();
        let new = || Arc::new(Semaphore::new(WITH_ONE_ADDRESS));
        let turns = self.by_ip.lock().entry(ip).or_insert_with(new).clone();
        Turn { handshakes: self, ip, turns }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut by_ip = self.handshakes.by_ip.lock();
        // The table's and this one.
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
        let (one, two) = (handshakes.turn(ip), handshakes.turn("10.0.0.1".parse().unwrap()));
        assert!(Arc::ptr_eq(&one.turns, &two.turns));
        drop(one);
        assert_eq!(handshakes.by_ip.lock().len(), 1);
        drop(two);
        assert!(handshakes.by_ip.lock().is_empty());
    }
}
