//! Recovers partition states after etcd was restored from a backup (safety rule 13).
//!
//! The restored partition states may be older than the states that brokers have already acted on, so no
//! election may be based on them. The operator marks the partitions as *on hold* in their KafkaPartitions
//! objects, which also stops brokers from serving them. It then asks every replica for its last known state.
//! When all have responded, it stores the latest state with higher epochs than any that were reported.
//!
//! The same process applies to a new topic that adopts the logs of an earlier topic, and to a KafkaPartitions
//! object that was re-created from a backup of Kubernetes resources.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use milena_cluster_protocol::known_states::PartitionRequest;
use milena_crds::KafkaPartitionsSpec;
use milena_crds::elections::ElectionType;
use milena_crds::partition::{Generation, MAX_REPLICAS, PartitionKey, PartitionState, RememberedState};
use milena_crds::restore::COPIED;
use milena_reasons::Reason;
use uuid::Uuid;

use crate::broker::Liveness;
use crate::chunks::StoredPartition;
use crate::controller::{Controller, Inputs, Planner};
use crate::election::{Election, ElectionReason};
use crate::election_report::ElectionTally;
use crate::election_requests::ElectionRequests;
use crate::status::TopicReadiness;
use crate::writes::Writes;

/// Assumed upper bound on a partition's elections between a backup and its restore. A restored partition's
/// leader epoch is raised by this much. Otherwise its tiered storage manifest could name a higher epoch from
/// after the backup, which would fence the new leader (safety rule 16).
const EPOCHS_SINCE_BACKUP: i32 = 10_000;

/// The reason that is stored with a partition that is on hold because its topic adopts existing logs. Such a
/// topic was created with the id of an earlier topic, whose logs are still on the brokers.
pub(crate) const ADOPTED: &str = "adopted";

/// Partitions that are not served until their latest state is recovered from the brokers, grouped by the
/// number of the KafkaPartitions object that stores them.
pub(crate) type Restores = BTreeMap<u32, BTreeMap<PartitionKey, Restore>>;

/// A partition that is on hold until its latest state is recovered, with the states that brokers have
/// reported.
#[derive(Clone, Debug)]
pub(crate) struct Restore {
    /// Leader epoch and partition epoch of the stored state.
    stored: (i32, i32),
    heard: BTreeMap<i32, (Generation, RememberedState)>,
    /// Brokers that have not yet reported the last state that they know of this partition.
    missing: BTreeSet<i32>,
    /// Whether the partition's KafkaPartitions object was re-created from a backup of Kubernetes resources.
    /// The stored state may then be either older or newer than the data on the brokers' volumes.
    is_copy: bool,
    /// Number of leader epochs to skip when the partition's state is recovered. Leaders may have used these
    /// epochs after the backup was taken, even if no broker remembers them.
    skipped_epochs: i32,
}

/// The partitions of one KafkaPartitions object that elections must skip because they are on hold.
#[derive(Debug, Default)]
pub(crate) struct Held {
    pub(crate) partitions: BTreeSet<PartitionKey>,
    /// The brokers that lead these partitions according to the stored state, or to the recovered state if
    /// there is one.
    pub(crate) leaders: BTreeSet<i32>,
}

impl Restore {
    fn new(state: &PartitionState) -> Self {
        Self {
            stored: state.epochs(),
            heard: BTreeMap::new(),
            missing: BTreeSet::new(),
            is_copy: false,
            skipped_epochs: 0,
        }
    }

    fn is_remembered(&self) -> bool {
        self.heard.values().any(|(_, heard)| heard.state.is_some())
    }

