//! The totals of topics, partitions and brokers that the KafkaCluster status reports.

use std::collections::{BTreeMap, BTreeSet};

use milena_controller::{BalanceStatus, Evictable};
use milena_crds::cluster::MissingTopic;
use milena_crds::restore::Declared;

use super::State;

/// What the partitions' task knows that the status of the cluster tells.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Summary {
    /// Topics of the cluster.
    pub topics: i32,
    /// Partitions of those.
    pub partitions: i32,
    /// Partitions without a leader.
    pub offline: i32,
    /// Partitions of which some replica is not in sync.
    pub under_replicated: i32,
    /// Topics that were found missing.
    pub missing: Vec<MissingTopic>,
    /// Brokers that hold a replica.
    pub brokers_in_use: BTreeSet<i32>,
    /// Brokers that cannot serve some of their partitions, with how many that are, where that can be told.
    pub troubled: BTreeMap<i32, Option<usize>>,
    /// Partitions that are held since etcd was restored.
    pub held: i32,
    /// Brokers that are waited for there.
    pub awaited: BTreeSet<i32>,
    /// A restore of etcd is declared.
    pub declared: bool,
    /// Partitions that move.
    pub moving: i32,
    /// Replicas that are still to leave a broker, or to go to one that joins.
    pub to_move: i32,
    /// Brokers that have had their share of partitions.
    pub settled: BTreeSet<i32>,
    /// Bytes that replicas which are being added lack.
    pub bytes: i64,
    /// Partitions that have moved since moves began.
    pub moved: i32,
    /// How many brokers are to have partitions.
    pub staying: i32,
    /// By broker that is to be emptied, although it is to run: how many replicas it has.
    pub emptying: BTreeMap<i32, i32>,
    /// Brokers that are to take what leaves others, and are away.
    pub away: BTreeSet<i32>,
    /// Topics that keep brokers from leaving: they have more replicas than there are brokers left.
    pub stuck: Vec<String>,
    /// Topics that keep brokers from leaving: they are paused.
    pub left_alone: Vec<String>,
    /// Which brokers may be evicted.
    pub evictable: Evictable,
    /// How the balance by load stands; none where there are no brokers to compare.
    pub balance: Option<BalanceStatus>,
    /// The version that every broker runs, if it is one.
    pub version: Option<String>,
    /// Brokers and the operator know each other by what nobody else may write.
    pub has_all_members: bool,
    /// What brokers say of their bucket.
    pub object_storage: BTreeMap<i32, String>,
}

/// What the cluster's status tells of topics, partitions and brokers.
pub fn summarize(state: &State) -> Summary {
    let summary = state.controller.summary();
    let size = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let brokers = state.cluster.as_ref().map(|cluster| cluster.spec.broker_ids()).unwrap_or_default();
    let annotations = state.cluster.as_ref().and_then(|cluster| cluster.metadata.annotations.as_ref());
    Summary {
        topics: size(summary.topics),
        partitions: size(summary.partitions),
        offline: size(summary.offline),
        under_replicated: size(summary.under_replicated),
        missing: summary.missing,
        brokers_in_use: summary.brokers_in_use,
        troubled: state.brokers.troubled().iter().map(|(id, offline)| (*id, offline.count())).collect(),
        held: size(summary.held),
        awaited: summary.awaited,
        declared: Declared::of(annotations).is_some(),
        moving: size(summary.moving),
        to_move: size(summary.to_move),
        // What a Lease says may be older than that nothing moves any more.
        bytes: if summary.moving > 0 { state.brokers.bytes_to_send() } else { 0 },
        moved: size(summary.moved),
        settled: summary.settled,
        staying: size(summary.staying),
        emptying: summary.emptying.into_iter().map(|(id, replicas)| (id, size(replicas))).collect(),
        away: summary.away,
        stuck: summary.stuck,
        left_alone: summary.left_alone,
        evictable: summary.evictable,
        balance: summary.balance,
        version: state.brokers.version(&brokers),
        has_all_members: state.brokers.has_all_members(),
        object_storage: state.brokers.object_storage(),
    }
}
