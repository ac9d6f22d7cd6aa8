//! Computes the next writes from the controller's state and the changes since the last plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};
use milena_crds::{
    KafkaPartitionsSpec,
    cluster::{Hibernation, MissingTopic},
    elections::{ElectionRequest, ElectionType},
    partition::{PartitionKey, PartitionState},
    topic::KafkaTopicStatus,
};
use milena_reasons::Reason;
use milena_records::deletion;
use uuid::Uuid;

use crate::{
    broker::Liveness,
    controller::{Controller, Inputs, Planner},
    deleted::report_deleted,
    disruption::Evictable,
    election::{Election, ElectionReason},
    election_report::ElectionTally,
    election_requests::{ElectionRequests, HandledElectionRequest},
    leader_handovers::Handover,
    load_balancing::BalanceStatus,
    reassignments::{RebalanceStatus, describe_missing_space},
    recovery::Recovery,
    scale_down::BlockingTopics,
    topic_edits::TopicEdit,
    writes::Writes,
};

/// How long the data of a topic is kept after its KafkaTopic went missing without an observed deletion.
pub(crate) const MISSING_TOPIC_RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// The writes that the controller has decided on. KafkaPartitions objects have priority; statuses do not
/// depend on them and may be written concurrently.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Complete KafkaPartitions objects to create, or to update with the last seen `resourceVersion`.
    pub partitions: Vec<ChunkWrite>,
    /// For each topic whose new partitions span several KafkaPartitions objects, the range of new partitions
    /// in each object, in partition order.
    ///
    /// A failed write must not leave a gap in a topic's partition numbers. So unless the caller stores all
    /// objects atomically, it must write these objects one at a time, and call
    /// [`Controller::remove_runs_after_gaps`] before each write.
    pub runs: Vec<PartitionRun>,
    /// KafkaTopic statuses to write.
    pub topics: Vec<StatusWrite>,
    /// Election request annotations to remove.
    pub handled_election_requests: Vec<HandledElectionRequest>,
    /// The value of the KafkaCluster's `milena.dev/restored` annotation, which declares an etcd restore. Set
    /// once all partition states have been recovered. The caller must then remove the annotation if it still
    /// has this value.
    pub restored: Option<String>,
    /// KafkaTopic annotations to remove because their requests have been handled.
    pub handled_annotations: Vec<HandledAnnotation>,
    /// Changes to the specs of KafkaTopics.
    pub topic_edits: Vec<TopicEdit>,
    /// Events to publish. Those about elections come from [`Controller::report_stored_elections`].
    pub events: Vec<Event>,
}

/// A KafkaPartitions object to write. Pass the response, or the current object after a conflict, to
/// [`Controller::apply_chunk`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkWrite {
    /// Index of the KafkaPartitions object.
    pub chunk: u32,
    /// Whether the object must be created.
    pub create: bool,
    /// The complete spec.
    pub spec: KafkaPartitionsSpec,
}

/// Consecutive new partitions of one topic in one KafkaPartitions object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRun {
    /// Index of the KafkaPartitions object.
    pub chunk: u32,
    /// Id of the topic that the partitions belong to.
    pub topic_id: Uuid,
    /// The partition numbers.
    pub partitions: Range<i32>,
}

/// A KafkaTopic status to write. Call [`Controller::status_done`] after the attempt.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusWrite {
    /// Name of the KafkaTopic.
    pub name: String,
    /// The KafkaTopic's uid, so that a re-created resource with the same name does not get this status.
    pub uid: Option<String>,
    /// The complete status.
    pub status: KafkaTopicStatus,
    /// The topic id to write to the KafkaTopic's topic id annotation, or `None` if the annotation needs no
    /// update. The caller must write the annotation before the status.
    pub id: Option<Uuid>,
    /// The `resourceVersion` that this write is based on.
    pub version: Option<String>,
    /// Whether the number of under-replicated partitions is the only change in the status. The caller may
    /// delay such a write, because under-replication is usually transient.
    pub minor: bool,
}