    /// Returns the latest state that any broker knows, or the stored state if no broker knows a newer one.
    fn newest<'a>(&'a self, stored: &'a PartitionState) -> &'a PartitionState {
        let remembered = self.heard.values().filter_map(|(_, heard)| heard.state.as_ref());
        let newest = remembered.max_by_key(|state| state.epochs());
        // A broker's state that is older than the stored state is normally ignored. There is one exception:
        // the KafkaPartitions object was restored from a backup, and the brokers' volumes were restored from
        // even older snapshots. Only the brokers' state then names the replicas that actually have the
        // records.
        //
        // Restoring a volume changes its log generation, so all of those replicas count as possibly having
        // lost records. The replica with the longest log is therefore elected, and the possible data loss is
        // reported (safety rule 8).
        let is_of_volumes = |newest| self.is_copy && self.has_lost_logs(stored) && self.has_lost_logs(newest);
        newest.filter(|newest| !stored.is_successor_of(newest) || is_of_volumes(newest)).unwrap_or(stored)
    }

    /// Returns whether all ISR and ELR members of `state` that have responded may have lost records. A member
    /// may have lost records if it reports a different log generation than `state` has for it.
    fn has_lost_logs(&self, state: &PartitionState) -> bool {
        let mut members = state.isr.iter().chain(&state.elr);
        members.all(|member| self.heard.get(&member.broker).is_none_or(|(now, _)| *now != member.generation))
    }

    /// Builds the recovered partition state: the newest known state, with epochs above all that brokers
    /// reported, and with a leader elected if possible.
    fn recovered_state(&self, ballot: &Election<'_>) -> Option<(PartitionState, ElectionReason)> {
        let named = self.heard.values().flat_map(|(_, heard)| {
            let state = heard.state.as_ref().map(PartitionState::epochs);
            state.into_iter().chain([(heard.refuses, 0)])
        });
        let skipped = (ballot.state.leader_epoch.saturating_add(self.skipped_epochs), 0);
        let back =
            self.newest(ballot.state).restore_above(named.chain([ballot.state.epochs(), skipped])).ok()?;
        let elected = Election { state: &back, ..*ballot }.decide(&BTreeSet::new());
        let why =
            if self.missing.is_empty() { ElectionReason::Restored } else { ElectionReason::RestoredWithout };
        Some(match elected {
            Some((next, ElectionReason::Recovered)) => (next, ElectionReason::Recovered),
            Some((next, _)) => (next, why),
            None => (back, why),
        })
    }
}

impl Controller {
    /// Returns the requests for last known partition states that the caller should send to each broker. Keep
    /// asking until the result is empty.
    #[must_use]
    pub fn wanted_known_states(&self) -> BTreeMap<i32, Vec<(PartitionKey, PartitionRequest)>> {
        let mut wanted = self.stale_state_requests();
        for (key, restore) in self.planner.restores.values().flatten() {
            let question = PartitionRequest { leader_epoch: restore.stored.0, refuse: true };
            for id in restore.missing.iter().filter(|id| self.inputs.is_alive(**id)) {
                wanted.entry(*id).or_default().push((*key, question));
            }
        }
        wanted
    }

    /// Applies a broker's last known state of a partition. A response to a request for an older stored state
    /// is ignored.
    pub fn apply_known_state(
        &mut self,
        broker: i32,
        generation: Generation,
        key: PartitionKey,
        known: RememberedState,
    ) {
        self.compare_known_state(broker, key, &known);
        for (chunk, restores) in &mut self.planner.restores {
            let Some(restore) = restores.get_mut(&key) else { continue };
            if known.refuses >= restore.stored.0 {
                restore.heard.insert(broker, (generation, known));
                self.planner.dirty_chunks.insert(*chunk);
            }
            return;
        }
    }

    /// Cancels the pending deletion of every topic in `copy`, a KafkaPartitions object that was re-created
    /// from a backup. The controller may have seen these topics' KafkaTopics being deleted before the
    /// restore. Their data must be kept, because the KafkaTopics are about to be restored from the same
    /// backup.
    pub fn forget_deletions(&mut self, copy: &KafkaPartitionsSpec) {
        for key in copy.partitions.keys().filter_map(|key| key.parse::<PartitionKey>().ok()) {
            self.planner.pending_deletions.remove(&key.topic_id);
            self.planner.forget_deletion(key.topic_id);
        }
    }

