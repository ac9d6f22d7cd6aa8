//! Replication and requests between brokers.
//!
//! A follower has up to 8 connections to each of its leaders, and each carries many partitions. It sends its
//! fetch offsets, and the leader pushes records as they arrive. The replication decisions are made in
//! `milena-replication`; the submodules here do the I/O:
//!
//! - [`wire`] defines the replication messages.
//! - `fetcher` is the follower's side of a connection, and [`session`] is the leader's side.
//! - [`transport`] carries records through the bucket, and [`references`] replaces them with their location there.
//! - `fetcher_group` spreads the partitions of one leader over the connections.
//! - `isr` decides on changes of the in-sync replicas, and `isr_routes` gets them stored.
//! - `health` tracks the state of the other brokers, and [`probe`] checks whether they are running.
//!
//! All traffic uses the internal port, on which both ends prove their [`identity`].

mod client;
mod copy_sources;
mod fetcher;
mod fetcher_group;
pub mod frame;
#[cfg(test)]
mod golden_frames;
mod health;
pub mod identity;
mod isolation;
mod isr;
mod isr_routes;
pub mod probe;
pub mod references;
mod rejoin;
pub mod session;
mod silent_ingress;
mod slot;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod throttled;
pub mod transport;
pub mod wire;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use milena_control::cluster::ClusterImage;
use milena_net::LogLimiter;
use milena_node::node::Node;
use milena_replicas::{Partition, View};
use milena_replication::PeerHealth;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use uuid::Uuid;

use client::ConnectionPool;
use copy_sources::CopySources;
use fetcher::Command;
use fetcher_group::FetcherGroup;
use health::Health;
use isr_routes::IsrRoutes;
use session::Session;
use throttled::FollowerThrottle;

pub use client::PeerRequestError;
pub use identity::Identity;
pub use isr_routes::relay_isr_changes;
#[cfg(any(test, feature = "testing"))]
pub use probe::note_hang_up;
pub use probe::wait_for_next_leader;

/// The leader that a replica follows, and in which epoch.
#[derive(Clone)]
struct Following {
    leader: i32,
    epoch: i32,
    partition: Weak<Partition>,
}

/// This broker's connections to the other brokers.
pub struct Peers {
    /// This broker.
    pub node: Arc<Node>,
    /// This broker's fetchers, its followers' sessions, and the health of the other brokers.
    pub replication: Replication,
    /// The identity that this broker presents to other brokers and the operator.
    identity: Identity,
    /// Pooled connections for Kafka requests to other brokers.
    callers: ConnectionPool,
}

impl Peers {
    /// Creates a `Peers` that has no connection to any other broker yet.
    pub fn new(node: Arc<Node>, identity: Identity) -> Peers {
        Peers { node, replication: Replication::default(), identity, callers: ConnectionPool::default() }
    }

    /// Updates broker health and publishes a new view (metadata image and local replicas).
    pub fn set_view(&self, view: View) {
        // Update broker health before publishing the view. A broker that has just gone down stays listed in
        // metadata responses for a while, based on its health record. In the other order, it would disappear
        // from the responses for a moment and then reappear.
        self.replication.health.lock().on_image(&view.image, Instant::now());
        self.node.set_view(view);
    }

    /// Returns the metadata image to report to clients. Brokers that have just disconnected from this broker
    /// are marked as down in it, even if the control plane still lists them as alive.
    pub fn shown_image(&self) -> Arc<ClusterImage> {
        let view = self.node.view();
        self.replication.health.lock().shown(&view.image, Instant::now())
    }

    /// Moves a replica to the fetcher of its current leader, or stops fetching if it has none.
    pub fn assign(self: &Arc<Self>, partition: &Arc<Partition>) {
        let key = (partition.topic_id, partition.index);
        let now = partition.next_fetch().map(|(leader, fetch)| Following {
            leader,
            epoch: fetch.leader_epoch,
            partition: Arc::downgrade(partition),
        });
        let mut followed = self.replication.followed.lock();
        let before = match &now {
            Some(now) => followed.insert(key, now.clone()),
            None => followed.remove(&key),
        };
        if let Some(before) = before {
            let same = |now: &Following| {
                (now.leader, now.epoch) == (before.leader, before.epoch)
                    && now.partition.ptr_eq(&before.partition)
            };
            if now.as_ref().is_some_and(same) {
                return;
            }
            if now.as_ref().is_none_or(|now| now.leader != before.leader) {
                let successor = partition.leader().filter(|successor| successor.epoch > before.epoch);
                let left = Command::Leave(partition.topic_id, partition.index, successor);
                self.command_fetcher(before.leader, left);
            }
        }
        if let Some(now) = now {
            self.command_fetcher(now.leader, Command::Follow(partition.clone()));
        }
    }

    fn command_fetcher(self: &Arc<Self>, leader: i32, command: Command) {
        let mut fetchers = self.replication.fetchers.lock();
        let Some(fetchers) = fetchers.as_mut() else { return };
        let other_leaders = fetchers.len();
        fetchers
            .entry(leader)
            .or_insert_with(|| FetcherGroup::start(self, leader, other_leaders))
            .send(command);
    }

    /// Starts the task that maintains the ISRs of led partitions until shutdown.
    pub fn start(self: &Arc<Self>, stop: watch::Receiver<bool>) {
        if let Some(waiting) = self.replication.waiting.lock().take() {
            tokio::spawn(isr_routes::write_directly(self.clone(), stop.clone()));
            tokio::spawn(isr::maintain(self.clone(), waiting, stop));
        }
    }
}