/// A KafkaTopic annotation whose request has been handled. Remove it if it still has the same value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandledAnnotation {
    /// Name of the KafkaTopic.
    pub topic: String,
    /// The KafkaTopic's uid. It keeps the annotation from being removed from a re-created KafkaTopic with the
    /// same name.
    pub uid: Option<String>,
    /// Name of the annotation to remove.
    pub annotation: &'static str,
    /// The annotation value that was handled.
    pub value: String,
    /// Partitions that now have the replicas that the annotation requested. Before removing the annotation,
    /// the caller must mark them as pinned, so that load-based balancing never moves them.
    pub placed: BTreeSet<i32>,
}

/// An Event to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Name of the KafkaTopic, or `None` for an Event on the KafkaCluster.
    pub topic: Option<String>,
    /// Whether the Event is a warning.
    pub warning: bool,
    /// The Event's reason.
    pub reason: Reason,
    /// What happened and what to do.
    pub message: String,
}

/// Cluster-wide statistics for the KafkaCluster's status.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Summary {
    /// Number of KafkaTopics.
    pub topics: usize,
    /// Number of partitions.
    pub partitions: usize,
    /// Number of partitions without a leader.
    pub offline: usize,
    /// Number of partitions with a replica that is not in sync.
    pub under_replicated: usize,
    /// Number of soft-deleted topics.
    pub deleted: usize,
    /// Topics that have data but no KafkaTopic.
    pub missing: Vec<MissingTopic>,
    /// Brokers that host a replica and therefore cannot be removed.
    pub brokers_in_use: BTreeSet<i32>,
    /// Number of partitions that are being reassigned.
    pub moving: usize,
    /// Number of replicas that still have to be added, or to move off drained brokers or onto new brokers,
    /// excluding running reassignments.
    pub to_move: usize,
    /// Number of reassignments completed so far. Reset to 0 when nothing is left to move.
    pub moved: usize,
    /// Number of replicas left on each broker that is being drained but will keep running, by broker id.
    pub draining: BTreeMap<i32, usize>,
    /// While brokers are being drained: the brokers that should receive their replicas but are down.
    pub unavailable_receivers: BTreeSet<i32>,
    /// Topics that keep brokers from being drained.
    pub blocking_topics: BlockingTopics,
    /// Brokers that have received their share of partitions after joining the cluster. The caller must save
    /// them in the KafkaCluster's status.
    pub settled: BTreeSet<i32>,
    /// The zone of each drained broker that restores the spread over the zones when it joins again. The caller saves
    /// them in the KafkaCluster's status.
    pub returning: BTreeMap<i32, String>,
    /// Number of partitions that have no leader because their state is still being recovered after an etcd
    /// restore.
    pub held: usize,
    /// Brokers that have yet to report their last known partition states after an etcd restore. The affected
    /// partitions have no leader until they do.
    pub awaited: BTreeSet<i32>,
    /// The brokers that may be evicted.
    pub evictable: Evictable,
    /// The status of load-based balancing, or `None` if there are no brokers to compare.
    pub balance: Option<BalanceStatus>,
    /// The state of the rebalance that [`Controller::request_rebalance`] asked for.
    pub rebalance: Option<RebalanceStatus>,
    /// An explanation if a drain is on hold because the remaining brokers lack the space for it.
    pub drain_shortfall: Option<String>,
}

impl Controller {
    /// Returns the writes to execute. `now` is the wall clock time.
    ///
    /// Everything in the plan counts as in flight. A status is planned again only after
    /// [`Controller::status_done`], and a KafkaPartitions object only after [`Controller::apply_chunk`] or
    /// [`Controller::chunk_failed`].
    pub fn plan(&mut self, now: Timestamp) -> Plan {
        let completed_moves = self.inputs.chunks.take_completed_moves();
        let (plan, reordered) = self.planner.plan(&self.inputs, completed_moves, now);
        self.inputs.chunks.await_leaders(reordered);
        if self.inputs.cluster.is_some() {
            self.inputs.confirmed.clear();
        }
        self.evictable = self.find_evictable();
        plan
    }

    fn to_move(&self) -> usize {
        let view = self.inputs.cluster.as_ref().map(|cluster| self.inputs.view(cluster));
        view.map_or(0, |view| self.planner.placer.reassignments.replicas_to_move(&view))
    }

