//! The peer port, over which the containers of a cluster communicate. It is Kafka's controller port if one is
//! configured, and any free port otherwise.
//!
//! One container, the *host*, runs all brokers. The *rendezvous point* (the first controller or ZooKeeper
//! server) stores the host's address in a [`HostRecord`]. Messages are lines of tab-separated fields:
//!
//! | request | sent to | response |
//! |---|---|---|
//! | `host` | the rendezvous point | the record's version, and the host's address if one is recorded, or `here` |
//! | `claim VERSION ADDRESS` | the rendezvous point | `yes` if the version matched and the address is now recorded, otherwise `no` |
//! | `hello` | any container | `hosts` and a random number by which a host recognizes itself, or `waits` |
//! | `join ID DIRECTORY ADVERTISED RACK` | the host | `serves ID DIRECTORY` with the host's data directory ID once the broker is ready, or an error message |
//! | `ping`, after `join` | the host | `pong`. The broker runs as long as pings arrive |
//! | `client ID LISTENER` | the host | none; the rest of the connection is a proxied client |

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    Event,
    control::read_line,
    sockets::{Lines, RESPONSE_TIMEOUT, bind, connect, on_loopback, relay, spawn_accept_loop, write_line},
};
use crate::{
    CliResult,
    plan::{Plan, guests::Guest, listeners::Address, quorum::Role},
};

/// Loopback ports of the running brokers, by broker ID and listener name. `None` while the broker process
/// starts.
pub(crate) type Routes = Option<BTreeMap<i32, BTreeMap<String, u16>>>;

/// A special value for the address of the host (the container that runs all brokers). It means that the
/// controller or ZooKeeper container that stores the address is itself the host. While this value is stored,
/// other containers cannot become the host: their `claim` requests are rejected.
pub(crate) const HERE: &str = "here";

/// The address of the container that runs all brokers (the host), and a version number. An update must name
/// the current version (compare-and-swap), so only one of two competing containers becomes the host.
#[derive(Default)]
pub(crate) struct HostRecord(Mutex<(i32, String)>);

impl HostRecord {
    /// Handles a request to read (`host`) or replace (`claim`) the host container's address. Returns `None`
    /// for other requests.
    pub(crate) fn respond(&self, words: &[&str]) -> Option<String> {
        let mut record = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match words {
            ["host"] => Some(format!("{}\t{}", record.0, record.1)),
            ["claim", version, address] if version.parse() == Ok(record.0) && record.1 != HERE => {
                *record = (record.0.wrapping_add(1), (*address).to_owned());
                Some("yes".to_owned())
            }
            ["claim", ..] => Some("no".to_owned()),
            _ => None,
        }
    }
}

/// The server on which this container receives requests from the cluster's other containers.
pub(crate) struct PeerPort {
    /// The port on which this container listens for other containers, or 0 if it does not listen because no
    /// other container can discover it.
    pub port: u16,
    /// The loopback ports of the brokers that run in this container.
    pub routes: watch::Sender<Routes>,
    /// Whether this container is the host, which runs all brokers, or is about to try to become the host.
    pub is_host: AtomicBool,
    /// This container's response to a `hello` request while it runs all brokers. The response is unique, so
    /// the container can recognize when it has connected to itself. Comparing IP addresses would not work,
    /// because a container may have several.
    pub greeting: String,
    record: HostRecord,
    data_dirs: Vec<String>,
    events: mpsc::UnboundedSender<Event>,
}

impl PeerPort {
    /// Starts listening for the cluster's other containers at `address`, if it is set.
    pub(crate) async fn open(
        address: Option<&Address>,
        plan: &Plan,
        events: mpsc::UnboundedSender<Event>,
    ) -> CliResult<Arc<PeerPort>> {
        let is_host = plan.quorum.role == Role::Host;
        let listener = match address {
            Some(address) => Some(bind(address).await?),
            None => None,
        };
        let port =
            listener.as_ref().and_then(|bound| bound.local_addr().ok()).map_or(0, |bound| bound.port());
        let peers = Arc::new(PeerPort {
            port,
            routes: watch::Sender::new(None),
            is_host: AtomicBool::new(is_host),
            greeting: format!("hosts\t{}", rand::random::<u64>()),
            record: HostRecord(Mutex::new((0, if is_host { HERE } else { "" }.to_owned()))),
            data_dirs: plan.data_dirs.clone(),
            events,
        });
        if let Some(listener) = listener {
            let peers = peers.clone();
            spawn_accept_loop(listener, move |stream| peers.clone().handle(stream));
        }
        Ok(peers)
    }