/// Replication state shared by all replicas of a broker.
pub struct Replication {
    /// The fetchers for each leader that this broker follows. `None` after shutdown, so that a later leader
    /// change cannot start a fetcher that appends records or keeps the log directories open.
    fetchers: Mutex<Option<HashMap<i32, FetcherGroup>>>,
    /// When this broker began to follow its first leader.
    following_since: OnceLock<Instant>,
    /// The leader that each local follower replica fetches from, by topic id and partition.
    followed: Mutex<HashMap<(Uuid, i32), Following>>,
    /// Replication sessions, by follower.
    sessions: Mutex<HashMap<i32, Vec<Weak<Session>>>>,
    /// The leaders from which this broker is catching up.
    copy_sources: Arc<CopySources>,
    /// The throttle that all sessions of a follower share, by follower.
    follower_throttles: Mutex<HashMap<i32, Arc<FollowerThrottle>>>,
    /// Health of the other brokers.
    health: Mutex<Health>,
    /// Notified when a broker's process is found dead or returns.
    deaths: Notify,
    /// Whether this broker is asking to give up leadership of all its partitions because no follower is
    /// reachable.
    relief: watch::Sender<bool>,
    /// Partitions whose ISR may have to change.
    isr_checks: mpsc::UnboundedSender<Arc<Partition>>,
    waiting: Mutex<Option<mpsc::UnboundedReceiver<Arc<Partition>>>>,
    isr_routes: IsrRoutes,
    /// Rate limiter for the warning about a refused handshake, by broker.
    refusals: LogLimiter,
}

impl Default for Replication {
    fn default() -> Replication {
        let (isr_checks, waiting) = mpsc::unbounded_channel();
        Replication {
            fetchers: Mutex::new(Some(HashMap::new())),
            following_since: OnceLock::new(),
            refusals: LogLimiter::default(),
            followed: Mutex::default(),
            sessions: Mutex::default(),
            copy_sources: Arc::default(),
            follower_throttles: Mutex::default(),
            health: Mutex::default(),
            deaths: Notify::new(),
            relief: watch::Sender::default(),
            isr_checks,
            waiting: Mutex::new(Some(waiting)),
            isr_routes: IsrRoutes::default(),
        }
    }
}

impl Replication {
    /// Queues an ISR check for a partition that this broker leads.
    pub(crate) fn check_isr(&self, partition: &Arc<Partition>) {
        if partition.queue_for_isr() {
            let _ = self.isr_checks.send(partition.clone());
        }
    }

    /// Returns a watch receiver whose value is true while this broker cannot reach any follower and therefore
    /// asks for its partitions to get other leaders.
    pub fn relief(&self) -> watch::Receiver<bool> {
        self.relief.subscribe()
    }

    /// Stops all fetching permanently, so that nothing more is appended.
    pub fn stop(&self) {
        self.fetchers.lock().take();
        self.followed.lock().clear();
    }

    /// Returns whether a broker that is down is still listed in metadata responses.
    pub fn is_listed(&self, broker: i32) -> bool {
        self.health.lock().is_listed(broker, Instant::now())
    }

    /// Returns the health of a broker as a follower of `partition`.
    pub fn follower_health(&self, broker: i32, partition: &Partition) -> PeerHealth {
        self.health.lock().peer_health(broker, &partition.key())
    }

    /// Returns a snapshot of the other brokers' health.
    fn current_health(&self) -> Health {
        self.health.lock().clone()
    }

    /// Advances the followers' timeouts by one health check interval, of length `round`, and returns a
    /// snapshot of the brokers' health. Each follower in `expected` counts as unresponsive once it has sent
    /// nothing for the duration `silence`.
    fn count_round(&self, expected: &BTreeSet<i32>, round: Duration, silence: Duration) -> Health {
        let mut health = self.health.lock();
        health.on_round(expected, round, silence);
        health.clone()
    }

    /// Sets whether unresponsive followers stay in the ISR for now. They must stay if this leader may itself
    /// be cut off from the network, because only an ISR member can be elected to replace it.
    fn keep_silent_followers_in_isr(&self, keep: bool) {
        self.health.lock().keeps_silent_followers_in_isr = keep;
    }

    fn note_no_process(&self, follower: i32) {
        if self.health.lock().on_no_process(follower) {
            self.deaths.notify_one();
        }
    }

    fn follower_throttle(&self, follower: i32) -> Arc<FollowerThrottle> {
        self.follower_throttles.lock().entry(follower).or_default().clone()
    }

    fn add_session(&self, follower: i32, session: &Arc<Session>) {
        if self.health.lock().on_follower_connected(follower) {
            self.deaths.notify_one();
        }
        let mut sessions = self.sessions.lock();
        let of = sessions.entry(follower).or_default();
        of.retain(|session| session.strong_count() > 0);
        of.push(Arc::downgrade(session));
    }

    /// Returns whether a follower has a replication session with this broker.
    pub fn has_session(&self, follower: i32) -> bool {
        let sessions = self.sessions.lock();
        sessions.get(&follower).is_some_and(|of| of.iter().any(|session| session.strong_count() > 0))
    }

    /// Closes a follower's sessions, so that it reconnects and reports its offsets again.
    fn close_sessions(&self, follower: i32) {
        let sessions = self.sessions.lock().remove(&follower).unwrap_or_default();
        sessions.iter().filter_map(Weak::upgrade).for_each(|session| session.close());
    }
}