    /// Removes new partitions from `write` if the partition before them is neither stored nor part of
    /// `write`. A later plan creates them again.
    ///
    /// Storing them would leave a gap in the topic's partition numbers. The controller treats a gap as a
    /// partition whose state was lost, and never re-creates such a partition because that would reset its
    /// epochs.
    pub fn remove_runs_after_gaps(&self, write: &mut ChunkWrite, runs: &[PartitionRun]) {
        let ChunkWrite { chunk, spec, .. } = write;
        for run in runs.iter().filter(|run| run.chunk == *chunk && run.partitions.start > 0) {
            let key = |partition| PartitionKey { topic_id: run.topic_id, partition }.to_string();
            let previous = key(run.partitions.start.saturating_sub(1));
            let mut stored = self.inputs.chunks.chunks_of(run.topic_id).filter_map(|chunk| self.chunk(chunk));
            if spec.partitions.contains_key(&previous)
                || stored.any(|it| it.partitions.contains_key(&previous))
            {
                continue;
            }
            for key in run.partitions.clone().map(key) {
                spec.partitions.remove(&key);
                spec.held.remove(&key);
            }
        }
    }

    /// Reports that the write of a KafkaPartitions object was deferred, failed or has an unknown outcome, so that
    /// its changes are planned again (safety rule 1: a proposed change is retried, never withdrawn). If the write
    /// was sent, first read the object again and pass it to [`Controller::apply_chunk`].
    pub fn chunk_failed(&mut self, write: &ChunkWrite) {
        self.planner.dirty_chunks.insert(write.chunk);
        let there: BTreeSet<Uuid> = write.spec.partitions.keys().filter_map(|key| topic_of(key)).collect();
        for id in there {
            self.planner.dirty.extend(self.inputs.ids.get(&id).into_iter().flatten().cloned());
        }
        // The failed write may also have recorded topics as soft-deleted, so plan those deletions again too.
        let deleted_objects = self
            .planner
            .deleted_objects
            .keys()
            .filter(|id| self.inputs.chunks.chunks_of(**id).any(|chunk| chunk == write.chunk));
        self.planner.pending_deletions.extend(deleted_objects.copied());
        for id in write.spec.deleted.keys().filter_map(|id| Uuid::parse_str(id).ok()) {
            let has_partitions = self.inputs.chunks.chunks_of(id).any(|chunk| chunk == write.chunk);
            let is_recorded = || {
                self.inputs
                    .chunks
                    .objects()
                    .values()
                    .any(|object| object.deleted.contains_key(&id.to_string()))
            };
            if has_partitions || (self.planner.deletion_was_observed(id) && !is_recorded()) {
                self.planner.pending_deletions.insert(id);
            }
        }
    }

    /// Returns cluster-wide statistics.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let totals = self.inputs.chunks.totals();
        let reassignments = &self.planner.placer.reassignments;
        let missing = self.planner.orphans.iter().filter_map(|(id, since)| Some((id, since.as_ref()?)));
        let leaving = self.inputs.cluster.iter().flat_map(|cluster| &cluster.leaving);
        Summary {
            topics: self.inputs.topics.len(),
            partitions: totals.partitions,
            offline: totals.offline + self.inputs.chunks.held_with_leader(None),
            under_replicated: totals.under_replicated,
            moving: totals.moving,
            to_move: self.to_move(),
            moved: reassignments.moved,
            draining: leaving.map(|id| (*id, self.inputs.chunks.in_use(*id))).collect(),
            unavailable_receivers: reassignments.unavailable_receivers(),
            blocking_topics: self.drain_blockers(),
            settled: reassignments.settled.clone(),
            returning: reassignments.returning.clone(),
            deleted: self.inputs.chunks.deleted().len(),
            missing: missing.map(|(id, since)| self.missing_topic(*id, since)).collect(),
            brokers_in_use: self.inputs.chunks.brokers_in_use(),
            held: self.inputs.chunks.objects().values().map(|object| object.held.len()).sum(),
            awaited: self.awaited(),
            evictable: self.evictable,
            balance: self.planner.placer.load_balancer.balance_status(),
            rebalance: reassignments.rebalance_status(totals.moving),
            drain_shortfall: describe_missing_space(&reassignments.blockers.missing_space),
        }
    }

    /// Returns the next time at which [`Controller::plan`] must be called even without new input. That is the
    /// earliest of these:
    /// - A missing or soft-deleted topic expires.
    /// - New topics stop waiting for brokers.
    /// - A preferred leader election is due.
    /// - Leaders that have not woken from a hibernation are replaced.
    /// - An automatic election stops waiting for log end offsets.
    /// - Brokers must be polled for their load.
    /// - The planning of a large topic, drain, join or rebalance continues.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let missing = self
            .planner
            .orphans
            .iter()
            .filter(|(id, _)| !self.planner.is_expiry_suspended(&self.inputs, **id));
        let kept =
            missing.filter_map(|(_, since)| since.as_ref()?.0.checked_add(MISSING_TOPIC_RETENTION).ok());
        let startup_wait =
            self.planner.placer.startup_wait.deadline().filter(|_| !self.planner.waiting.is_empty());
        let disks = self.planner.disks.deadline().filter(|_| !self.planner.waiting.is_empty());
        let deleted = self.planner.next_expiry(&self.inputs);
        kept.chain(startup_wait)
            .chain(disks)
            .chain(self.planner.automatic_elections_deadline(&self.inputs))
            .chain(self.planner.leader_hold.deadline())
            .chain(deleted)
            .chain(self.planner.next_recovery_deadline())
            .chain(self.planner.placer.load_balancer.deadline())
            .chain(self.planner.placer.planning_deadline())
            .min()
    }

    fn missing_topic(&self, id: Uuid, since: &Time) -> MissingTopic {
        MissingTopic {
            topic_id: id.as_hyphenated().to_string(),
            partitions: i32::try_from(self.inputs.chunks.partitions(id).len()).unwrap_or(i32::MAX),
            since: since.clone(),
            keep_until: Time(since.0.checked_add(MISSING_TOPIC_RETENTION).unwrap_or(Timestamp::MAX)),
        }
    }
}

