//! Replicas on different brokers, kept alike. Each broker holds one connection to each leader that it follows: it says
//! from where on it needs records ([`fetcher`]), and the leader sends them as they come ([`session`]), all partitions
//! on one connection ([`wire`]). [`isr`] changes the in-sync replicas. What is decided, and when, is in `milena-replication`.
//! [`health`] has what is known of each broker, [`probe`] asks them.
//!
//! All that goes through the port for brokers and the operator, where both ends prove their [`identity`].

mod caller;
mod fetcher;
mod first_release;
pub mod frame;
mod health;
pub mod identity;
mod isr;
pub mod probe;
mod relief;
pub mod session;
mod slot;
mod throttled;
pub mod wire;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use milena_control::cluster::ClusterImage;
use milena_replicas::{Partition, View};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use uuid::Uuid;

use crate::node::Node;
use caller::Callers;
use fetcher::{Command, Fetcher};
use health::Health;
use session::Session;

pub use caller::Unanswered;
pub use first_release::{question_of_first_release, serve_first_release};
pub use identity::Identity;
#[cfg(test)]
pub use probe::note_hang_up;
pub use probe::wait_for_next_leader;
pub use wire::is_exchange;

/// The leader that a replica follows, and in which epoch.
#[derive(Clone)]
struct Following {
    leader: i32,
    epoch: i32,
    partition: Weak<Partition>,
}

/// This broker among the others.
pub struct Peers {
    /// This broker.
    pub node: Arc<Node>,
    /// Replicas here and elsewhere, kept alike.
    pub replication: Replication,
    /// By what the other brokers and the operator know this one.
    identity: Identity,
    /// Connections to other brokers, to ask them what clients ask.
    callers: Callers,
}

impl Peers {
    /// No other broker was reached yet.
    pub fn new(node: Arc<Node>, identity: Identity) -> Peers {
        Peers { node, replication: Replication::default(), identity, callers: Callers::default() }
    }

    /// Shows a new view to every request from now on.
    pub fn set_view(&self, view: View) {
        // Before the view is shown: no client is to miss a broker in between.
        self.replication.health.lock().on_picture(&view.image, Instant::now());
        self.node.set_view(view);
    }

    /// The picture of the cluster as clients are told of it: a broker that has just hung up is down.
    pub fn shown_image(&self) -> Arc<ClusterImage> {
        let view = self.node.view();
        self.replication.health.lock().shown(&view.image, Instant::now())
    }

    /// Has a replica follow its leader, which may be another one than before, or none.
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
        let sender = fetchers.entry(leader).or_insert_with(|| {
            let (sender, commands) = mpsc::unbounded_channel();
            tokio::spawn(Fetcher::new(self.clone(), leader).run(commands));
            sender
        });
        // A task that has ended was told to stop.
        let _ = sender.send(command);
    }

    /// Keeps the in-sync replicas of everything that is led here up to date, until the stop.
    pub fn start(self: &Arc<Self>, stop: watch::Receiver<bool>) {
        if let Some(waiting) = self.replication.waiting.lock().take() {
            tokio::spawn(isr::maintain(self.clone(), waiting, stop));
        }
    }
}

/// What a broker's replicas share.
pub struct Replication {
    /// One task for each leader that this broker follows. None once it has stopped: what is decided then has it follow others,
    /// and it is to append no more, nor to hold its directories.
    fetchers: Mutex<Option<HashMap<i32, mpsc::UnboundedSender<Command>>>>,
    /// The leaders that this broker's replicas follow.
    followed: Mutex<HashMap<(Uuid, i32), Following>>,
    /// Exchanges with followers, by broker.
    sessions: Mutex<HashMap<i32, Vec<Weak<Session>>>>,
    /// What is known of the other brokers.
    health: Mutex<Health>,
    /// A process was found to be gone, or to be there again.
    deaths: Notify,
    /// Whether this broker asks to be relieved of what it leads.
    relief: watch::Sender<bool>,
    /// Partitions whose ISR may have to change.
    isr_checks: mpsc::UnboundedSender<Arc<Partition>>,
    waiting: Mutex<Option<mpsc::UnboundedReceiver<Arc<Partition>>>>,
}

impl Default for Replication {
    /// No replica follows yet.
    fn default() -> Replication {
        let (isr_checks, waiting) = mpsc::unbounded_channel();
        Replication {
            fetchers: Mutex::new(Some(HashMap::new())),
            followed: Mutex::default(),
            sessions: Mutex::default(),
            health: Mutex::default(),
            deaths: Notify::new(),
            relief: watch::Sender::default(),
            isr_checks,
            waiting: Mutex::new(Some(waiting)),
        }
    }
}

impl Replication {
    /// Has the in-sync replicas of a partition checked that is led here.
    pub fn check_isr(&self, partition: &Arc<Partition>) {
        if partition.queue_for_isr() {
            let _ = self.isr_checks.send(partition.clone());
        }
    }

    /// Whether this broker asks to be relieved of all that it leads, because no follower is heard.
    pub fn relief(&self) -> watch::Receiver<bool> {
        self.relief.subscribe()
    }

    /// Ends all fetching for good: nothing more is appended here.
    pub fn stop(&self) {
        self.fetchers.lock().take();
        self.followed.lock().clear();
    }

    /// Whether clients are told of a broker that is down.
    pub fn is_listed(&self, broker: i32) -> bool {
        self.health.lock().is_listed(broker, Instant::now())
    }

    /// What is known now. What the operator has not done in time is due here from then on.
    fn current_health(&self) -> Health {
        let mut health = self.health.lock();
        health.on_time(Instant::now());
        health.clone()
    }

    /// A round of that length has gone by, in which these followers had reason to call.
    fn count_round(&self, expected: &BTreeSet<i32>, round: Duration, silence: Duration) -> Health {
        let mut health = self.health.lock();
        health.on_round(expected, round, silence);
        health.clone()
    }

    /// Whether silent followers stay in sync for now.
    fn keep_silent(&self, keep: bool) {
        self.health.lock().keeps_silent = keep;
    }

    fn note_no_process(&self, follower: i32, image: &ClusterImage) {
        if self.health.lock().on_no_process(follower, image, Instant::now()) {
            self.deaths.notify_one();
        }
    }

    fn add_session(&self, follower: i32, session: &Arc<Session>) {
        if self.health.lock().on_call(follower, Instant::now()) {
            self.deaths.notify_one();
        }
        let mut sessions = self.sessions.lock();
        let of = sessions.entry(follower).or_default();
        of.retain(|session| session.strong_count() > 0);
        of.push(Arc::downgrade(session));
    }

    /// Whether a follower has an exchange with this broker.
    pub fn has_session(&self, follower: i32) -> bool {
        let sessions = self.sessions.lock();
        sessions.get(&follower).is_some_and(|of| of.iter().any(|session| session.strong_count() > 0))
    }

    /// Ends the exchanges with a follower: it comes back and says anew what it has.
    fn close_sessions(&self, follower: i32) {
        let sessions = self.sessions.lock().remove(&follower).unwrap_or_default();
        sessions.iter().filter_map(Weak::upgrade).for_each(|session| session.close());
    }
}
