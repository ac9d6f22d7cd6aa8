//! Limits the CPU time and memory that TLS handshakes use.
//!
//! A handshake costs much more than a request, and any host can start one, so handshakes take turns. A turn
//! covers only the processing of bytes that have arrived. A client that stalls therefore delays nobody.

use std::{collections::HashMap, io, net::IpAddr, sync::Arc, time::Duration};

use milena_certificates::tls::{RECORD, Session, rustls::ServerConfig};
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    sync::Semaphore,
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::{
    Connection,
    log_limiter::LogLimiter,
    pending::{PendingConnection, PendingConnections},
};

/// Maximum number of handshakes that run before other tasks get a turn.
const MAX_HANDSHAKES: usize = 256;
/// The same limit per IP address.
const MAX_HANDSHAKES_PER_IP: usize = 64;
/// Maximum number of handshakes that buffer more than one TLS record, which ordinary clients do not need. One
/// more evicts the oldest.
const MAX_LARGE_HANDSHAKES: usize = 128;
/// Maximum time from accepting a connection to completing its handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// A broker's limits on concurrent TLS handshakes.
#[derive(Debug)]
pub struct Handshakes {
    all: Semaphore,
    /// A semaphore for each address that has a running or waiting handshake.
    by_ip: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    large: PendingConnections,
    /// Rate limiter for logging failed handshakes.
    pub news: LogLimiter,
}

/// One handshake's share of the limits. An address is removed from `by_ip` when its last guard is dropped.
pub(crate) struct HandshakeGuard<'a> {
    handshakes: &'a Handshakes,
    ip: IpAddr,
    turns: Arc<Semaphore>,
    large: Option<PendingConnection>,
}

impl Default for Handshakes {
    fn default() -> Self {
        Handshakes {
            all: Semaphore::new(MAX_HANDSHAKES),
            by_ip: Mutex::default(),
            large: PendingConnections::default(),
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
        // as a failed handshake.
        timeout_at(end, connection.readable()).await.map_err(late)??;
        if connection.is_closed() && connection.unread()? == 0 {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let guard = self.guard(connection.peer().remote.ip());
        let session = Session::server(config.clone()).map_err(io::Error::other)?;
        connection.encrypt(session, end.saturating_duration_since(Instant::now()), Some(guard)).await
    }

    fn guard(&self, ip: IpAddr) -> HandshakeGuard<'_> {
        let ip = ip.to_canonical();
        let new = || Arc::new(Semaphore::new(MAX_HANDSHAKES_PER_IP));
        let turns = self.by_ip.lock().entry(ip).or_insert_with(new).clone();
        HandshakeGuard { handshakes: self, ip, turns, large: None }
    }
}

impl HandshakeGuard<'_> {
    /// Waits until the client has sent more bytes and this handshake may process them. `buffered` is the size
    /// of the incomplete messages that the handshake holds meanwhile.
    pub(crate) async fn next_turn(&mut self, tcp: &TcpStream, buffered: usize) -> io::Result<()> {
        if buffered > RECORD && self.large.is_none() {
            self.large = Some(self.handshakes.large.enter(MAX_LARGE_HANDSHAKES, self.ip));
        }
        let turn = async {
            tcp.peek(&mut [0]).await?;
            let _permits = (self.turns.acquire().await, self.handshakes.all.acquire().await);
            // Hold the permits for one round of the scheduler, in which established connections are served.
            yield_now().await;
            Ok(())
        };
        let Some(large) = &self.large else { return turn.await };
        tokio::select! {
            turn = turn => turn,
            () = large.lost() => Err(io::Error::other("too many TLS handshakes with large messages are in progress")),
        }
    }
}

impl Drop for HandshakeGuard<'_> {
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
    use std::io::IoSlice;

    use futures::FutureExt as _;
    use milena_certificates::tls::config::{client_config, server_config};

    use super::*;
    use crate::testing::{TEST_TIMEOUT, pair};

    #[tokio::test]
    async fn stalled_handshakes_do_not_delay_others() {
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (cert, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
        let config = server_config(cert.as_bytes(), key.as_bytes(), None).unwrap();
        let (handshakes, mut stalled) = (Handshakes::default(), Vec::new());
        for _ in 0..=MAX_HANDSHAKES_PER_IP {
            let (client, server) = pair().await;
            client.write_all(&mut [IoSlice::new(&[22, 3, 1])]).await.unwrap();
            server.readable().await.unwrap();
            // The handshake is not polled after it stalls, so it never times out.
            let mut accept = Box::pin(handshakes.accept(server, &config));
            (0..3).for_each(|_| assert!(accept.as_mut().now_or_never().is_none()));
            stalled.push((client, accept));
        }
        let (client, server) = pair().await;
        let trust = client_config(cert.as_bytes()).unwrap();
        let connect = client.connect_tls(trust, "localhost".try_into().unwrap(), TEST_TIMEOUT);
        tokio::try_join!(connect, handshakes.accept(server, &config)).unwrap();
    }

    #[tokio::test]
    async fn only_handshakes_with_large_messages_are_evicted() {
        let (handshakes, (_client, server)) = (Handshakes::default(), pair().await);
        let new = |_| handshakes.guard(server.peer().remote.ip());
        let mut guards: Vec<_> = (0..=MAX_LARGE_HANDSHAKES).map(new).collect();
        for (buffered, is_evicted) in [(RECORD, false), (RECORD + 1, true)] {
            assert!(
                guards
                    .iter_mut()
                    .all(|guard| guard.next_turn(&server.tcp, buffered).now_or_never().is_none())
            );
            assert_eq!(guards[0].next_turn(&server.tcp, buffered).now_or_never().is_some(), is_evicted);
        }
    }

    #[test]
    fn an_address_is_forgotten_with_its_last_handshake() {
        let handshakes = Handshakes::default();
        let ip = "::ffff:10.0.0.1".parse().unwrap();
        let (one, two) = (handshakes.guard(ip), handshakes.guard("10.0.0.1".parse().unwrap()));
        assert!(Arc::ptr_eq(&one.turns, &two.turns));
        drop(one);
        assert_eq!(handshakes.by_ip.lock().len(), 1);
        drop(two);
        assert!(handshakes.by_ip.lock().is_empty());
    }
}