    async fn handle(self: Arc<Self>, mut stream: Lines) -> Option<()> {
        loop {
            let line = read_line(&mut stream).await;
            let reply = match line.split('\t').collect::<Vec<_>>().as_slice() {
                ["hello"] if self.is_host.load(Ordering::Relaxed) => self.greeting.clone(),
                ["hello"] => "waits".to_owned(),
                ["client", id, listener] => {
                    return self.proxy_to_broker(stream, id.parse().ok()?, listener).await;
                }
                ["join", _, directory, ..] if !self.has_directory(directory) => {
                    "the rejecting container does not have this broker's previous data. Stop that container and \
                     start the one that has the data, or give this container an empty volume to continue \
                     without the data"
                        .to_owned()
                }
                ["join", id, _, advertised, rack] => {
                    let id = id.parse().ok().filter(|id| *id >= 0);
                    let guest = Guest::from_words(advertised, rack).ok()?;
                    let (reply, receiver) = oneshot::channel();
                    let reached = stream.get_ref().local_addr().ok()?.ip().to_canonical();
                    self.events.send(Event::Joins { id, guest, reached, reply }).ok()?;
                    match receiver.await.ok()? {
                        Ok(id) => return self.keep_guest(stream, id).await,
                        Err(why) => why,
                    }
                }
                words => self.record.respond(words)?,
            };
            write_line(&mut stream, &reply).await?;
        }
    }

    /// Returns the `directory.id` of each data directory. These IDs identify the data that this container
    /// has. The cluster ID does not, because a Compose file fixes it, so an empty replacement volume gets the
    /// same cluster ID.
    fn directory_ids(&self) -> impl Iterator<Item = String> {
        self.data_dirs.iter().filter_map(|dir| {
            let text = fs::read_to_string(format!("{dir}/meta.properties")).ok()?;
            text.lines().find_map(|line| line.strip_prefix("directory.id=")).map(str::to_owned)
        })
    }

    fn has_directory(&self, id: &str) -> bool {
        id.is_empty() || self.directory_ids().any(|own| own == id)
    }

    /// Proxies a client connection to a broker in this container. The client waits while the broker process
    /// starts.
    pub(crate) async fn proxy_to_broker(&self, client: Lines, id: i32, listener: &str) -> Option<()> {
        let mut routes = self.routes.subscribe();
        let port = *routes.wait_for(Option::is_some).await.ok()?.as_ref()?.get(&id)?.get(listener)?;
        relay(client, connect(&on_loopback(port)).await?).await
    }

    /// Keeps running broker `id` on behalf of another container (a guest) for as long as that container sends
    /// pings. Stopping the guest container therefore stops its broker, and leadership moves as it would in
    /// Kafka.
    async fn keep_guest(&self, mut stream: Lines, id: i32) -> Option<()> {
        let mut routes = self.routes.subscribe();
        let runs = |routes: &Routes| routes.as_ref().is_some_and(|routes| routes.contains_key(&id));
        let serves = tokio::select! {
            serves = async { routes.wait_for(runs).await.is_ok() } => serves,
            _ = read_line(&mut stream) => false,
        };
        let directory = self.directory_ids().next().unwrap_or_default();
        if serves && write_line(&mut stream, &format!("serves\t{id}\t{directory}")).await.is_some() {
            // The timeout detects a container that is paused or disconnected from the network.
            while timeout(RESPONSE_TIMEOUT, read_line(&mut stream)).await.is_ok_and(|line| line == "ping") {
                write_line(&mut stream, "pong").await;
            }
        }
        self.events.send(Event::Leaves(id)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_of_two_claims_wins() {
        let record = HostRecord::default();
        let lines: [&[&str]; 4] = [&["host"], &["claim", "0", "a:1"], &["claim", "0", "b:1"], &["host"]];
        assert_eq!(lines.map(|words| record.respond(words).unwrap()), ["0\t", "yes", "no", "1\ta:1"]);
    }
}