    /// Returns the last applied version of a KafkaPartitions object.
    #[must_use]
    pub fn chunk(&self, chunk: u32) -> Option<&KafkaPartitionsSpec> {
        self.inputs.chunks.objects().get(&chunk)
    }

    /// Returns the brokers that must report their last known states before the partitions on hold can be
    /// recovered.
    pub(crate) fn awaited(&self) -> BTreeSet<i32> {
        self.planner
            .restores
            .values()
            .flatten()
            .flat_map(|(_, restore)| restore.missing.iter().copied())
            .collect()
    }
}

impl Planner {
    /// Stops partitions from being served (puts them on hold) if their stored state may be outdated, and
    /// recovers their latest states from the brokers.
    ///
    /// Returns the partitions that leader elections must skip. Returns `None` if a broker has reported that a
    /// state in this KafkaPartitions object is outdated, and has not sent its own state yet. No partition of
    /// the object may have an election until it has.
    pub(crate) fn hold_restored(
        &mut self,
        inputs: &Inputs,
        chunk: u32,
        object: &KafkaPartitionsSpec,
        writes: &mut Writes<'_>,
        requests: &ElectionRequests,
        tally: &mut ElectionTally,
    ) -> Option<Held> {
        let older = self.find_stale_states(inputs, chunk, object)?;
        let declared = inputs.cluster.as_ref().and_then(|cluster| cluster.restored.as_ref());
        let declared = declared.map(|declared| declared.id.clone());
        let is_noted = declared.as_deref().unwrap_or_default() == object.restored;
        if older.is_empty() && object.held.is_empty() && is_noted {
            self.restores.remove(&chunk);
            return Some(Held::default());
        }
        if !is_noted {
            self.record_declared_restore(chunk, object, declared.as_deref(), writes, tally);
        }
        let mut held = Held::default();
        let (mut before, mut after) = (self.restores.remove(&chunk).unwrap_or_default(), BTreeMap::new());
        for name in object.not_settled(declared.as_deref()) {
            let Some((key, state)) = parse(object, name) else { continue };
            held.partitions.insert(key);
            // If an administrator has declared an etcd restore, do not query the brokers until that is
            // recorded in the KafkaPartitions object. A broker reports its last known state only after it has
            // seen in that object that the partition is on hold.
            let next = (is_noted || declared.is_none()).then(|| {
                let known = before.remove(&key).filter(|restore| restore.stored == state.epochs());
                let mut restore = known.unwrap_or_else(|| Restore::new(&state));
                restore.is_copy = object.held.get(name).is_some_and(|why| why == COPIED);
                let has_bucket = inputs.cluster.as_ref().is_some_and(|cluster| cluster.has_bucket);
                let is_adopted = object.held.get(name).is_some_and(|why| why == ADOPTED);
                // Adopted logs may come from volume snapshots too.
                let may_be_outdated = restore.is_copy || is_adopted;
                restore.skipped_epochs = if may_be_outdated && has_bucket { EPOCHS_SINCE_BACKUP } else { 0 };
                let next = self.recover_state(inputs, key, &state, &mut restore, is_adopted, requests);
                after.insert(key, restore);
                next
            });
            match next.flatten() {
                None => held.leaders.extend(state.leader),
                Some((next, why)) => {
                    held.leaders.extend(next.leader);
                    tally.count(key, &next, why);
                    writes.replace(chunk, name, &next);
                    writes.object(chunk).held.remove(name);
                }
            }
        }
        for (key, broker) in older {
            let name = key.to_string();
            held.partitions.insert(key);
            held.leaders.extend(parse(object, &name).and_then(|(_, state)| state.leader));
            writes.object(chunk).held.insert(name, format!("broker {broker}"));
            tally.found_older += 1;
        }
        if !after.is_empty() {
            self.restores.insert(chunk, after);
        }
        let topics: BTreeSet<Uuid> = held.partitions.iter().map(|key| key.topic_id).collect();
        for id in topics {
            self.dirty.extend(inputs.ids.get(&id).into_iter().flatten().cloned());
        }
        Some(held)
    }

