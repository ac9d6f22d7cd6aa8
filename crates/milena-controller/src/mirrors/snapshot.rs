//! The inputs for advancing one KafkaMirror: its partitions, the brokers and their progress reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_crds::mirror::{
    Blocker, ComparedPartition, Lag, MirrorIssue, MirrorPlan, MirrorRecords, MirrorReport, Phase,
    ReadyPartition,
};
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_reasons::{Reason, Relayed};
use uuid::Uuid;

use super::{Obstacle, Reports, Switch};
use crate::broker::Liveness;
use crate::controller::Controller;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The parts of a partition's state that a cutover or failback needs.
#[derive(Clone, Copy)]
pub(super) struct Partition<'a> {
    pub(super) key: PartitionKey,
    pub(super) topic: &'a str,
    /// The leader's broker id. `None` if there is no leader, or if the partition is not served because its
    /// state is still being recovered after an etcd restore.
    leader: Option<i32>,
    leader_epoch: i32,
    partition_epoch: i32,
    /// Whether this mirror is copying the partition from the source cluster, that is, whether the `mirror=`
    /// field of the partition's state names this mirror.
    pub(super) follows: bool,
}

impl Partition<'_> {
    pub(super) fn switch(&self, mirror: Option<&Arc<str>>) -> Switch {
        Switch { key: self.key, partition_epoch: self.partition_epoch, mirror: mirror.cloned() }
    }

    /// Returns the leader's broker id, and the partition's identity including its partition epoch. The leader
    /// uses that identity when it reports whether its log matches the source cluster's log. Returns `None` if
    /// there is no leader.
    pub(super) fn leadership(&self) -> Option<(i32, ComparedPartition)> {
        Some((self.leader?, ComparedPartition(self.key.topic_id, self.key.partition, self.partition_epoch)))
    }

    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.key.partition)
    }
}

/// One KafkaMirror's partitions and the brokers' progress reports, at one point in time.
pub(super) struct MirrorSnapshot<'a> {
    /// Partitions of the mirror's topics.
    pub(super) partitions: Vec<Partition<'a>>,
    /// Partitions of the existing topics that the mirror is about to claim.
    pub(super) claimed: Vec<Partition<'a>>,
    /// Ids of the topics in which at least one partition is not being copied from the source cluster by this
    /// mirror.
    local_topics: BTreeSet<Uuid>,
    /// Partitions of `__consumer_offsets` and `__transaction_state`.
    coordinators: Vec<Partition<'a>>,
    /// The brokers that are not known to be dead, each with its progress report for this mirror if it has
    /// sent one.
    brokers: BTreeMap<i32, Option<&'a MirrorReport>>,
    pub(super) has_cluster: bool,
}

/// The partitions that brokers have reported as ready for the next phase of a cutover or failback, as pairs
/// of the reporting broker's id and the partition.
pub(super) struct Ready(BTreeSet<(i32, ReadyPartition)>);

impl Ready {
    /// Returns whether the partition's leader has reported, in its current leader epoch, that the partition
    /// is ready for the next phase of the cutover or failback.
    pub(super) fn has(&self, partition: &Partition<'_>) -> bool {
        let ready = ReadyPartition(partition.key.topic_id, partition.key.partition, partition.leader_epoch);
        partition.leader.is_some_and(|leader| self.0.contains(&(leader, ready)))
    }
}

impl<'a> MirrorSnapshot<'a> {
    pub(super) fn of(
        controller: &'a Controller,
        name: &str,
        records: &MirrorRecords,
        reports: &'a Reports,
    ) -> Self {
        let live = controller.inputs.brokers.iter().filter(|(_, broker)| broker.liveness != Liveness::Dead);
        let report = |id: &i32| reports.get(id)?.iter().find(|report| report.name == name);
        let mut snapshot = Self {
            partitions: Vec::new(),
            claimed: Vec::new(),
            local_topics: BTreeSet::new(),
            coordinators: Vec::new(),
            brokers: live.map(|(id, _)| (*id, report(id))).collect(),
            has_cluster: controller.inputs.cluster.is_some(),
        };
        snapshot.find_partitions(controller, name, records);
        snapshot
    }

