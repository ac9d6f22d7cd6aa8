//! The operator and a broker prove to each other who they are: each has a key, and the cluster's members name both.

use std::io;
use std::time::Duration;

use milena_internal::tls::proven_key;
use milena_internal::{Endpoint, Introduction, KeyPair, Member, PublicKey, Tls, introduce};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How long both ends may take: the broker waits for its Lease where that does not name this operator yet.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(5);

/// By what brokers know this operator. A clone is the same thing.
#[derive(Clone)]
pub struct Identity {
    key: PublicKey,
    tls: Tls,
}

impl Identity {
    /// A new one.
    ///
    /// # Errors
    /// No key can be made.
    pub fn new() -> Result<Self, Box<dyn std::error::Error>> {
        let key = KeyPair::generate()?;
        Ok(Self { key: key.public(), tls: Tls::new(&key)? })
    }

    /// The key that brokers have to be told.
    pub fn key(&self) -> PublicKey {
        self.key
    }

    /// Proves over a new connection to a broker who asks, and has it do the same.
    ///
    /// # Errors
    /// One of them cannot, or not in time.
    pub async fn present(
        &self,
        stream: TcpStream,
        broker: i32,
        endpoint: Endpoint,
    ) -> io::Result<TlsStream<TcpStream>> {
        let shake_hands = async {
            let name = Tls::server_name().map_err(io::Error::other)?;
            let mut stream = TlsConnector::from(self.tls.client.clone()).connect(name, stream).await?;
            let shown = stream.get_ref().1.peer_certificates().and_then(proven_key);
            if shown != Some(endpoint.key) {
                let text = "the broker is known by another key than what answers at its address";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
            introduce(&mut stream, Introduction { from: Member::Operator, to: broker, encrypt: true })
                .await?;
            Ok(stream)
        };
        timeout(INTRODUCTION_TIMEOUT, shake_hands).await?
    }

    /// The key that whatever listens there proves to have.
    ///
    /// # Errors
    /// It proves none, or not in time.
    pub async fn key_behind(&self, stream: TcpStream) -> io::Result<PublicKey> {
        let name = Tls::server_name().map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.tls.client.clone());
        let stream = timeout(INTRODUCTION_TIMEOUT, connector.connect(name, stream)).await??;
        let shown = stream.get_ref().1.peer_certificates().and_then(proven_key);
        shown.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}