    /// Copies the id of the etcd restore that an administrator has declared (with the KafkaCluster's
    /// `milena.dev/restored` annotation) into a KafkaPartitions object, or clears the id if `declared` is
    /// `None`. Setting an id also puts all of the object's partitions on hold.
    fn record_declared_restore(
        &self,
        chunk: u32,
        object: &KafkaPartitionsSpec,
        declared: Option<&str>,
        writes: &mut Writes<'_>,
        tally: &mut ElectionTally,
    ) {
        let now = Time(writes.now);
        let next = writes.object(chunk);
        declared.unwrap_or_default().clone_into(&mut next.restored);
        if declared.is_some() {
            next.hold_deleted(Some(&now), false);
            for key in object.not_settled(declared) {
                // If the partition is already on hold, do not overwrite the reason that is stored for that.
                next.held.entry(key.clone()).or_insert_with(|| "declared".to_owned());
                tally.declared += 1;
            }
        }
    }

    /// Returns the recovered state of a partition on hold, once every broker that may know a newer state has
    /// responded.
    fn recover_state(
        &self,
        inputs: &Inputs,
        key: PartitionKey,
        stored: &PartitionState,
        restore: &mut Restore,
        is_adopted: bool,
        requests: &ElectionRequests,
    ) -> Option<(PartitionState, ElectionReason)> {
        let is_unknown = is_adopted && !restore.is_remembered();
        restore.missing = self.awaited_brokers(inputs, restore, restore.newest(stored), is_unknown);
        let is_away =
            |id: &i32| inputs.brokers.get(id).is_none_or(|broker| broker.liveness == Liveness::Dead);
        let cluster = inputs.cluster.as_ref()?;
        let without = cluster.restored.as_ref().map(|declared| &declared.without);
        let is_unclean = requests.kind(key) == Some(ElectionType::Unclean);
        let is_given_up =
            |id: &i32| is_away(id) && (is_unclean || without.is_some_and(|without| without.contains(id)));
        if !restore.missing.iter().all(is_given_up) {
            return None;
        }
        let found = is_unknown.then(|| self.state_from_logs(key, stored)).flatten();
        let state = found.as_ref().unwrap_or(stored);
        let (next, reason) =
            restore.recovered_state(&Election { key, state, brokers: &inputs.brokers, elected_in: None })?;
        Some((next, inputs.reported_reason(restore.newest(state), reason)))
    }

    /// Returns the brokers that must still report their last known state of a partition before it can be
    /// recovered. Normally the replicas in the latest known state and all other live brokers must report.
    ///
    /// If the partition's log could be on any broker, every broker in the KafkaCluster's spec must report,
    /// even if it is down. That is the case if the topic adopts existing logs and no broker knows the
    /// partition's replicas, or if the KafkaPartitions object was re-created from a backup, whose age is
    /// unknown.
    fn awaited_brokers(
        &self,
        inputs: &Inputs,
        restore: &Restore,
        newest: &PartitionState,
        is_unknown: bool,
    ) -> BTreeSet<i32> {
        let alive = inputs.brokers.iter().filter(|(_, broker)| broker.liveness == Liveness::Alive);
        let wanted =
            inputs.cluster.iter().filter(|_| is_unknown || restore.is_copy).flat_map(|cluster| cluster.ids());
        let all = newest.replicas.iter().copied().chain(alive.map(|(id, _)| *id)).chain(wanted);
        let is_heard = |id: &i32| {
            let now = inputs.brokers.get(id).map(|broker| broker.generation);
            restore.heard.get(id).is_some_and(|(then, _)| now.is_none_or(|now| now == *then))
        };
        let mut missing: BTreeSet<i32> = all.filter(|id| !is_heard(id)).collect();
        if is_unknown {
            missing.extend(self.disks.wanted(&inputs.brokers));
        }
        missing
    }

