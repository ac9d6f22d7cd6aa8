//! Mutual authentication between the operator and brokers. Each process has a key pair, and the
//! KafkaPartitions object `CLUSTER-members` lists the public keys.

use std::io;
use std::time::Duration;

use milena_cluster_protocol::{
    Endpoint, Introduction, KeyPair, Member, PublicKey, Tls, introduce, tls::proven_key,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Timeout of the handshake with a broker. If the broker has not seen this operator's public key yet, it
/// waits for the key during the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// This operator's key pair and TLS config. Clones share the same key.
#[derive(Clone)]
pub(crate) struct Identity {
    key: PublicKey,
    tls: Tls,
}

impl Identity {
    /// Generates a new identity.
    ///
    /// # Errors
    /// Fails if key generation fails.
    pub(crate) fn new() -> Result<Self, Box<dyn std::error::Error>> {
        let key = KeyPair::generate()?;
        Ok(Self { key: key.public(), tls: Tls::new(&key)? })
    }

    /// Returns the public key to publish to brokers.
    pub(crate) fn key(&self) -> PublicKey {
        self.key
    }

    /// Performs mutual authentication on a new connection to a broker.
    ///
    /// # Errors
    /// Fails if either side cannot authenticate, or after the timeout.
    pub(crate) async fn authenticate(
        &self,
        stream: TcpStream,
        broker: i32,
        endpoint: Endpoint,
    ) -> io::Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        let shake_hands = async {
            let name = Tls::server_name().map_err(io::Error::other)?;
            let mut stream = TlsConnector::from(self.tls.client.clone()).connect(name, stream).await?;
            let presented = stream.get_ref().1.peer_certificates().and_then(proven_key);
            if presented != Some(endpoint.key) {
                let text = "the process at the broker's address does not have the broker's registered key";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
            introduce(&mut stream, Introduction { from: Member::Operator, to: broker, encrypt: true })
                .await?;
            Ok(stream)
        };
        timeout(HANDSHAKE_TIMEOUT, shake_hands).await?
    }

    /// Performs a TLS handshake and returns the peer's public key.
    ///
    /// # Errors
    /// Fails if the peer proves no key, or after the timeout.
    pub(crate) async fn peer_key(&self, stream: TcpStream) -> io::Result<PublicKey> {
        let name = Tls::server_name().map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.tls.client.clone());
        let stream = timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await??;
        let presented = stream.get_ref().1.peer_certificates().and_then(proven_key);
        presented.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}
