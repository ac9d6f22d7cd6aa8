//! Serves the partitions that this broker leads to share groups (KIP-932).
//!
//! [`Queues`] is the entry point. Each consumer has one [`Session`], which lists its partitions. While any
//! session of a group lists a partition, the broker keeps a `Queue` for that group and partition. A queue is
//! the [`milena_coordinators::share_partition`] state machine behind a lock, plus a task that persists its
//! changes to the share coordinator, expires record locks and writes dead letters.
//!
//! # Invariants
//!
//! - An acknowledgement is confirmed only after the share coordinator has persisted it.
//! - Without share consumers there are no sessions, queues or tasks.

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

use crate::Coordinators;
use milena_config::{BrokerConfig, IsolationLevel, ShareGroupConfig};
use milena_coordinators::{
    share_partition::{Limits, SharePartition},
    share_state::{NO_START_OFFSET, SharePartitionKey},
};
use milena_crds::configs::Config;
use milena_node::node::Node;
use milena_replicas::{Partition, Reach};
use parking_lot::Mutex;
use tokio::sync::watch;

use queue::{Queue, QueueHandle};

pub use metrics::QueueMetrics;
pub use queue::{PendingAcknowledgements, led_replica};
pub use read::Delivery;
pub use session::{
    ConnectionSessions, FINAL_EPOCH, FetchAttempt, FetchParams, INITIAL_EPOCH, Outcome, PartitionId, Session,
};

/// This broker's share sessions, and its queues: one for each share group and partition in use.
pub struct Queues {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    metrics: QueueMetrics,
    queues: Mutex<BTreeMap<SharePartitionKey, Arc<Queue>>>,
    /// Sessions by group ID and member ID.
    sessions: Mutex<HashMap<session::SessionKey, Arc<Session>>>,
    settings: Mutex<Option<AllSettings>>,
    stop: OnceLock<watch::Receiver<bool>>,
}

/// The resolved configuration of a share group.
pub struct Settings {
    /// The group config.
    pub group: ShareGroupConfig,
    limits: Limits,
    reach: Reach,
}

/// The `share.version` level that introduces dead-letter topics.
const DEAD_LETTERS_LEVEL: i16 = 2;

/// A cache of each share group's effective config. It is discarded when the broker config changes.
struct AllSettings {
    broker: Arc<BrokerConfig>,
    defaults: Arc<Settings>,
    /// The configs of groups that have overrides.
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
    /// Creates an instance without sessions or queues.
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

    /// Sets the shutdown signal that stops the tasks of all queues.
    pub fn end_at(&self, stop: watch::Receiver<bool>) {
        let _ = self.stop.set(stop);
    }

    /// Returns the effective configuration of a group.
    pub fn settings(&self, group_id: &str) -> Arc<Settings> {
        let mut all = self.settings.lock();
        let broker = self.node.config();
        all.take_if(|all| !Arc::ptr_eq(&all.broker, &broker));
        let all = all.get_or_insert_with(|| {
            let defaults = Settings::resolve(&broker, &Config::new());
            AllSettings { broker: broker.clone(), defaults, own: HashMap::new() }
        });
        let Some(own) = broker.layers.groups.get(group_id) else { return all.defaults.clone() };
        if let Some(known) = all.own.get(group_id) {
            return known.clone();
        }
        all.own.entry(group_id.into()).or_insert(Settings::resolve(&broker, own)).clone()
    }

    /// Calls `look` with the state of each of a group's share partitions that this broker leads or is the
    /// share coordinator for.
    ///
    /// The last argument of `look` is true if the state is the partition leader's. It is false if the state
    /// is the share coordinator's, which does not include record locks.
    pub fn look_at_group(
        &self,
        group_id: &str,
        look: &mut dyn FnMut(&SharePartitionKey, &SharePartition, bool),
    ) {
        let of_group = |queue: &&Arc<Queue>| *queue.key.group_id == *group_id;
        let queues: Vec<_> = self.queues.lock().values().filter(of_group).cloned().collect();
        for queue in queues {
            queue.with_records(&mut |records| look(&queue.key, records, true));
        }
        let limits = self.settings(group_id).limits;
        // Ignore the error from share coordinators that are still loading. A later call includes them.
        let _ = self.coordinators.share_state.each(|coordinator| {
            for (key, state) in coordinator.states_of(group_id) {
                if state.summary.start_offset != NO_START_OFFSET {
                    look(key, &SharePartition::new(state, 0, 0, &limits), false);
                }
            }
        });
    }

    /// Updates the gauges for share sessions, queues, in-flight records and records that await a dead-letter
    /// write.
    pub fn refresh_metrics(&self) {
        let queues: Vec<_> = self.queues.lock().values().cloned().collect();
        let (mut in_flight, mut waiting) = (0, 0);
        for queue in &queues {
            queue.with_records(&mut |records| {
                in_flight += records.end_offset() - records.start_offset();
                waiting +=
                    records.dead_letters().map(|(run, _)| run.offsets.end - run.offsets.start).sum::<i64>();
            });
        }
        self.metrics.waiting_dead_letters.set(waiting);
        self.metrics.show(self.sessions.lock().len(), queues.len(), in_flight);
    }

    /// Registers a share session with the [`Queue`] that delivers a partition's records to a share group.
    /// Creates the queue if necessary. This broker must lead the partition.
    fn join(self: &Arc<Self>, key: SharePartitionKey, replica: &Arc<Partition>) -> QueueHandle {
        let mut queues = self.queues.lock();
        if let Some(handle) =
            queues.get(&key).filter(|queue| queue.is_current_for(replica)).and_then(Queue::join)
        {
            return handle;
        }
        let (queue, handle) = Queue::new(key.clone(), replica.clone());
        queues.insert(key, queue.clone());
        tokio::spawn(task::run(self.clone(), queue));
        handle
    }

    fn forget(&self, queue: &Arc<Queue>) {
        let mut queues = self.queues.lock();
        if queues.get(&queue.key).is_some_and(|known| Arc::ptr_eq(known, queue)) {
            queues.remove(&queue.key);
        }
    }
}