    /// Builds a state for a partition that has logs but no known state, so that the longest log is elected
    /// (safety rule 8).
    fn state_from_logs(&self, key: PartitionKey, stored: &PartitionState) -> Option<PartitionState> {
        let (replicas, leader_epoch) = self.disks.holders(key);
        let replicas: Vec<i32> = replicas.into_iter().take(MAX_REPLICAS).collect();
        (!replicas.is_empty()).then(|| PartitionState {
            replicas,
            leader: None,
            leader_epoch: leader_epoch.max(stored.leader_epoch),
            partition_epoch: stored.partition_epoch,
            isr: Vec::new(),
            elr: Vec::new(),
            adding: Vec::new(),
            removing: Vec::new(),
            mirror: stored.mirror.clone(),
        })
    }

    /// Returns the not-ready status of a topic that has partitions on hold until their latest state is
    /// recovered.
    pub(crate) fn restore_readiness(
        &self,
        inputs: &Inputs,
        id: Uuid,
        found: &[StoredPartition],
    ) -> Option<TopicReadiness> {
        let declared = inputs.cluster.as_ref().and_then(|cluster| cluster.restored.as_ref());
        let declared = declared.map(|declared| declared.id.as_str());
        let mut held: Vec<PartitionKey> = Vec::new();
        for chunk in inputs.chunks.chunks_of(id) {
            let Some(object) = inputs.chunks.objects().get(&chunk) else { continue };
            let keys = object.not_settled(declared).filter_map(|key| key.parse::<PartitionKey>().ok());
            held.extend(keys.filter(|key| key.topic_id == id));
        }
        let first = held.iter().min()?;
        let restore = self.restores.values().find_map(|restores| restores.get(first));
        let missing: Vec<String> =
            restore.iter().flat_map(|restore| &restore.missing).map(ToString::to_string).collect();
        let (count, all, partition) = (held.len(), found.len(), first.partition);
        let waits = match missing.is_empty() {
            true => String::new(),
            false => format!(
                "; partition {partition} is waiting for broker {}. Start it, or accept the loss of the records that only it has by \
                 running the command in the Restored condition of the KafkaCluster {}",
                missing.join(", "),
                inputs.name
            ),
        };
        let why = inputs.chunks.objects().values().find_map(|object| object.held.get(&first.to_string()));
        let why = match why.map(String::as_str) {
            Some(ADOPTED) => "the topic is adopting the existing records of its topic id",
            Some(COPIED) => "the KafkaPartitions were restored from a backup",
            _ => "etcd was restored from a backup",
        };
        let message = format!(
            "{why}: {count} of {all} partitions have no leader until every replica has reported its last known \
             state{waits}"
        );
        Some(TopicReadiness::not_ready(Reason::Restoring, message))
    }
}

impl Inputs {
    pub(crate) fn is_alive(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_some_and(|broker| broker.liveness == Liveness::Alive)
    }

    /// Returns the value of the KafkaCluster's `milena.dev/restored` annotation once it can be removed: every
    /// KafkaPartitions object has recorded the etcd restore, and all partition states are recovered.
    pub(crate) fn completed_restore(&self) -> Option<String> {
        let declared = self.cluster.as_ref()?.restored.as_ref()?;
        let done = |object: &KafkaPartitionsSpec| object.restored == declared.id && object.held.is_empty();
        self.chunks.objects().values().all(done).then(|| declared.text.clone())
    }
}

/// Parses the key and state of a partition in a KafkaPartitions object.
fn parse(object: &KafkaPartitionsSpec, name: &str) -> Option<(PartitionKey, PartitionState)> {
    Some((name.parse().ok()?, object.partitions.get(name)?.parse().ok()?))
}
