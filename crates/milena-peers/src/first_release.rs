//! Compatibility with brokers of Milena's first release, which have no internal port and no keys to
//! authenticate with. During a rolling upgrade or downgrade, they replicate through the client port. Such a
//! broker is accepted only from the IP address in its Lease, and only while it runs that release.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_cluster_protocol::{Member, Request};
use milena_net::Connection;
use tokio::{sync::watch, time::timeout};

use super::{Peers, session, session::invalid, wire::Hello};

/// Maximum time to wait until this broker sees the Lease of a peer that has just started.
const LEASE_WAIT: Duration = Duration::from_secs(2);

/// Serves a follower that runs Milena's first release, and so opened its replication session on the client
/// port.
///
/// # Errors
/// The follower's Lease does not show a broker of that release at the peer's IP address, or the session
/// failed.
pub async fn serve_first_release(
    connection: Connection,
    hello: Bytes,
    peers: Arc<Peers>,
    stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let from = connection.peer().remote.ip();
    let follower = Hello::decode(hello.clone()).map_err(invalid)?.follower.broker;
    let mut images = peers.node.control.image();
    let is_there = images.wait_for(|image| image.is_first_release_at(follower, from));
    if !matches!(timeout(LEASE_WAIT, is_there).await, Ok(Ok(_))) {
        let text = format!(
            "the peer claims to be broker {follower}, but only a broker of Milena's first release, \
             connecting from the IP address in its Lease, may replicate on the client port"
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let id = peers.node.id;
    tokio::select! {
        ended = session::serve(connection, hello, follower, peers, stop) => ended,
        Ok(_) = images.wait_for(|image| image.key_of(Member::Broker(follower), id).is_some()) => Ok(()),
    }
}

/// Decodes a request that the operator sent to the client port. Returns `None` unless the operator runs
/// Milena's first release, which cannot use the internal port.
pub fn question_of_first_release(peers: &Peers, frame: &[u8]) -> Option<io::Result<Request>> {
    let question = Request::decode(frame)?;
    let works = peers.node.control.image().borrow().has_first_operator();
    works.then(|| question.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)))
}
