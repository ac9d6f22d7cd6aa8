//! The optional listener for old tools that look for Kafka in ZooKeeper (`--zookeeper localhost:2181`). Nothing else depends
//! on it. What is answered is decided in `milena-zookeeper`; here are sockets, the clock and the way to the cluster.

mod connection;
mod fulfil;
mod picture;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use milena_control::ControlPlane;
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

use picture::Picture;

/// Connections and sessions at a time.
const MAX_CLIENTS: usize = 10_000;
/// Bytes of the memory limit per connection. Its small frames are not counted in `Room::buffers`.
const BYTES_PER_CLIENT: usize = 512 << 10;
/// What clients may keep: nodes, and bytes of them and of their watches.
const LIMITS: Limits = Limits { nodes: 200_000, bytes: 128 << 20 };
/// A client that lets so many frames lie is disconnected. It is told of each watch once, and comes back to set them anew.
const UNSENT: usize = 10_000;

/// The broker that does what clients want of the cluster: the first one of this process that serves.
pub type Serving = Arc<dyn Fn() -> Option<Arc<Node>> + Send + Sync>;

/// What all connections of the listener share.
struct Room {
    server: Mutex<Server<Picture>>,
    outgoing: Mutex<HashMap<ConnectionId, mpsc::Sender<Bytes>>>,
    /// Memory of requests that are arriving and of responses that are not sent yet.
    buffers: Arc<MemoryPool>,
    /// Limits the rate of warnings about `buffers`.
    refusals: LogLimiter,
    control: Arc<dyn ControlPlane>,
    serving: Serving,
    started: Instant,
    connections: AtomicU64,
    /// A session began, which may end before those that are waited for.
    began: Notify,
}

/// Serves clients for as long as the process lives.
pub async fn serve(
    listener: Listener,
    control: Arc<dyn ControlPlane>,
    advertised: Advertised,
    serving: Serving,
) {
    let image = control.image().borrow().clone();
    let now = Now { unix_ms: clock::now_ms(), uptime: Duration::ZERO };
    let budgets = memory::process_budgets();
    let connections =
        budgets.limit().map_or(MAX_CLIENTS, |limit| (limit / BYTES_PER_CLIENT).min(MAX_CLIENTS));
    let room = Arc::new(Room {
        server: Mutex::new(Server::new(
            Picture { image, advertised, control: control.clone() },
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
    tokio::spawn(room.clone().follow_cluster());
    tokio::spawn(room.clone().end_sessions());
    let slots = Arc::new(Semaphore::new(connections));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        match listener.accept().await {
            // Nobody logs in here.
            Ok(_) if room.asks_for_rights() => {
                debug!("a ZooKeeper client is sent away: the cluster asks for rights (spec.authorization)");
            }
            Ok(connection) => {
                let room = room.clone();
                tokio::spawn(async move {
                    let _slot = slot;
                    if let Err(error) = room.converse(connection).await {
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

impl Room {
    fn now(&self) -> Now {
        Now { unix_ms: clock::now_ms(), uptime: self.started.elapsed() }
    }

    /// Whether there is anything that not everybody may do.
    fn asks_for_rights(&self) -> bool {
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

    /// Lets the server do something, which sees the newest picture of the cluster, and sends what comes of it.
    fn with<T>(&self, act: impl FnOnce(&mut Server<Picture>, Now) -> T) -> T {
        let mut server = self.server.lock();
        self.show_newest(&mut server);
        let done = act(&mut server, self.now());
        // Still under the server's lock: what one client hears is in the order in which it happened.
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

    fn show_newest(&self, server: &mut Server<Picture>) {
        let image = self.control.image().borrow().clone();
        let shown = server.cluster();
        if Arc::ptr_eq(&shown.image, &image) {
            return;
        }
        let (advertised, before) = (shown.advertised, shown.image.clone());
        let (changed, gone) = match server.is_watched() {
            true => before.differences(&image),
            false => Default::default(),
        };
        let topics: BTreeSet<&str> = changed.iter().chain(&gone).map(|topic| &*topic.name).collect();
        server.show(Picture { image, advertised, control: self.control.clone() }, &topics);
    }

    /// Tells clients of changes that nobody asked for.
    async fn follow_cluster(self: Arc<Self>) {
        let mut images = self.control.image();
        while images.changed().await.is_ok() {
            self.with(|_, _| ());
            if self.asks_for_rights() {
                self.outgoing.lock().clear();
            }
        }
    }

    /// Ends sessions of which nothing is heard.
    async fn end_sessions(self: Arc<Self>) {
        loop {
            let next = self.with(|server, now| {
                server.expire(now);
                server.next_end().map(|end| end.saturating_sub(now.uptime))
            });
            match next {
                None => self.began.notified().await,
                // Whether it was the time or a new session, the next round looks again.
                Some(wait) => drop(timeout(wait, self.began.notified()).await),
            }
        }
    }
}