    /// Collects the mirror's partitions. A partition belongs to the mirror in either of two cases:
    /// - The `mirror=` field of its state names the mirror. A cutover thus includes the partition even if its
    ///   KafkaTopic has lost the mirror annotation.
    /// - Its KafkaTopic names the mirror, and the partition belongs to no other mirror.
    fn find_partitions(&mut self, controller: &'a Controller, name: &str, records: &MirrorRecords) {
        let flag = format!(" mirror={name}");
        let claims = records.get(name).map(|record| &record.plan.claims.topics);
        let declared = controller.inputs.cluster.as_ref().and_then(|cluster| cluster.restored.as_ref());
        for object in controller.inputs.chunks.objects().values() {
            let held: BTreeSet<&String> =
                object.not_settled(declared.map(|declared| declared.id.as_str())).collect();
            for (key_text, text) in &object.partitions {
                let Ok(key) = key_text.parse::<PartitionKey>() else { continue };
                let Some(owner) = controller.inputs.object_of(key) else { continue };
                let (topic, follows) = (owner.topic_name(), text.ends_with(&flag));
                let is_claimed = claims.is_some_and(|topics| topics.contains(&key.topic_id));
                if !follows {
                    self.local_topics.insert(key.topic_id);
                }
                let list = match topic {
                    OFFSETS_TOPIC | TRANSACTIONS_TOPIC => Some(&mut self.coordinators),
                    _ if follows || owner.mirror() == Some(name) => Some(&mut self.partitions),
                    _ if is_claimed => None,
                    _ => continue,
                };
                let Ok(state) = text.parse::<PartitionState>() else { continue };
                if !follows && state.mirror.as_deref().is_some_and(|other| records.contains_key(other)) {
                    continue;
                }
                let leader = state.leader.filter(|_| !held.contains(key_text));
                let PartitionState { leader_epoch, partition_epoch, .. } = state;
                let partition = Partition { key, topic, leader, leader_epoch, partition_epoch, follows };
                if let Some(list) = list {
                    list.push(partition);
                }
                self.claimed.extend(is_claimed.then_some(partition));
            }
        }
    }

