//! Coordinators of the partitions that this broker leads: the state machines of [`milena_coordinators`], each with its
//! partition's log behind it.
//!
//! A shard is loaded when this broker begins to lead its partition and unloaded when it stops; a leader epoch has one
//! shard. Where a record is refused its state is dropped and loaded anew. Requests run on the connection's task under the
//! shard's lock; what has to be written is appended after the lock is released, in order, by the first thread that comes.

mod behind;
mod clock;
mod events;
mod follow;
mod kind;
mod lag;
mod load;
mod markers;
mod membership;
mod mirrored;
mod settings;
mod shard;
mod share_jobs;
mod share_state;
mod topics;
mod transactions;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use milena_config::BrokerConfig;
use milena_control::cluster::ClusterImage;
use milena_coordinators::{Effects, Machine, Unavailable, groups, groups::partition_for};
use milena_crds::{mirror::ReadyPartition, partition::PartitionKey};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, timeout_at},
};

use crate::{memory::ClientState, node::Node, peers::Peers};

pub use behind::answer_on_lag;
pub use follow::follow;
pub use kind::{HostedMachine, KINDS, unreadable};
pub use lag::{Lags, log_ends};
pub use markers::{Codes, write_all as write_markers};
pub use membership::{Membership, join};
pub use mirrored::{Orphans, PartitionRelay};
use shard::Shard;
pub use share_jobs::SHARE_PARTITIONS_AT_A_TIME;
use share_state::{ShareCoordinator, Turns};
pub use topics::show_topics;
pub use transactions::{TRANSACTIONS_TOPIC, TransactionCoordinator, new_producer_id};

use milena_replicas::Partition;

use crate::peers::wait_for_next_leader;

/// The topic whose partitions hold the groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Requests that come while their coordinator is being loaded wait so long; most loads are done by then, and not every
/// client that is told to ask again does it well.
const LOAD_WAIT: Duration = Duration::from_secs(2);

/// The broker that coordinates a key, such as a group's id, by the topic that keeps such keys.
pub fn coordinator_of(image: &ClusterImage, topic: &str, key: &str) -> Option<i32> {
    image.leader(topic, partition_for(key, image.topic(topic)?.partition_count()))
}

/// All groups of a partition of `__consumer_offsets`.
pub type GroupCoordinator = groups::Coordinator<oneshot::Sender<groups::Response>>;

/// All coordinators that this broker runs.
pub struct Coordinators {
    /// Those of groups.
    pub groups: Shards<GroupCoordinator>,
    /// Those of transactions.
    pub transactions: Shards<TransactionCoordinator>,
    /// Those of share partitions.
    pub share_state: Shards<ShareCoordinator>,
    share_turns: Turns,
    node: Arc<Node>,
    peers: Arc<Peers>,
    relay: OnceLock<Weak<dyn PartitionRelay>>,
}

impl Coordinators {
    /// None is loaded yet.
    pub fn new(peers: Arc<Peers>) -> Coordinators {
        Coordinators {
            groups: Shards::new(&peers),
            transactions: Shards::new(&peers),
            share_state: Shards::new(&peers),
            share_turns: Turns::default(),
            node: peers.node.clone(),
            peers,
            relay: OnceLock::new(),
        }
    }

    /// The way to other brokers.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// Says what passes transactions on to the sources of mirrors.
    pub fn pass_on_through(&self, relay: Weak<dyn PartitionRelay>) {
        let _ = self.relay.set(relay);
    }
}

/// What a state machine asks of this broker.
type EffectsOf<M> = Effects<<M as Machine>::Token, <M as Machine>::Response, <M as Machine>::Event>;

/// The coordinators of one kind that this broker runs.
pub struct Shards<M: HostedMachine> {
    peers: Arc<Peers>,
    shards: RwLock<HashMap<i32, Arc<Shard<M>>>>,
    /// Partitions whose copy here cannot be read, while another in-sync replica may be whole: others are to lead them. Where a
    /// copy is made anew, this is no longer said of it.
    unreadable: Mutex<BTreeMap<PartitionKey, Weak<Partition>>>,
    /// The broker's settings as the shards have them.
    settings: Mutex<Arc<BrokerConfig>>,
    /// Counts shards that came, were loaded, or went.
    changes: watch::Sender<u64>,
}

