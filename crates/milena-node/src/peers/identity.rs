//! Both ends of a connection between processes of a cluster prove their identity by a key, and the
//! picture of the cluster says whose key it is.

use std::{io, time::Duration};

use milena_config::SecurityProtocol;
use milena_internal::{
    Introduction, IntroductionResponse, KeyPair, Member, PublicKey, Tls, introduce,
    introduction::MAX_INTRODUCTION, read_frame, tls::proven_key,
};
use milena_net::Connection;
use tokio::time::timeout;

use super::Peers;

/// Each step of a handshake may take so long.
const INTRODUCTION_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// A process that has just started has a new key, of which the news may be on its way.
const NEWS_ARRIVES: Duration = Duration::from_secs(2);

/// By what the others know this broker.
pub struct Identity {
    tls: Tls,
}

impl Identity {
    /// With that key.
    ///
    /// # Errors
    /// TLS cannot be spoken with it.
    pub fn new(key: &KeyPair) -> Result<Identity, String> {
        let tls = Tls::new(key).map_err(|error| format!("brokers cannot prove who they are: {error}"))?;
        Ok(Identity { tls })
    }
}

/// A connection whose other end has proven its identity.
pub struct Proven {
    /// The connection, encrypted where one end asks for that.
    pub connection: Connection,
    /// The broker or operator at the other end.
    pub member: Member,
    /// By which key.
    pub key: PublicKey,
}

/// Has the process that connected to this broker prove its identity. It is told nothing before that.
///
/// # Errors
/// The other end cannot prove it, or not in time.
pub async fn receive(connection: Connection, peers: &Peers) -> io::Result<Proven> {
    let mut connection =
        connection.accept_tls(peers.identity.tls.server.clone(), INTRODUCTION_STEP_TIMEOUT).await?;
    let key = key_of(&connection)?;
    let frame = timeout(INTRODUCTION_STEP_TIMEOUT, read_frame(&mut connection, MAX_INTRODUCTION)).await??;
    let Introduction { from, to, encrypt } = Introduction::decode(&frame).map_err(invalid)?;
    let refused = (!is_known(peers, from, key).await).then(|| format!("{from} is known by another key"));
    let reception = IntroductionResponse {
        // Only a member of the cluster is told this broker's id.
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
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{from} looks for broker {to} here")));
    }
    // Set once, here.
    let _ = connection.peer().member.set(from);
    let connection =
        if reception.encrypt { connection } else { connection.leave_tls(INTRODUCTION_STEP_TIMEOUT).await? };
    Ok(Proven { connection, member: from, key })
}

/// Proves this broker's identity to another broker, and has it do the same.
///
/// # Errors
/// One of the brokers cannot prove it, or not in time.
pub async fn present(connection: Connection, peers: &Peers, other: i32) -> io::Result<Connection> {
    let name = Tls::server_name().map_err(io::Error::other)?;
    let mut connection =
        connection.connect_tls(peers.identity.tls.client.clone(), name, INTRODUCTION_STEP_TIMEOUT).await?;
    if !is_known(peers, Member::Broker(other), key_of(&connection)?).await {
        let text = format!("broker {other} is known by another key than what answers at its address");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let introduction =
        Introduction { from: Member::Broker(peers.node.id), to: other, encrypt: encrypts(peers) };
    match timeout(INTRODUCTION_STEP_TIMEOUT, introduce(&mut connection, introduction)).await?? {
        true => Ok(connection),
        false => connection.leave_tls(INTRODUCTION_STEP_TIMEOUT).await,
    }
}

/// Whether that is the key of a process of this cluster, by now or in a moment.
async fn is_known(peers: &Peers, member: Member, key: PublicKey) -> bool {
    let mut images = peers.node.control.image();
    let known = images.wait_for(|image| image.key_of(member, peers.node.id) == Some(key));
    matches!(timeout(NEWS_ARRIVES, known).await, Ok(Ok(_)))
}

/// Ends once another process has taken the place of the one with that key, or it is no longer of this cluster.
pub async fn until_replaced(peers: &Peers, member: Member, key: PublicKey) {
    let mut images = peers.node.control.image();
    let replaced = images.wait_for(|image| image.key_of(member, peers.node.id) != Some(key)).await.is_ok();
    if !replaced {
        // Nothing tells any more: the broker stops.
        std::future::pending().await
    }
}

/// Whether this broker wants what follows the handshake encrypted, too: as it is told, or else where clients come encrypted.
pub fn encrypts(peers: &Peers) -> bool {
    let for_clients = || {
        let wanted = peers.node.control.listeners(peers.node.id);
        let served = wanted.borrow().served.clone();
        served.is_some_and(|served| served.listeners.iter().any(|listener| listener.tls.is_some()))
    };
    peers.node.config().between_brokers.map_or_else(for_clients, |told| told == SecurityProtocol::Ssl)
}

/// Ends once a connection whose ends have proven their identity, and that goes on in plain text, is to be encrypted.
pub async fn until_encrypted(peers: &Peers, connection: &Connection) {
    let mut listeners = peers.node.control.listeners(peers.node.id);
    while connection.is_encrypted() || !encrypts(peers) {
        if listeners.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// The key that the other end has proven to have.
///
/// # Errors
/// The other end has shown no key.
pub fn key_of(connection: &Connection) -> io::Result<PublicKey> {
    let shown = connection.peer().certificates.get().and_then(|shown| proven_key(shown));
    shown.ok_or_else(|| invalid("the other end has shown no key"))
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
