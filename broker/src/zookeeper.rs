//! The optional ZooKeeper-compatible listener for old tools (`--zookeeper localhost:2181`). Nothing else
//! depends on it. `milena-zookeeper` implements the protocol; this module adds sockets, the clock and cluster
//! access.

mod changes;
mod cluster_view;
mod connection;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use milena_control::MetadataSource;
use milena_net::{Listener, LogLimiter};
use milena_node::{
    advertised::Advertised,
    memory::{self, MemoryError, MemoryPool},
    node::Node,
};
use milena_replicas::clock;
use milena_zookeeper::{ConnectionId, Limits, Now, Output, Server};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, mpsc},
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use cluster_view::ClusterView;

/// Maximum number of ZooKeeper client connections, and also of ZooKeeper sessions.
const MAX_CLIENTS: usize = 10_000;
/// The number of client connections is capped at the memory limit divided by this number of bytes. The cap
/// bounds the memory of the connections' small frames, which `Shared::buffers` does not count.
const BYTES_PER_CLIENT: usize = 512 << 10;
/// Limits on what clients may store: the number of znodes, and the bytes of znodes and watches.
const LIMITS: Limits = Limits { nodes: 200_000, bytes: 128 << 20 };
/// Maximum number of frames that may be queued for one client before it is disconnected. Each watch queues at
/// most one event, and a client sets its watches again when it reconnects.
const MAX_UNSENT_FRAMES: usize = 10_000;

/// A function that returns the broker that applies ZooKeeper clients' changes to the cluster: the first
/// running broker in this process.
pub(crate) type Serving = Arc<dyn Fn() -> Option<Arc<Node>> + Send + Sync>;

/// State shared by all connections of the listener.
struct Shared {
    server: Mutex<Server<ClusterView>>,
    outgoing: Mutex<HashMap<ConnectionId, mpsc::Sender<Bytes>>>,
    /// Memory of requests that are arriving and of responses that are not sent yet.
    buffers: Arc<MemoryPool>,
    /// Rate limiter for the warning that a connection was closed because `buffers` is full.
    refusals: LogLimiter,
    control: Arc<dyn MetadataSource>,
    serving: Serving,
    started: Instant,
    connections: AtomicU64,
    /// Notified when a ZooKeeper session starts, so that the task that expires sessions recomputes its next
    /// deadline.
    began: Notify,
}

/// Serves clients for as long as the process lives.
pub(crate) async fn serve(
    listener: Listener,
    control: Arc<dyn MetadataSource>,
    advertised: Advertised,
    serving: Serving,
) {
    let image = control.image().borrow().clone();
    let now = Now { unix_ms: clock::now_ms(), uptime: Duration::ZERO };
    let budgets = memory::process_budgets();
    let connections =
        budgets.limit().map_or(MAX_CLIENTS, |limit| (limit / BYTES_PER_CLIENT).min(MAX_CLIENTS));
    let shared = Arc::new(Shared {
        server: Mutex::new(Server::new(
            ClusterView { image, advertised, control: control.clone() },
            Limits { bytes: LIMITS.bytes.min(memory::budgets().small_budget_bytes()), ..LIMITS },
            MAX_CLIENTS,
            now,
        )),
        outgoing: Mutex::default(),
        buffers: budgets.side_pool(),
        refusals: LogLimiter::default(),
        control,
        serving,
        started: Instant::now(),
        connections: AtomicU64::new(0),
        began: Notify::new(),
    });
    tokio::spawn(shared.clone().follow_cluster());
    tokio::spawn(shared.clone().end_sessions());
    let slots = Arc::new(Semaphore::new(connections));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        match listener.accept().await {
            // ZooKeeper clients do not authenticate, so ACLs cannot be enforced on them.
            Ok(_) if shared.has_authorization() => {
                debug!(
                    "rejected a ZooKeeper client: the cluster has authorization enabled (spec.authorization)"
                );
            }
            Ok(connection) => {
                let shared = shared.clone();
                tokio::spawn(async move {
                    let _slot = slot;
                    if let Err(error) = shared.serve_connection(connection).await {
                        debug!(%error, "the connection of a ZooKeeper client ended");
                    }
                });
            }
            Err(error) => {
                debug!(%error, "cannot accept the connection of a ZooKeeper client");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

impl Shared {
    fn now(&self) -> Now {
        Now { unix_ms: clock::now_ms(), uptime: self.started.elapsed() }
    }

    /// Returns whether authorization is enabled.
    fn has_authorization(&self) -> bool {
        self.control.image().borrow().users.authorization.is_some()
    }

    fn log_refusal(&self, error: MemoryError) {
        if self.refusals.is_due() {
            warn!("closing the connection of a ZooKeeper client: {error}");
        }
    }

    fn next_connection(&self) -> ConnectionId {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }

    /// Refreshes the ZooKeeper server's metadata and runs `act` on the server. Then queues the resulting
    /// responses and watch events for the clients.
    fn with<T>(&self, act: impl FnOnce(&mut Server<ClusterView>, Now) -> T) -> T {
        let mut server = self.server.lock();
        self.refresh_metadata(&mut server);
        let done = act(&mut server, self.now());
        // Queue the responses and watch events before releasing the lock on `server`, so that each client
        // receives them in the order in which the server produced them.
        let mut outgoing = self.outgoing.lock();
        for output in server.take_output() {
            match output {
                Output::Send(to, frame) => {
                    let frame = self.buffers.hold(frame).inspect_err(|error| self.log_refusal(*error));
                    let is_queued = outgoing
                        .get(&to)
                        .zip(frame.ok())
                        .is_some_and(|(sender, frame)| sender.try_send(frame).is_ok());
                    if !is_queued {
                        outgoing.remove(&to);
                    }
                }
                Output::Close(connection) => drop(outgoing.remove(&connection)),
            }
        }
        done
    }

    fn refresh_metadata(&self, server: &mut Server<ClusterView>) {
        let image = self.control.image().borrow().clone();
        let published = server.cluster();
        if Arc::ptr_eq(&published.image, &image) {
            return;
        }
        let (advertised, before) = (published.advertised, published.image.clone());
        let (changed, gone) = match server.is_watched() {
            true => before.differences(&image),
            false => Default::default(),
        };
        let topics: BTreeSet<&str> = changed.iter().chain(&gone).map(|topic| &*topic.name).collect();
        server.show(ClusterView { image, advertised, control: self.control.clone() }, &topics);
    }

    /// Fires watches when the metadata changes.
    async fn follow_cluster(self: Arc<Self>) {
        let mut images = self.control.image();
        while images.changed().await.is_ok() {
            self.with(|_, _| ());
            if self.has_authorization() {
                self.outgoing.lock().clear();
            }
        }
    }

    /// Expires idle sessions.
    async fn end_sessions(self: Arc<Self>) {
        loop {
            let next = self.with(|server, now| {
                server.expire(now);
                server.next_end().map(|end| end.saturating_sub(now.uptime))
            });
            match next {
                None => self.began.notified().await,
                // Wait until the next session is due to expire or a new session starts, and then compute the
                // deadline again.
                Some(wait) => drop(timeout(wait, self.began.notified()).await),
            }
        }
    }
}
