//! Partitions that this broker leads, as queues for share groups (KIP-932).
//!
//! A consumer has one [`Session`] here, which names its partitions. While a session names a partition, that has a [`Queue`]
//! for the group: the pure [`milena_coordinators::share_partition`] behind a lock, and a task that writes its changes to the
//! share coordinator, ends its locks and writes its dead letters. Without share consumers there is none of these.

mod dead_letters;
mod metrics;
mod queue;
mod read;
mod session;
mod task;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
};

use milena_config::{BrokerConfig, IsolationLevel, ShareGroupConfig};
use milena_coordinators::{
    share_partition::{Limits, SharePartition},
    share_state::{NO_START_OFFSET, SharePartitionKey},
};
use milena_crds::settings::Config;
use milena_node::{coordinators::Coordinators, node::Node};
use milena_replicas::{Partition, Reach};
use parking_lot::Mutex;
use tokio::sync::watch;

use queue::{Place, Queue};

pub use metrics::QueueMetrics;
pub use queue::{Unwritten, led_replica};
pub use read::Delivery;
pub use session::{
    Asking, ConnectionSessions, FINAL_EPOCH, INITIAL_EPOCH, Look, Outcome, PartitionId, Session,
};

/// The share sessions and queues of this broker.
pub struct Queues {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    metrics: QueueMetrics,
    queues: Mutex<BTreeMap<SharePartitionKey, Arc<Queue>>>,
    /// By group and member.
    sessions: Mutex<HashMap<session::SessionKey, Arc<Session>>>,
    settings: Mutex<Option<AllSettings>>,
    stop: OnceLock<watch::Receiver<bool>>,
}

/// A share group's settings.
pub struct Settings {
    /// All of them.
    pub group: ShareGroupConfig,
    limits: Limits,
    reach: Reach,
}

/// The level of `share.version` that brings dead-letter topics.
const DEAD_LETTERS_LEVEL: i16 = 2;

/// The settings of groups, as far as they were asked for since the broker's have changed.
struct AllSettings {
    broker: Arc<BrokerConfig>,
    usual: Arc<Settings>,
    /// Of groups that have some of their own.
    own: HashMap<Arc<str>, Arc<Settings>>,
}

impl Settings {
    fn resolve(broker: &BrokerConfig, own: &Config) -> Arc<Settings> {
        let group = ShareGroupConfig::resolve(broker, own);
        let limits = Limits {
            lock_ms: group.record_lock_duration_ms.into(),
            max_deliveries: group.delivery_count_limit,
            max_in_flight: group.partition_max_record_locks.into(),
            may_renew: group.renew_acknowledge_enable,
            has_dead_letters: !group.dead_letter_topic.is_empty()
                && broker.max_share_version >= DEAD_LETTERS_LEVEL,
        };
        let reach = match group.isolation_level {
            IsolationLevel::ReadCommitted => Reach::LastStableOffset,
            IsolationLevel::ReadUncommitted => Reach::HighWatermark,
        };
        Arc::new(Settings { group, limits, reach })
    }
}

impl Queues {
    /// No consumer has come yet.
    pub fn new(coordinators: Arc<Coordinators>, metrics: QueueMetrics) -> Queues {
        let (queues, sessions, settings, stop) = Default::default();
        Queues {
            node: coordinators.peers().node.clone(),
            coordinators,
            metrics,
            queues,
            sessions,
            settings,
            stop,
        }
    }

    /// Has the tasks of all queues end at the broker's stop.
    pub fn end_at(&self, stop: watch::Receiver<bool>) {
        let _ = self.stop.set(stop);
    }

    /// The settings in force for a group.
    pub fn settings(&self, group_id: &str) -> Arc<Settings> {
        let mut all = self.settings.lock();
        let broker = self.node.config();
        all.take_if(|all| !Arc::ptr_eq(&all.broker, &broker));
        let all = all.get_or_insert_with(|| {
            let usual = Settings::resolve(&broker, &Config::new());
            AllSettings { broker: broker.clone(), usual, own: HashMap::new() }
        });
        let Some(own) = broker.layers.groups.get(group_id) else { return all.usual.clone() };
        if let Some(known) = all.own.get(group_id) {
            return known.clone();
        }
        all.own.entry(group_id.into()).or_insert(Settings::resolve(&broker, own)).clone()
    }

    /// Looks at what this broker knows of a group's partitions. The last argument says that it leads the partition and consumers
    /// are there; else it is the share coordinator that tells, which knows no locks.
    pub fn look_at_group(
        &self,
        group_id: &str,
        look: &mut dyn FnMut(&SharePartitionKey, &SharePartition, bool),
    ) {
        let of_group = |queue: &&Arc<Queue>| *queue.key.group_id == *group_id;
        let queues: Vec<_> = self.queues.lock().values().filter(of_group).cloned().collect();
        for queue in queues {
            queue.look(&mut |records| look(&queue.key, records, true));
        }
        let limits = self.settings(group_id).limits;
        // Coordinators that are being loaded are there the next time.
        let _ = self.coordinators.share_state.each(|coordinator| {
            for (key, state) in coordinator.states_of(group_id) {
                if state.summary.start_offset != NO_START_OFFSET {
                    look(key, &SharePartition::new(state, 0, 0, &limits), false);
                }
            }
        });
    }

    /// Brings the gauges up to date.
    pub fn refresh_metrics(&self) {
        let queues: Vec<_> = self.queues.lock().values().cloned().collect();
        let (mut in_flight, mut waiting) = (0, 0);
        for queue in &queues {
            queue.look(&mut |records| {
                in_flight += records.end_offset() - records.start_offset();
                waiting +=
                    records.dead_letters().map(|(run, _)| run.offsets.end - run.offsets.start).sum::<i64>();
            });
        }
        self.metrics.waiting_dead_letters.set(waiting);
        self.metrics.show(self.sessions.lock().len(), queues.len(), in_flight);
    }

    /// A place at the queue of a partition that this broker leads.
    fn join(self: &Arc<Self>, key: SharePartitionKey, replica: &Arc<Partition>) -> Place {
        let mut queues = self.queues.lock();
        if let Some(place) = queues.get(&key).filter(|queue| queue.is_of(replica)).and_then(Queue::join) {
            return place;
        }
        let (queue, place) = Queue::new(key.clone(), replica.clone());
        queues.insert(key, queue.clone());
        tokio::spawn(task::run(self.clone(), queue));
        place
    }

    fn forget(&self, queue: &Arc<Queue>) {
        let mut queues = self.queues.lock();
        if queues.get(&queue.key).is_some_and(|known| Arc::ptr_eq(known, queue)) {
            queues.remove(&queue.key);
        }
    }
}