impl Planner {
    /// Computes a plan. `completed_moves` is the number of reassignments that have finished since the last plan.
    /// Also returns [`Writes::reordered`].
    fn plan(&mut self, inputs: &Inputs, completed_moves: usize, now: Timestamp) -> (Plan, Vec<PartitionKey>) {
        let (mut plan, mut has_elections) = (Plan::default(), false);
        self.update_handovers(inputs);
        self.expire_recovery_waits(now);
        for PartitionKey { topic_id, partition } in
            self.placer.load_balancer.follow_moves(&inputs.chunks, &mut plan.events, now)
        {
            self.request_elections(
                inputs,
                topic_id,
                [ElectionRequest { kind: ElectionType::Preferred, partition, leader_epoch: None }],
            );
        }
        let mut requests = self.collect_election_requests(inputs);
        let is_due = self.enable_automatic_elections(inputs, &mut requests, now);
        if self.leader_hold.update(inputs, now) {
            self.dirty_chunks.extend(inputs.chunks.objects().keys());
        }
        let mut writes = Writes::new(&inputs.chunks, &inputs.name, now);
        if inputs.cluster.is_some() {
            for chunk in &self.dirty_chunks {
                inputs.discount_sleep(*chunk, &mut writes);
            }
            let tally = self.hold_elections(inputs, &mut writes, &requests);
            self.finish_election_requests(inputs, &requests, &tally, &mut plan);
            if is_due && requests.reached_preferred_limit() {
                self.rebalance = self.rebalance.schedule_by(now);
            }
            has_elections = !tally.changed.is_empty();
            plan.restored = inputs.completed_restore();
            plan.events.extend(tally.hold_events());
            self.unreported.extend(tally.changed);
            self.mirrored.switch_partitions(&inputs.chunks, &mut writes);
        }
        self.report_missing_topics(inputs, &mut writes, &mut plan.events, now);
        let view = inputs.cluster.as_ref().map(|cluster| inputs.view(cluster));
        if view.as_ref().is_some_and(|view| self.placer.begin_plan(view, &mut writes)) {
            self.dirty.extend(self.waiting.iter().cloned());
        }
        self.wait_for_disk_topics(inputs, now);
        inputs.mark_client_deletions(&mut writes);
        self.expire_deleted_topics(inputs, &mut writes, now);
        inputs.drop_lost_topics(&mut writes);
        let mut kept = Vec::new();
        for id in std::mem::take(&mut self.pending_deletions) {
            self.record_deletion(inputs, id, &mut writes, now, &mut kept);
        }
        report_deleted(kept, inputs, now, &mut plan);
        for name in std::mem::take(&mut self.dirty) {
            self.reconcile_topic(inputs, &name, &mut writes, &mut plan, now);
        }
        match view {
            Some(view) => self.placer.finish_plan(&view, &mut writes, has_elections, completed_moves),
            None => self.placer.reset(0),
        }
        plan.runs = std::mem::take(&mut writes.runs);
        let reordered = std::mem::take(&mut writes.reordered);
        plan.partitions = writes.finish(&self.absent);
        (plan, reordered)
    }