/// What is known of the shard that a key belongs to.
enum Found<M: HostedMachine> {
    Here(Arc<Shard<M>>),
    Loading,
    Elsewhere,
}

impl<M: HostedMachine> Shards<M> {
    fn new(peers: &Arc<Peers>) -> Self {
        let (shards, unreadable) = Default::default();
        let settings = Mutex::new(peers.node.config());
        Self { peers: peers.clone(), shards, unreadable, settings, changes: watch::Sender::new(0) }
    }

    /// Lets the coordinator of a group, say, do something at once.
    ///
    /// # Errors
    /// NOT_COORDINATOR, or COORDINATOR_LOAD_IN_PROGRESS after a while.
    pub async fn with<T>(
        &self,
        key: &str,
        action: impl FnOnce(&mut M, i64, &mut EffectsOf<M>) -> T,
    ) -> Result<T, M::Error> {
        let shard = self.shard(self.index(key).ok_or(Unavailable::Elsewhere)?).await?;
        Ok(self.act_within_budget(&shard, action)?)
    }

    /// Runs a request, and logs and counts it if it is refused because group state has used up its budget.
    fn act_within_budget<T>(
        &self,
        shard: &Shard<M>,
        action: impl FnOnce(&mut M, i64, &mut EffectsOf<M>) -> T,
    ) -> Result<T, Unavailable> {
        let (result, refused) = shard.act(|machine, now_ms, effects| {
            machine.within_budget(|machine| action(machine, now_ms, effects))
        })?;
        if let Some(group) = refused {
            let (state, client) = (ClientState::Groups, format!("group {group:.200}"));
            self.peers.node.metrics.memory.record_refusal(
                state.name(),
                M::SUBJECT,
                client,
                state.explain_refusal(),
            );
        }
        Ok(result)
    }

    /// Asks for something that has to be written, and that is answered when it is.
    ///
    /// # Errors
    /// As [`Coordinators::with`]; COORDINATOR_NOT_AVAILABLE where too few replicas are in sync to write anything.
    pub async fn ask(
        &self,
        key: &str,
        action: impl FnOnce(&mut M, M::Token, i64, &mut EffectsOf<M>),
    ) -> Result<M::Response, M::Error> {
        self.ask_at(self.index(key).ok_or(Unavailable::Elsewhere)?, action).await
    }

    /// As [`Coordinators::ask`], of the coordinator behind one partition.
    ///
    /// # Errors
    /// As there.
    pub async fn ask_at(
        &self,
        index: i32,
        action: impl FnOnce(&mut M, M::Token, i64, &mut EffectsOf<M>),
    ) -> Result<M::Response, M::Error> {
        let shard = self.shard(index).await?;
        if !shard.partition.has_enough_in_sync() {
            return Err(Unavailable::NotAvailable.into());
        }
        let (token, answer) = oneshot::channel();
        self.act_within_budget(&shard, |machine, now_ms, effects| action(machine, token, now_ms, effects))?;
        answer.await.map_err(|_| Unavailable::Elsewhere.into())
    }

    /// Looks at every coordinator here, but for those whose log cannot be read.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS if one is being loaded.
    pub fn each(&self, mut look: impl FnMut(&M)) -> Result<(), M::Error> {
        let shards: Vec<Arc<Shard<M>>> = self.shards.read().values().cloned().collect();
        for shard in shards {
            if !shard.look(&mut look) && !shard.is_unreadable() {
                return Err(Unavailable::Loading.into());
            }
        }
        Ok(())
    }

    /// Lets every coordinator here that is loaded do something.
    pub fn act_on_each(&self, action: &mut dyn FnMut(&mut M, i64, &mut EffectsOf<M>)) {
        let shards: Vec<Arc<Shard<M>>> = self.shards.read().values().cloned().collect();
        for shard in shards {
            let _ = shard.act(&mut *action);
        }
    }

    /// The partitions that this broker leads, each in its leader epoch; none until the coordinators of all are loaded.
    pub fn loaded(&self) -> Option<Vec<ReadyPartition>> {
        let view = self.peers.node.view();
        let topic = view.image.topic(M::TOPIC).and_then(|topic| view.hosted.topic(topic.id));
        let mut loaded = Vec::new();
        for (index, partition) in topic.into_iter().flat_map(|topic| &topic.open) {
            match self.find(*index) {
                Found::Here(shard) => {
                    loaded.push(ReadyPartition(partition.key().topic_id, *index, shard.leader_epoch))
                }
                Found::Loading => return None,
                Found::Elsewhere => {}
            }
        }
        Some(loaded)
    }

