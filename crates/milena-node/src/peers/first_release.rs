//! Brokers of the first release know no port of their own and have no keys. While a cluster is rolled from it, or back to it,
//! they are served on the port of Kafka's clients as they are used to: each at the address that its own Lease names, and no
//! longer than it runs that release.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_internal::{Member, Request};
use milena_net::Connection;
use tokio::{sync::watch, time::timeout};

use super::{Peers, session, session::invalid, wire::Hello};

/// The Lease of a broker that has just started may be on its way.
const LEASE_ARRIVES: Duration = Duration::from_secs(2);

/// Serves a connection on the clients' port whose first frame said that a follower calls.
///
/// # Errors
/// No broker of the first release is at that address, or what ended the exchange.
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
    if !matches!(timeout(LEASE_ARRIVES, is_there).await, Ok(Ok(_))) {
        let text = format!("it speaks as broker {follower}, whose Lease does not say that it speaks here");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let id = peers.node.id;
    tokio::select! {
        ended = session::serve(connection, hello, follower, peers, stop) => ended,
        Ok(_) = images.wait_for(|image| image.key_of(Member::Broker(follower), id).is_some()) => Ok(()),
    }
}

/// The question in a frame that came by the clients' port, where an operator of the first release works: it can ask nowhere
/// else.
pub fn question_of_first_release(peers: &Peers, frame: &[u8]) -> Option<io::Result<Request>> {
    let question = Request::decode(frame)?;
    let works = peers.node.control.image().borrow().has_first_operator();
    works.then(|| question.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)))
}
