//! Mutual authentication on the internal port. Each end proves that it holds a key, and the metadata image
//! maps keys to brokers and the operator.

use std::{io, time::Duration};

use milena_cluster_protocol::{
    Introduction, IntroductionResponse, KeyPair, Member, PublicKey, Tls, introduce,
    introduction::MAX_INTRODUCTION, read_frame, tls::proven_key,
};
use milena_config::SecurityProtocol;
use milena_net::Connection;
use tokio::time::timeout;

use super::Peers;

/// Time limit for each step of the handshake.
const INTRODUCTION_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for the metadata image to contain the new key of a process that has just started.
const NEW_KEY_WAIT: Duration = Duration::from_secs(2);

/// The TLS identity of this broker on the internal port.
pub struct Identity {
    tls: Tls,
}

impl Identity {
    /// Creates an identity from a key pair.
    ///
    /// # Errors
    /// The key is not usable for TLS.
    pub fn new(key: &KeyPair) -> Result<Identity, String> {
        let tls =
            Tls::new(key).map_err(|error| format!("cannot set up TLS for the internal port: {error}"))?;
        Ok(Identity { tls })
    }
}

/// A connection whose other end has proven its identity.
pub struct Proven {
    /// The authenticated connection. After the TLS handshake it continues in plaintext, unless either end
    /// requests encryption.
    pub connection: Connection,
    /// The broker or operator at the other end.
    pub member: Member,
    /// The key that the other end presented.
    pub key: PublicKey,
}

/// Authenticates an incoming connection. Nothing is revealed to the peer before that.
///
/// # Errors
/// Authentication failed or timed out.
pub async fn receive(connection: Connection, peers: &Peers) -> io::Result<Proven> {
    let mut connection =
        connection.accept_tls(peers.identity.tls.server.clone(), INTRODUCTION_STEP_TIMEOUT).await?;
    let key = key_of(&connection)?;
    let frame = timeout(INTRODUCTION_STEP_TIMEOUT, read_frame(&mut connection, MAX_INTRODUCTION)).await??;
    let Introduction { from, to, encrypt } = Introduction::decode(&frame).map_err(invalid)?;
    let refused = (!is_known(peers, from, key).await).then(|| {
        format!("the peer claims to be {from}, but the cluster metadata does not list its key for {from}")
    });
    let reception = IntroductionResponse {
        // If authentication failed, echo the broker id that the peer asked for, so that it does not learn
        // this broker's id.
        broker: if refused.is_some() { to } else { peers.node.id },
        encrypt: encrypt || encrypts(peers),
        refused,
    };
    timeout(INTRODUCTION_STEP_TIMEOUT, connection.write_all(&mut [io::IoSlice::new(&reception.encode())]))
        .await??;
    if let Some(reason) = reception.refused {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    if to != peers.node.id {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("{from} expected broker {to} at this address"),
        ));
    }
    // Setting the peer's identity cannot fail, because this is the only place that sets it.
    let _ = connection.peer().member.set(from);
    let connection =
        if reception.encrypt { connection } else { connection.leave_tls(INTRODUCTION_STEP_TIMEOUT).await? };
    Ok(Proven { connection, member: from, key })
}

/// Runs mutual authentication on an outgoing connection to broker `other`.
///
/// # Errors
/// Authentication failed or timed out.
pub(crate) async fn present(connection: Connection, peers: &Peers, other: i32) -> io::Result<Connection> {
    let name = Tls::server_name().map_err(io::Error::other)?;
    let mut connection =
        connection.connect_tls(peers.identity.tls.client.clone(), name, INTRODUCTION_STEP_TIMEOUT).await?;
    if !is_known(peers, Member::Broker(other), key_of(&connection)?).await {
        let text = format!(
            "the process at the address of broker {other} presented a key that is not registered for it"
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let introduction =
        Introduction { from: Member::Broker(peers.node.id), to: other, encrypt: encrypts(peers) };
    match timeout(INTRODUCTION_STEP_TIMEOUT, introduce(&mut connection, introduction)).await?? {
        true => Ok(connection),
        false => connection.leave_tls(INTRODUCTION_STEP_TIMEOUT).await,
    }
}

/// Returns whether `key` is the registered public key of the broker or operator `member`. If not, waits
/// briefly for a metadata update that registers it.
async fn is_known(peers: &Peers, member: Member, key: PublicKey) -> bool {
    let mut images = peers.node.control.image();
    let known = images.wait_for(|image| image.key_of(member, peers.node.id) == Some(key));
    matches!(timeout(NEW_KEY_WAIT, known).await, Ok(Ok(_)))
}

/// Waits until the cluster metadata no longer lists `key` as the public key of `member`, because its process
/// was replaced or it left the cluster.
pub async fn until_replaced(peers: &Peers, member: Member, key: PublicKey) {
    let mut images = peers.node.control.image();
    let replaced = images.wait_for(|image| image.key_of(member, peers.node.id) != Some(key)).await.is_ok();
    if !replaced {
        // The metadata channel has closed because the broker is shutting down, so never return.
        std::future::pending().await
    }
}

/// Returns whether this broker requires encryption on the internal port after the handshake. Unless
/// configured explicitly, it does if any client listener uses TLS.
pub(crate) fn encrypts(peers: &Peers) -> bool {
    let for_clients = || {
        let wanted = peers.node.control.listeners(peers.node.id);
        let served = wanted.borrow().served.clone();
        served.is_some_and(|served| served.listeners.iter().any(|listener| listener.tls.is_some()))
    };
    peers
        .node
        .config()
        .between_brokers
        .map_or_else(for_clients, |advertised| advertised == SecurityProtocol::Ssl)
}

/// Waits until an authenticated plaintext connection must be replaced by an encrypted one.
pub(crate) async fn until_encrypted(peers: &Peers, connection: &Connection) {
    let mut listeners = peers.node.control.listeners(peers.node.id);
    while connection.is_encrypted() || !encrypts(peers) {
        if listeners.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Returns the key that the peer proved it holds.
///
/// # Errors
/// The peer presented no key.
pub(crate) fn key_of(connection: &Connection) -> io::Result<PublicKey> {
    let certificate = connection.peer().certificates.get().and_then(|certificate| proven_key(certificate));
    certificate.ok_or_else(|| invalid("the peer presented no key"))
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