    /// Returns the partitions that follow the source.
    pub(super) fn following(&self) -> impl Iterator<Item = &Partition<'a>> {
        self.partitions.iter().filter(|partition| partition.follows)
    }

    /// Returns the mirror's partitions that are not being copied from the source cluster.
    pub(super) fn not_following(&self) -> impl Iterator<Item = &Partition<'a>> {
        self.partitions.iter().filter(|partition| !partition.follows)
    }

    /// Returns the ids of the topics in which this mirror copies every partition from the source cluster.
    pub(super) fn fully_following_topics(&self) -> BTreeSet<Uuid> {
        self.following().map(|one| one.key.topic_id).filter(|id| !self.local_topics.contains(id)).collect()
    }

    pub(super) fn reports_by_broker(&self) -> impl Iterator<Item = (i32, &'a MirrorReport)> {
        self.brokers.iter().filter_map(|(id, report)| Some((*id, (*report)?)))
    }

    pub(super) fn has_brokers(&self) -> bool {
        !self.brokers.is_empty()
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &'a MirrorReport> {
        self.brokers.values().flatten().copied()
    }

    /// Returns whether every broker that is not dead has learned of the current cutover or failback attempt
    /// (`plan.round`). A broker need not have reached the plan's phase yet.
    pub(super) fn have_all_seen(&self, plan: &MirrorPlan) -> bool {
        self.brokers.values().all(|report| report.is_some_and(|report| report.round == plan.round))
    }

    /// Returns the problems with the mirror that brokers report. Once the cutover is complete, ignores
    /// reports that brokers made in an earlier phase.
    pub(super) fn troubles(&self, plan: &MirrorPlan) -> impl Iterator<Item = &'a MirrorIssue> {
        let counts = move |report: &&MirrorReport| plan.phase != Phase::Here || is_current(report, plan);
        self.reports().filter(counts).flat_map(|report| &report.found.troubles)
    }

    /// Returns the failed checks that block a cutover or failback, as reported by the brokers. After a
    /// cutover, reports from earlier phases are ignored, so that they do not block a failback.
    pub(super) fn blockers(&self, plan: &MirrorPlan) -> impl Iterator<Item = &'a Blocker> {
        let counts = move |report: &&MirrorReport| plan.phase != Phase::Here || is_current(report, plan);
        self.reports().filter(counts).flat_map(|report| &report.found.blockers)
    }

    /// Returns the first problem that would make a cutover or failback lose or corrupt data.
    pub(super) fn blocking_problem(&self, plan: &MirrorPlan) -> Option<Obstacle> {
        let trouble = self.troubles(plan).find(|trouble| trouble.stops_cut)?;
        Some(Obstacle::new(Relayed(&trouble.reason), trouble.message.as_str()))
    }

    /// Returns a `WaitingForBrokers` obstacle unless every broker has reported that it has applied `plan`.
    /// Brokers that lead no mirrored partition must report too, because any broker may become a leader
    /// (safety rule 15).
    pub(super) fn unreported_broker(&self, plan: &MirrorPlan) -> Option<Obstacle> {
        let mut brokers = self.brokers.iter();
        let message = match brokers.find(|(_, report)| !report.is_some_and(|report| is_current(report, plan)))
        {
            Some((id, _)) => format!("broker {id} has not reported on the mirror yet"),
            None if self.brokers.is_empty() => "no broker is running".to_owned(),
            None => return None,
        };
        Some(Obstacle::new(Reason::WaitingForBrokers, message))
    }

    /// Returns a message that says why a cutover or failback cannot enter its next phase yet. Either a broker
    /// reports a pending step, or the mirror is still claiming topics that already existed in this
    /// cluster.
    pub(super) fn awaited(&self) -> Option<&'a str> {
        let claims = (!self.claimed.is_empty()).then_some("the mirror is still claiming existing topics");
        self.reports().find_map(|report| report.found.waits_for.first()).map(String::as_str).or(claims)
    }

    /// Returns a `PartitionsOffline` obstacle if a partition has no leader. A cutover or failback must then
    /// wait, because only a partition's leader can report it as ready.
    pub(super) fn offline_partition(&self, with_coordinators: bool) -> Option<Obstacle> {
        let mut all = self.partitions.iter().chain(self.coordinators.iter().filter(|_| with_coordinators));
        let offline = all.find(|partition| partition.leader.is_none())?;
        let message =
            format!("partition {} has no leader; see its KafkaTopic's status for the reason", offline.name());
        Some(Obstacle::new(Reason::PartitionsOffline, message))
    }

    pub(super) fn ready(&self, plan: &MirrorPlan) -> Ready {
        let current = |(id, report): (&i32, &Option<&'a MirrorReport>)| {
            report.filter(|report| is_current(report, plan)).map(|report| (*id, report))
        };
        let reports = self.brokers.iter().filter_map(current);
        Ready(
            reports
                .flat_map(|(id, report)| report.found.ready.iter().map(move |ready| (id, *ready)))
                .collect(),
        )
    }

    /// Returns a message that describes what the current phase is still waiting for.
    pub(super) fn unfinished(&self, plan: &MirrorPlan) -> Option<String> {
        if let Some(unheard) = self.unreported_broker(plan) {
            return Some(unheard.message);
        }
        if let Some(awaited) = self.awaited() {
            return Some(awaited.to_owned());
        }
        let ready = self.ready(plan);
        // A cutover waits only for the partitions that are still being copied from the source. An earlier
        // cutover may already have switched the others to this cluster.
        let mirrored = self.partitions.iter().filter(|partition| match plan.phase {
            Phase::Draining => false,
            Phase::Holding => partition.follows,
            _ => true,
        });
        let coordinators = self.coordinators.iter().filter(|partition| match plan.phase {
            Phase::Draining => partition.topic == TRANSACTIONS_TOPIC,
            phase => phase == Phase::Holding,
        });
        let mut waiting = mirrored.chain(coordinators).filter(|partition| !ready.has(partition));
        let first = waiting.next()?;
        let what = match (plan.phase, first.topic) {
            (Phase::Draining, _) => "has a transaction that is still open",
            (_, OFFSETS_TOPIC) => "has not taken over its groups from the source yet",
            (_, TRANSACTIONS_TOPIC) => "has not taken over its transactional ids from the source yet",
            (Phase::Returning, _) => "has records that the source lacks, or an open transaction",
            _ => "lacks records from the source or has an open transaction",
        };
        Some(match waiting.count() {
            0 => format!("partition {} {what}", first.name()),
            more => format!("partition {} {what}; {more} more are not ready", first.name()),
        })
    }

    /// Returns the lag of each of the mirror's topics, or `None` for a topic that no broker reports on.
    pub(super) fn lag_by_topic(&self) -> BTreeMap<&'a str, Option<Lag>> {
        let mut all: BTreeMap<&str, Option<Lag>> =
            self.partitions.iter().map(|one| (one.topic, None)).collect();
        for (topic, lag) in self.reports().flat_map(|report| &report.found.lag) {
            if let Some(sum) = all.get_mut(topic.as_str()) {
                sum.get_or_insert_default().add(*lag);
            }
        }
        all
    }

    pub(super) fn lag(&self) -> Lag {
        let mut sum = Lag::default();
        self.lag_by_topic().into_values().flatten().for_each(|lag| sum.add(lag));
        sum
    }
}

fn is_current(report: &MirrorReport, plan: &MirrorPlan) -> bool {
    (report.phase, report.round) == (Some(plan.phase), plan.round)
}
