//! How connections come in at a port: in plain text or by a handshake, and what clients are told there.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use milena_crds::listeners::{HostPort, ServedListener};
use milena_tls::{config::server_config, rustls::ServerConfig};
use tokio::sync::watch;

use super::{Connection, handshakes::Handshakes};

/// What clients of a listener are told as the addresses of brokers: those of now, however long they are connected.
pub type Addresses = Arc<ArcSwap<BTreeMap<i32, HostPort>>>;

/// A listener as new connections find it.
#[derive(Debug)]
pub struct Entrance {
    /// What the control plane says of it.
    pub listener: Arc<ServedListener>,
    /// What its clients are told.
    pub addresses: Addresses,
    tls: Option<Arc<ServerConfig>>,
    /// Ends the connections that came in here.
    close: Arc<watch::Sender<bool>>,
}

impl Entrance {
    /// One that nobody has come in by.
    ///
    /// # Errors
    /// Its certificate cannot be used.
    pub fn new(listener: ServedListener) -> Result<Entrance, String> {
        let tls = listener.tls.as_ref().map(|tls| {
            let clients = tls.client_authorities.as_deref().map(str::as_bytes);
            server_config(tls.certificate.as_bytes(), tls.key.as_bytes(), clients)
        });
        let tls = tls.transpose().map_err(|error| format!("listener {}: {error}", listener.name))?;
        Ok(Entrance {
            addresses: Arc::new(ArcSwap::from_pointee(listener.addresses.clone())),
            tls,
            listener: Arc::new(listener),
            close: Arc::default(),
        })
    }

    /// One in plain text, for everybody.
    pub fn plain(port: u16) -> ServedListener {
        ServedListener {
            name: "plain".to_owned(),
            port,
            tls: None,
            authentication: None,
            issuer_authorities: None,
            addresses: BTreeMap::new(),
        }
    }

    /// Takes the place of another one. Clients that came in there stay, unless they would have to come in in another way now:
    /// a new certificate or address disturbs nobody.
    #[must_use]
    pub fn instead_of(mut self, before: &Entrance) -> Entrance {
        let way = |entrance: &Entrance| {
            let listener = &entrance.listener;
            let asks = listener.tls.as_ref().map(|tls| tls.client_authorities.is_some());
            (
                listener.name.clone(),
                asks,
                listener.authentication.clone(),
                listener.issuer_authorities.clone(),
            )
        };
        if way(&self) == way(before) {
            before.addresses.store(self.addresses.load_full());
            (self.addresses, self.close) = (before.addresses.clone(), before.close.clone());
        } else {
            before.close();
        }
        self
    }

    /// Ends the connections that came in here, once they have the answers that they wait for.
    pub fn close(&self) {
        self.close.send_replace(true);
    }

    /// Turns true when connections are to end.
    pub fn closed(&self) -> watch::Receiver<bool> {
        self.close.subscribe()
    }

    /// Lets a connection in: behind its handshake, where there is one.
    ///
    /// # Errors
    /// The handshake fails, or takes too long.
    pub async fn admit(
        &self,
        connection: Connection,
        handshakes: &Arc<Handshakes>,
    ) -> io::Result<Connection> {
        let connection = connection.came_by(&self.listener, &self.addresses);
        match &self.tls {
            None => Ok(connection),
            Some(config) => handshakes.accept(connection, config).await,
        }
    }
}

/// The address that a client is told where the document leaves its host open: the one that it has reached.
pub fn host_for(address: &HostPort, reached: SocketAddr) -> String {
    if address.host.is_empty() { reached.ip().to_canonical().to_string() } else { address.host.clone() }
}
