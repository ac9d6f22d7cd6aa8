//! The runtime state of a listener: its TLS config and advertised addresses.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use milena_certificates::tls::{config::server_config, rustls::ServerConfig};
use milena_crds::listeners::{HostPort, ServedListener};
use tokio::sync::watch;

use super::{Connection, handshakes::Handshakes};

/// A listener's advertised addresses, by broker ID. Existing connections see updates.
pub type Addresses = Arc<ArcSwap<BTreeMap<i32, HostPort>>>;

/// The state of a listener that applies to new connections.
#[derive(Debug)]
pub struct ListenerState {
    /// The listener's config from the control plane.
    pub listener: Arc<ServedListener>,
    /// The broker addresses advertised to its clients.
    pub addresses: Addresses,
    tls: Option<Arc<ServerConfig>>,
    /// Signals the listener's connections to close.
    close: Arc<watch::Sender<bool>>,
}

impl ListenerState {
    /// Creates the state for `listener`.
    ///
    /// # Errors
    /// Fails if the listener's certificates or key are invalid.
    pub fn new(listener: ServedListener) -> Result<ListenerState, String> {
        let tls = listener.tls.as_ref().map(|tls| {
            let clients = tls.client_authorities.as_deref().map(str::as_bytes);
            server_config(tls.certificate.as_bytes(), tls.key.as_bytes(), clients)
        });
        let tls = tls.transpose().map_err(|error| format!("listener {}: {error}", listener.name))?;
        Ok(ListenerState {
            addresses: Arc::new(ArcSwap::from_pointee(listener.addresses.clone())),
            tls,
            listener: Arc::new(listener),
            close: Arc::default(),
        })
    }

    /// Returns the config of a plaintext listener without authentication.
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

    /// Takes over from the listener's previous state, `before`.
    ///
    /// Existing connections are closed if the listener's name, its use of TLS or its authentication changed.
    /// A new certificate or advertised address does not affect them.
    #[must_use]
    pub fn replacing(mut self, before: &ListenerState) -> ListenerState {
        let access = |state: &ListenerState| {
            let listener = &state.listener;
            let client_cas = listener.tls.as_ref().map(|tls| tls.client_authorities.is_some());
            (
                listener.name.clone(),
                client_cas,
                listener.authentication.clone(),
                listener.issuer_authorities.clone(),
            )
        };
        if access(&self) == access(before) {
            before.addresses.store(self.addresses.load_full());
            (self.addresses, self.close) = (before.addresses.clone(), before.close.clone());
        } else {
            before.close();
        }
        self
    }

    /// Tells the listener's connections to close after they have sent their pending responses.
    pub fn close(&self) {
        self.close.send_replace(true);
    }

    /// Returns a receiver whose value becomes `true` when the connections must close.
    pub fn closed(&self) -> watch::Receiver<bool> {
        self.close.subscribe()
    }

    /// Associates a new connection with this listener, and performs the TLS handshake if the listener uses
    /// TLS.
    ///
    /// # Errors
    /// Fails if the handshake fails or times out.
    pub async fn admit(
        &self,
        connection: Connection,
        handshakes: &Arc<Handshakes>,
    ) -> io::Result<Connection> {
        let connection = connection.with_listener(&self.listener, &self.addresses);
        match &self.tls {
            None => Ok(connection),
            Some(config) => handshakes.accept(connection, config).await,
        }
    }
}

/// Returns the host to advertise for `address`. If its host is empty, that is the IP address that the client
/// connected to.
pub fn host_for(address: &HostPort, reached: SocketAddr) -> String {
    if address.host.is_empty() { reached.ip().to_canonical().to_string() } else { address.host.clone() }
}