    /// Reports topics that have data but no KafkaTopic. Their data is deleted only on request or after
    /// [`MISSING_TOPIC_RETENTION`] (safety rule 12).
    fn report_missing_topics(
        &mut self,
        inputs: &Inputs,
        writes: &mut Writes<'_>,
        events: &mut Vec<Event>,
        now: Timestamp,
    ) {
        let Some(cluster) = &inputs.cluster else { return };
        // The operator did not see these deletions, but a broker reports them.
        let deleted: BTreeSet<Uuid> =
            self.orphans.keys().copied().filter(|id| inputs.was_deleted_through_broker(*id)).collect();
        self.pending_deletions.extend(&deleted);
        let suspended: BTreeSet<Uuid> =
            self.orphans.keys().copied().filter(|id| self.is_expiry_suspended(inputs, *id)).collect();
        let is_restored = cluster.restored.is_some() || inputs.rollback.rolled_back;
        let is_awake = cluster.hibernation == Hibernation::Awake;
        for (id, since) in self.orphans.iter_mut().filter(|(id, _)| !deleted.contains(*id)) {
            let reported = cluster.missing.get(id).cloned();
            let new = since.is_none() && reported.is_none();
            let since = since.get_or_insert(reported.unwrap_or(Time(now)));
            if new {
                events.push(missing_topic_event(*id));
            }
            // `since` is the time at which the topic went missing. After an etcd restore it comes from the
            // backup, and may be so old that the topic's data would be deleted at once. Reset it to the
            // current time, but at most once per hour, because each reset causes a status write. The same
            // applies to a hibernation.
            if (is_restored || !is_awake) && now.duration_since(since.0).as_hours() > 0 {
                *since = Time(now);
            }
            let is_due = now.duration_since(since.0) >= MISSING_TOPIC_RETENTION;
            let is_over = deletion::may_purge_topic(is_due, suspended.contains(id));
            if is_over || cluster.drop.contains(id) {
                writes.delete(*id);
            }
        }
    }

    /// Runs elections in every KafkaPartitions object that changed or is affected by a broker change.
    fn hold_elections(
        &mut self,
        inputs: &Inputs,
        writes: &mut Writes<'_>,
        requests: &ElectionRequests,
    ) -> ElectionTally {
        let mut tally = ElectionTally::default();
        for chunk in std::mem::take(&mut self.dirty_chunks) {
            let Some(before) = writes.before(chunk) else { continue };
            self.elect_in(inputs, chunk, before, writes, requests, &mut tally);
        }
        tally
    }

