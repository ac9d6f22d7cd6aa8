//! The totals of topics, partitions and brokers that the KafkaCluster status reports.

use std::collections::{BTreeMap, BTreeSet};

use milena_cluster_protocol::disk_health::DiskFault;
use milena_cluster_protocol::lease::ClusterStop;
use milena_controller::{BalanceStatus, BlockingTopics, Evictable, RebalanceStatus};
use milena_crds::{cluster::MissingTopic, restore::DeclaredRestore, rollback::RollbackReport};

use super::State;

/// The state of topics, partitions and brokers that the cluster status reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Summary {
    /// Number of topics.
    pub topics: i32,
    /// Number of partitions.
    pub partitions: i32,
    /// Partitions without a leader.
    pub offline: i32,
    /// Partitions with an out-of-sync replica.
    pub under_replicated: i32,
    /// Topics that have data but no KafkaTopic.
    pub missing: Vec<MissingTopic>,
    /// Brokers that hold a replica.
    pub brokers_in_use: BTreeSet<i32>,
    /// Brokers that cannot serve some of their partitions, with the number of those partitions if known.
    pub with_offline_partitions: BTreeMap<i32, Option<usize>>,
    /// Number of partitions that are kept without a leader after an etcd restore, until their newest state is
    /// recovered from the brokers.
    pub held: i32,
    /// Brokers that must report their last known partition states before the recovery from an etcd restore
    /// can finish.
    pub awaited: BTreeSet<i32>,
    /// Whether the KafkaCluster's `milena.dev/restored` annotation declares an etcd restore.
    pub declared: bool,
    /// The brokers' combined report about restored resources.
    pub rollback: RollbackReport,
    /// Partitions that are being reassigned.
    pub moving: i32,
    /// Number of replicas that still have to be added, or to move off drained brokers or onto new brokers,
    /// excluding running reassignments.
    pub to_move: i32,
    /// Brokers that have received their share of the partitions since they joined the cluster.
    pub settled: BTreeSet<i32>,
    /// The zone of each drained broker that restores the spread over the zones when it joins again.
    pub returning: BTreeMap<i32, String>,
    /// Bytes that new replicas still have to copy.
    pub bytes: i64,
    /// Partitions that have moved since the reassignments started.
    pub moved: i32,
    /// Number of replicas on each broker that is being drained but keeps running.
    pub draining: BTreeMap<i32, i32>,
    /// Brokers that should receive replicas from the brokers being drained, but are down.
    pub unavailable_receivers: BTreeSet<i32>,
    /// Topics that keep brokers from being drained.
    pub blocking_topics: BlockingTopics,
    /// An explanation if the remaining brokers lack the space for a drain.
    pub drain_shortfall: Option<String>,
    /// The state of the rebalance that the `milena.dev/rebalance` annotation requests.
    pub rebalance: Option<RebalanceStatus>,
    /// Which brokers may be evicted.
    pub evictable: Evictable,
    /// Which brokers may be evicted during a rolling restart.
    pub evictable_in_roll: Evictable,
    /// The state of load balancing. None if there are no brokers to compare.
    pub balance: Option<BalanceStatus>,
    /// The Milena version, if all brokers run the same version.
    pub version: Option<String>,
    /// Whether the operator and all running brokers have registered their public keys in the
    /// `<cluster>-members` object.
    pub has_all_members: bool,
    /// The object storage status that each broker reports.
    pub object_storage: BTreeMap<i32, String>,
    /// `Reason: message` of each broker that has damaged records.
    pub damage: BTreeMap<i32, String>,
    /// The broker that steps aside because of its disk.
    pub sick_disk: Option<(i32, DiskFault)>,
    /// The result of the final restore point, if the whole cluster has stopped.
    pub cluster_stop: Option<ClusterStop>,
}

/// Computes the summary from the cached state.
pub(crate) fn summarize(state: &State) -> Summary {
    let summary = state.controller.summary();
    let size = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let brokers = state.cluster.as_ref().map(|cluster| cluster.spec.broker_ids()).unwrap_or_default();
    let annotations = state.cluster.as_ref().and_then(|cluster| cluster.metadata.annotations.as_ref());
    let unready = state.brokers.unready();
    let summary = Summary {
        topics: size(summary.topics),
        partitions: size(summary.partitions),
        offline: size(summary.offline),
        under_replicated: size(summary.under_replicated),
        missing: summary.missing,
        brokers_in_use: summary.brokers_in_use,
        with_offline_partitions: state
            .brokers
            .with_offline_partitions()
            .iter()
            .map(|(id, offline)| (*id, offline.count()))
            .collect(),
        held: size(summary.held),
        awaited: summary.awaited,
        declared: DeclaredRestore::of(annotations).is_some(),
        rollback: state.controller.rollback_report().clone(),
        moving: size(summary.moving),
        to_move: size(summary.to_move),
        // Report 0 if nothing is being reassigned, because a broker's Lease may still list bytes to send
        // after the last reassignment has finished.
        bytes: if summary.moving > 0 { state.brokers.bytes_to_send() } else { 0 },
        moved: size(summary.moved),
        settled: summary.settled,
        returning: summary.returning,
        draining: summary.draining.into_iter().map(|(id, replicas)| (id, size(replicas))).collect(),
        unavailable_receivers: summary.unavailable_receivers,
        blocking_topics: summary.blocking_topics,
        drain_shortfall: summary.drain_shortfall,
        rebalance: summary.rebalance,
        evictable: state.controller.evictable_pods(&unready, false),
        evictable_in_roll: state.controller.evictable_pods(&unready, true),
        balance: summary.balance,
        version: state.brokers.version(&brokers),
        has_all_members: state.brokers.has_all_members(),
        object_storage: state.brokers.object_storage(),
        damage: state.brokers.damage(),
        sick_disk: state.brokers.sick_disk(),
        cluster_stop: state.brokers.cluster_stop(),
    };
    if state.is_hibernated() {
        // Nothing is expected to be available, and only running brokers could clear these alerts.
        return Summary {
            offline: 0,
            under_replicated: 0,
            held: 0,
            balance: None,
            sick_disk: None,
            ..summary
        };
    }
    summary
}
