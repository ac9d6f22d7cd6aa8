//! The leader's side of a connection on which an ingress forwards Produce requests.
//!
//! The requests of one client connection (a session) are appended in order. Sessions are independent, so a
//! request that waits for its transaction coordinator delays no other producer.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    io,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use milena_net::Connection;
use milena_node::memory;
use milena_peers::{
    frame::{self, Frames},
    transport::{
        self, HEARTBEAT_INTERVAL,
        wire::{Delivery, Reply, decode_section},
    },
};
use milena_replicas::ObjectBytes;
use tokio::{
    sync::{mpsc, watch},
    task::coop::consume_budget,
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use tracing::debug;

use super::{invalid, stopped};
use crate::{
    api::{IngressLink, IngressRequest},
    broker::Broker,
};

/// Time for which a stopping broker keeps the link, so that requests in flight get their results.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

/// A section from the ingress.
enum Received {
    Direct(Bytes),
    /// The content of a reference, or `None` if it is unreadable.
    Referenced(Option<ObjectBytes>),
}

/// Serves the link until it fails or the broker stops. `frames` may have buffered the first sections.
pub(crate) async fn serve(
    connection: &Connection,
    mut frames: Frames,
    broker: &Broker,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    // A section can end with a request of the maximum size.
    frames.raise_limit(memory::Budgets::default().forwarded_bytes());
    let (sender, sections) = mpsc::channel(1);
    tokio::select! {
        result = receive(connection, frames, broker, sender) => result,
        result = append(connection, broker, sections) => result,
        () = stopped(&mut stop).then(|()| sleep(SHUTDOWN_GRACE)) => Ok(()),
    }
}

/// Reads sections in order, from the connection or the bucket. Waits while they fill the memory budget.
async fn receive(
    connection: &Connection,
    mut frames: Frames,
    broker: &Broker,
    sections: mpsc::Sender<Received>,
) -> io::Result<()> {
    loop {
        let delivery = Delivery::decode(frames.next(connection).await?).map_err(invalid)?;
        frames.release_buffer();
        let received = match delivery {
            Delivery::Bytes(bytes) => Received::Direct(broker.node.transport.hold(bytes).await),
            Delivery::Reference(range) => {
                let read = transport::read(broker.peers.clone(), range.object, vec![range.into()]).await;
                let read = read.inspect_err(|error| debug!(%error, "asking the ingress for the records"));
                Received::Referenced(read.unwrap_or_default().pop().map(|bytes| ObjectBytes { range, bytes }))
            }
        };
        if sections.send(received).await.is_err() {
            return Ok(());
        }
    }
}

async fn append(
    connection: &Connection,
    broker: &Broker,
    mut sections: mpsc::Receiver<Received>,
) -> io::Result<()> {
    let link = &IngressLink::new(broker, connection.peer().clone());
    let start = |request: IngressRequest| async move {
        consume_budget().await;
        let head = request.head;
        let results = link.dispatch(request).await.map_err(invalid)?;
        io::Result::Ok((head.session, results.map(move |results| (head.id, results))))
    };
    // A session has an entry while one of its requests is being appended. The entry holds the later requests.
    let mut sessions: HashMap<u64, VecDeque<IngressRequest>> = HashMap::new();
    let (mut appending, mut replicating) = (FuturesUnordered::new(), FuturesUnordered::new());
    let mut heartbeats = interval(HEARTBEAT_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = heartbeats.tick() => reply(connection, Reply::Results(Vec::new())).await?,
            Some(dispatched) = appending.next() => {
                let dispatched: io::Result<(u64, _)> = dispatched;
                let (session, results) = dispatched?;
                replicating.push(results);
                match sessions.get_mut(&session).and_then(VecDeque::pop_front) {
                    Some(next) => appending.push(start(next)),
                    None => drop(sessions.remove(&session)),
                }
            }
            Some(first) = replicating.next() => {
                let ready = std::iter::from_fn(|| replicating.next().now_or_never().flatten());
                reply(connection, Reply::Results([first].into_iter().chain(ready).collect())).await?;
            }
            Some(received) = sections.recv() => {
                for request in accept(connection, received).await? {
                    match sessions.entry(request.head.session) {
                        Entry::Occupied(mut later) => later.get_mut().push_back(request),
                        Entry::Vacant(idle) => {
                            idle.insert(VecDeque::new());
                            appending.push(start(request));
                        }
                    }
                }
            }
        }
    }
}

/// Returns the requests of a section, and tells the ingress whether its reference was readable.
async fn accept(connection: &Connection, received: Received) -> io::Result<Vec<IngressRequest>> {
    let (bytes, source) = match received {
        Received::Direct(bytes) => (bytes, None),
        Received::Referenced(source) => {
            reply(connection, Reply::Read(source.is_some())).await?;
            (source.as_ref().map(|source| source.bytes.clone()).unwrap_or_default(), source)
        }
    };
    let requests = decode_section(bytes).map_err(invalid)?.into_iter();
    let received_at = Instant::now();
    Ok(requests
        .map(|(head, body)| IngressRequest { head, body, source: source.clone(), received_at })
        .collect())
}

async fn reply(connection: &Connection, reply: Reply) -> io::Result<()> {
    frame::write(connection, &[reply.encode()]).await
}