    fn elect_in(
        &mut self,
        inputs: &Inputs,
        chunk: u32,
        before: &KafkaPartitionsSpec,
        writes: &mut Writes<'_>,
        requests: &ElectionRequests,
        tally: &mut ElectionTally,
    ) {
        let Some(held) = self.hold_restored(inputs, chunk, before, writes, requests, tally) else { return };
        let mut leaders = held.leaders;
        let mut heard = self.recoveries.remove(&chunk).unwrap_or_default();
        let mut waiting = BTreeMap::new();
        let earlier_handovers = self.leader_handovers.remove(&chunk).unwrap_or_default();
        let elected_in: BTreeMap<i32, i64> =
            before.broker_epochs.iter().filter_map(|(id, epoch)| Some((id.parse().ok()?, *epoch))).collect();
        for (name, text) in &before.partitions {
            let (Ok(key), Ok(state)) = (name.parse::<PartitionKey>(), text.parse::<PartitionState>()) else {
                continue;
            };
            if held.partitions.contains(&key) {
                continue;
            }
            if self.leader_hold.applies_to(&state, &inputs.brokers) {
                leaders.extend(state.leader);
                continue;
            }
            let elected_in = state.leader.and_then(|id| elected_in.get(&id)).copied();
            let ballot = Election { key, state: &state, brokers: &inputs.brokers, elected_in };
            let earlier = earlier_handovers.get(&key).copied().filter(|handover| handover.applies_to(&state));
            let (mut found, recovery) =
                inputs.elect(&ballot, requests, earlier, heard.remove(&key), writes.now);
            waiting.extend(recovery.map(|recovery| (key, recovery)));
            if let Some((next, why)) = &found
                && let Some(handover) = Handover::before(&ballot, next, *why, earlier)
            {
                self.leader_handovers.entry(chunk).or_default().insert(key, handover);
                if !handover.is_finished() {
                    tally.pending.push(key);
                    found = None;
                }
            }
            let Some((next, why)) = found else {
                leaders.extend(state.leader);
                if let Some(next) = inputs.remove_dead(key, &state) {
                    writes.replace(chunk, name, &next);
                }
                if state.leader.is_none() {
                    if requests.is_unclean(&ballot) && !ballot.candidates().is_empty() {
                        tally.pending.push(key);
                    }
                    // Reconcile the KafkaTopic, because its status explains why the partition has no leader
                    // and that reason may have changed.
                    self.dirty.extend(inputs.ids.get(&key.topic_id).into_iter().flatten().cloned());
                }
                continue;
            };
            let next = inputs.without_dead(key, next);
            leaders.extend(next.leader);
            tally.count(key, &next, inputs.reported_reason(&state, why));
            writes.replace(chunk, name, &next);
        }
        if !waiting.is_empty() {
            self.recoveries.insert(chunk, waiting);
        }
        let epochs = leaders.into_iter().filter_map(|id| {
            let known = before.broker_epochs.get(&id.to_string()).copied();
            let broker = inputs.brokers.get(&id).filter(|broker| broker.liveness == Liveness::Alive);
            Some((id.to_string(), broker.map(|broker| broker.epoch).or(known)?))
        });
        let epochs: BTreeMap<String, i64> = epochs.collect();
        if epochs != before.broker_epochs {
            writes.object(chunk).broker_epochs = epochs;
        }
    }
}

impl Inputs {
    /// Returns a partition's next state if an election changes it, and the comparison of logs to continue with.
    fn elect(
        &self,
        ballot: &Election<'_>,
        requests: &ElectionRequests,
        handover: Option<Handover>,
        recovery: Option<Recovery>,
        now: Timestamp,
    ) -> (Option<(PartitionState, ElectionReason)>, Option<Recovery>) {
        let has_begun = handover.is_some_and(|handover| handover.is_preferred());
        let has_moved = self.chunks.awaiting_leader().contains(&ballot.key);
        let needed = ballot.decide(&requests.skipped_brokers);
        let clean = needed.or_else(|| requests.elect_preferred(ballot, has_begun, has_moved));
        if clean.is_some() || ballot.state.leader.is_some() {
            return (clean, None);
        }
        let is_automatic = !ballot.recovers_soon() && self.allows_unclean(ballot.key.topic_id);
        let is_unclean = is_automatic || requests.is_unclean(ballot);
        let Some(mut recovery) = ballot.comparison(recovery, is_unclean) else { return (None, None) };
        let mut found = ballot.recover(&mut recovery, now);
        if found.is_none() && is_unclean {
            found = ballot.elect_most_complete(&mut recovery, is_automatic, now);
        }
        if recovery.request_missed_deletion(found.as_ref().and_then(|(next, _)| next.leader)) {
            found = None;
        }
        (found, Some(recovery))
    }
}

fn topic_of(key: &str) -> Option<Uuid> {
    key.parse::<PartitionKey>().ok().map(|key| key.topic_id)
}

fn missing_topic_event(id: Uuid) -> Event {
    let message = format!(
        "the KafkaTopic with topic id {id} is missing, but no deletion was observed. Its data is kept for 24 hours. To keep \
         the topic, create a KafkaTopic with the annotation {}: {id}. To delete the data now, set the annotation {}: {id} on \
         the KafkaCluster",
        milena_crds::names::TOPIC_ID,
        milena_crds::names::DROP_TOPICS,
    );
    Event { topic: None, warning: true, reason: Reason::TopicMissing, message }
}