    /// Whether this broker coordinates a group, say.
    ///
    /// # Errors
    /// As [`Shards::with`].
    pub async fn check_here(&self, key: &str) -> Result<(), M::Error> {
        self.shard(self.index(key).ok_or(Unavailable::Elsewhere)?).await.map(drop).map_err(Into::into)
    }

    /// The partitions that another in-sync replica is to lead, for this broker's copy cannot be read.
    fn unreadable(&self) -> BTreeSet<PartitionKey> {
        let mut unreadable = self.unreadable.lock();
        unreadable.retain(|_, replica| replica.strong_count() > 0);
        unreadable.keys().copied().collect()
    }

    /// The log of a shard cannot be read: it is left out of lists, and another replica leads if there is one in sync.
    fn mark_unreadable(&self, shard: &Shard<M>) {
        shard.mark_unreadable();
        if shard.partition.state().isr.len() > 1 {
            self.unreadable.lock().insert(shard.partition.key(), Arc::downgrade(&shard.partition));
        }
    }

    /// The log could be read after all.
    fn mark_readable(&self, shard: &Shard<M>) {
        self.unreadable.lock().remove(&shard.partition.key());
    }

    /// How many coordinators are here: those that serve, that are being loaded, and that cannot be.
    fn counts(&self) -> [(&'static str, usize); 3] {
        let (mut serving, mut loading, mut unreadable) = (0, 0, 0);
        for shard in self.shards.read().values() {
            *match () {
                () if shard.is_loaded() => &mut serving,
                () if shard.is_unreadable() => &mut unreadable,
                () => &mut loading,
            } += 1;
        }
        [("serving", serving), ("loading", loading), ("unreadable", unreadable)]
    }

    /// The partition that a key belongs to; none until this broker knows the topic, which others may know earlier.
    pub fn index(&self, key: &str) -> Option<i32> {
        let view = self.peers.node.view();
        view.image.topic(M::TOPIC).map(|topic| partition_for(key, topic.partition_count()))
    }

    /// This broker's replica of the partition that a key belongs to.
    pub fn replica_of(&self, key: &str) -> Option<Arc<Partition>> {
        self.peers.node.partition(M::TOPIC, self.index(key)?)
    }

    async fn shard(&self, index: i32) -> Result<Arc<Shard<M>>, Unavailable> {
        // A client that has heard that a setting is changed may be quicker than the task that follows the view.
        self.take_settings();
        if let Found::Here(shard) = self.find(index) {
            return Ok(shard);
        }
        // The broker that sent the client here may be a step ahead: where the former coordinator has just died, this broker may be the next.
        wait_for_next_leader(&self.peers, |image, id| image.leader(M::TOPIC, index) == Some(id)).await;
        let deadline = Instant::now() + LOAD_WAIT;
        let mut changes = self.changes.subscribe();
        loop {
            match self.find(index) {
                Found::Here(shard) => return Ok(shard),
                Found::Elsewhere => return Err(Unavailable::Elsewhere),
                Found::Loading => {}
            }
            if timeout_at(deadline, changes.changed()).await.is_err() {
                return Err(Unavailable::Loading);
            }
        }
    }

    fn find(&self, index: i32) -> Found<M> {
        let view = self.peers.node.view();
        let Some(topic) = view.image.topic(M::TOPIC) else { return Found::Elsewhere };
        match self.shards.read().get(&index) {
            Some(shard) if !shard.is_current() => {}
            Some(shard) if shard.is_loaded() => return Found::Here(shard.clone()),
            Some(_) => return Found::Loading,
            None => {}
        }
        // The view is a step ahead of the shards: one of an older leader epoch knows no member that joined elsewhere since.
        match view.hosted.partition(topic.id, index) {
            Some(partition) if partition.is_leader() => Found::Loading,
            _ => Found::Elsewhere,
        }
    }

    /// Wakes requests that wait for a shard, and shows how many there are now.
    fn changed(&self) {
        self.changes.send_modify(|version| *version = version.wrapping_add(1));
        self.peers.node.metrics.show_coordinators(M::SUBJECT, self.counts());
    }
}

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
