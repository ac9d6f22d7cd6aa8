//! Reconciles one KafkaTopic: validates it, creates its partitions and updates its status.

use std::sync::Arc;

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use milena_crds::{
    KafkaTopic,
    cluster::Hibernation,
    configs::check_topic_config,
    names::{self, check_topic_name},
    partition::{MAX_REPLICAS, Member, PartitionKey, PartitionState},
    topic::{KafkaTopicStatus, MAX_PARTITIONS},
};
use milena_reasons::Reason;
use uuid::Uuid;

use crate::{
    assignments::finish_assignment,
    broker::Liveness,
    chunks::StoredPartition,
    controller::{Inputs, Planner},
    deleted::Undelete,
    hibernation,
    paused::is_paused,
    placer::Unplaced,
    plan::{Event, PartitionRun, Plan, StatusWrite},
    restore::ADOPTED,
    startup::{FIRST_BROKERS_TIMEOUT, alive},
    status::{self, TopicReadiness},
    writes::Writes,
};

impl Planner {
    /// Reconciles one topic. Creates its missing partitions if there are any, and otherwise updates its
    /// status.
    pub(crate) fn reconcile_topic(
        &mut self,
        inputs: &Inputs,
        name: &str,
        writes: &mut Writes<'_>,
        plan: &mut Plan,
        now: Timestamp,
    ) {
        let Some(object) = inputs.topics.get(name) else { return };
        let id = object.topic_id();
        // Ignore the topic's partitions while any KafkaPartitions object still lists the topic as
        // soft-deleted. Restoring a topic takes one write per object, so some of its partitions may be back
        // before others.
        let live_id = id.filter(|id| writes.deleted(*id).is_none());
        let found = live_id.map(|id| inputs.chunks.partitions(id)).unwrap_or_default();
        let refused = self.refuse(inputs, name, object, id, &found, writes);
        self.waiting.remove(name);
        let view = inputs.cluster.as_ref().filter(|_| refused.is_none()).map(|cluster| inputs.view(cluster));
        let is_lacking = view.as_ref().is_some_and(|view| view.cluster.lacks_replicas(object, &found));
        self.placer.reassignments.copies.set_lacking(name, is_lacking);
        let edit = view.as_ref().and_then(|view| view.edit_topic(name, object, &found));
        // Nothing may act on a replication factor that is about to be replaced.
        let awaits_edit = edit.as_ref().is_some_and(|edit| edit.changes_factor(object));
        let is_edited = edit.is_some();
        plan.topic_edits.extend(edit);
        let unplaced = view.zip(id).filter(|_| !awaits_edit).and_then(|(view, id)| {
            self.placer.for_topics(view).move_partitions(name, id, object, &found, writes, plan)
        });
        let stuck = match unplaced {
            Some(Unplaced::Unfinished) => return self.dirty.extend([name.to_owned()]),
            Some(Unplaced::Blocked(readiness)) => Some(readiness),
            None => None,
        };
        // Brokers show a topic once it has as many partitions as its status reports, so the status of a new topic
        // reports none until all exist.
        let is_partial = refused.is_none() && id.is_some_and(|id| self.is_being_created(id, object, &found));
        let readiness = match (refused, id) {
            (Some(readiness), _) => readiness,
            (None, None) => return,
            (None, Some(id)) => match self.create(inputs, id, object, &found, writes) {
                Created::Some => return,
                Created::Unfinished => {
                    let Some(stuck) = stuck else { return self.dirty.extend([name.to_owned()]) };
                    // The new partitions wait for the blocked replication factor. An immediate retry would
                    // spend every plan's batch on that change again, and starve the other topics.
                    self.waiting.insert(name.to_owned());
                    stuck
                }
                Created::Nothing if (found.is_empty() || is_partial) && is_paused(object) => {
                    status::of_paused()
                }
                Created::Nothing => {
                    // The edit depends on the assignment, so the annotation stays until the edit is stored.
                    if !is_paused(object) && !is_edited {
                        finish_assignment(name, object, &found, plan);
                    }
                    match stuck {
                        Some(stuck) => {
                            self.waiting.insert(name.to_owned());
                            stuck
                        }
                        None => self
                            .restore_readiness(inputs, id, &found)
                            .or_else(|| self.mirrored.missing_mirror_readiness(&found))
                            .unwrap_or_else(|| status::of_partitions(id, &found, inputs, self)),
                    }
                }
                Created::Wait(readiness) => {
                    self.waiting.insert(name.to_owned());
                    readiness
                }
            },
        };
        let lacks_brokers = matches!(
            readiness.reason,
            Reason::PartitionsOffline | Reason::WaitingForBrokers | Reason::Restoring
        );
        let is_asleep = inputs.hibernation() == Hibernation::Asleep;
        let readiness = if lacks_brokers && is_asleep { hibernation::topic_readiness() } else { readiness };
        let deferred = inputs.cluster.as_ref().and_then(|cluster| cluster.deferred_by_pause(object, &found));
        let mut readiness = readiness.with_held_back(deferred);
        readiness.held_with_leader = live_id.map_or(0, |id| inputs.chunks.held_with_leader(Some(id)));
        readiness.digests = inputs.topic_digests(name, object, readiness.reason);
        readiness.lacks_bucket =
            inputs.cluster.as_ref().is_some_and(|cluster| cluster.lacks_bucket_for(object));
        let earlier = inputs.earlier_topic(object);
        let reported = if is_partial { &[] } else { found.as_slice() };
        self.write_status(inputs, name, reported, (readiness, earlier), plan, now);
    }

    /// Returns the reason why a topic cannot get any new partitions, if there is one.
    fn refuse(
        &self,
        inputs: &Inputs,
        name: &str,
        object: &KafkaTopic,
        id: Option<Uuid>,
        found: &[StoredPartition],
        writes: &Writes<'_>,
    ) -> Option<TopicReadiness> {
        if inputs.cluster.is_none() {
            let message = format!(
                "KafkaCluster {} does not exist in this namespace; create it, or correct spec.cluster",
                object.cluster_name()
            );
            return not_ready(Reason::ClusterNotFound, message);
        }
        let Some(id) = id else {
            return not_ready(
                Reason::InvalidTopicId,
                format!("the annotation {} is not a valid UUID; remove it", names::TOPIC_ID),
            );
        };
        let refused =
            self.refuse_claim(inputs, name, object, id, writes).or_else(|| refuse_spec(object, id, found));
        refused.or_else(|| {
            let error = inputs.check_schemas_config(name, object, !found.is_empty()).err()?;
            not_ready(Reason::InvalidConfig, error.to_string())
        })
    }

    /// Returns a not-ready status if a KafkaTopic cannot use its Kafka topic name or topic id, for example
    /// because the name is invalid or another KafkaTopic already uses it.
    fn refuse_claim(
        &self,
        inputs: &Inputs,
        name: &str,
        object: &KafkaTopic,
        id: Uuid,
        writes: &Writes<'_>,
    ) -> Option<TopicReadiness> {
        let topic = object.topic_name();
        if let Err(error) = check_topic_name(topic) {
            return not_ready(Reason::InvalidName, format!("{error}; create a KafkaTopic with a valid name"));
        }
        if let Some(holder) = inputs.first(inputs.claims.get(topic)).filter(|first| *first != name) {
            return Some(inputs.name_taken(topic, holder));
        }
        if let Some(readiness) = self.accept_handover(inputs, object) {
            return Some(readiness);
        }
        if let Some(holder) = inputs.first(inputs.ids.get(&id)).filter(|first| *first != name) {
            let message = format!("the data of topic id {id} belongs to the KafkaTopic {holder}");
            return Some(with_new_id(object, id, Reason::TopicIdTaken, message));
        }
        if object.own_id() != Some(id) && writes.is_deleted(id) {
            return Some(with_new_id(
                object,
                id,
                Reason::TopicDeleted,
                format!("the topic with id {id} was deleted, so only a backup can have its records"),
            ));
        }
        None
    }

    /// Returns whether a topic still lacks some of its initial partitions, which include those on the brokers' disks.
    /// A restored KafkaTopic has no status, so it also counts as new until it has all partitions of its spec.
    fn is_being_created(&self, id: Uuid, object: &KafkaTopic, found: &[StoredPartition]) -> bool {
        let wanted = || object.spec.partitions.max(self.disks.partitions(id).min(MAX_PARTITIONS));
        object.status.as_ref().is_none_or(|status| status.partitions == 0)
            && usize::try_from(wanted()).is_ok_and(|wanted| found.len() < wanted)
    }

    /// Creates a topic's missing partitions.
    fn create(
        &self,
        inputs: &Inputs,
        id: Uuid,
        object: &KafkaTopic,
        found: &[StoredPartition],
        writes: &mut Writes<'_>,
    ) -> Created {
        let Some(cluster) = &inputs.cluster else { return Created::Nothing };
        if found.is_empty() {
            match inputs.undelete(id, object, writes) {
                Some(Undelete::Now) => return Created::Some,
                Some(Undelete::Paused) => return Created::Nothing,
                Some(Undelete::Waits(readiness)) => return Created::Wait(readiness),
                None => {}
            }
        }
        let from = i32::try_from(found.len()).unwrap_or(i32::MAX);
        // Brokers may already have logs with a new KafkaTopic's topic id on disk. Create enough partitions to
        // cover those logs, even if the spec asks for fewer.
        let is_new = found.is_empty() || object.status.as_ref().is_none_or(|status| status.partitions == 0);
        let had = if is_new { self.disks.partitions(id).min(MAX_PARTITIONS) } else { 0 };
        let new = from..object.spec.partitions.max(had);
        // Never add partitions to an internal topic once all of its initial partitions exist, because groups
        // and transactional ids are mapped to partitions by hash modulo the partition count.
        // `status.partitions` is set only after all initial partitions were created.
        let was_whole = from > 0 && object.status.as_ref().is_some_and(|status| status.partitions == from);
        let is_fixed = names::is_internal(object.topic_name()) || object.is_local_schemas_topic();
        if new.is_empty() || is_paused(object) || was_whole && is_fixed {
            return Created::Nothing;
        }
        if cluster.restored.is_some() {
            let message = "partitions will be created once all partition states have been recovered after the etcd restore";
            return Created::Wait(TopicReadiness::not_ready(Reason::Restoring, message.to_owned()));
        }
        let replicas = cluster.replicas_for(object, found);
        if replicas > cluster.size() {
            let brokers = cluster.size();
            let message = format!(
                "spec.replicas is {replicas}, but the cluster has only {brokers} broker(s); use at most {brokers} replicas or \
                 add brokers"
            );
            return Created::Wait(TopicReadiness::not_ready(Reason::TooFewBrokers, message));
        }
        if cluster.hibernation == Hibernation::Asleep {
            return Created::Wait(hibernation::topic_readiness());
        }
        if self.placer.startup_wait.deadline().is_some() {
            let (alive, wanted) = (alive(&inputs.brokers, cluster.ids()), cluster.size());
            let message = format!(
                "{alive} of {wanted} brokers are up; the first topics of a cluster wait up to {} s for all of them",
                FIRST_BROKERS_TIMEOUT.as_secs()
            );
            return Created::Wait(TopicReadiness::not_ready(Reason::WaitingForBrokers, message));
        }
        if let Some(readiness) =
            found.is_empty().then(|| self.find_records(inputs, cluster, object, writes)).flatten()
        {
            return Created::Wait(readiness);
        }
        let placer = self.placer.for_topics(inputs.view(cluster));
        let placed = match placer.place_new(id, object, found, new.clone(), writes) {
            Ok(placed) => placed,
            Err(Unplaced::Unfinished) => return Created::Unfinished,
            Err(Unplaced::Blocked(readiness)) => return Created::Wait(readiness),
        };
        let last = found.last().map(|last| {
            let together = found.iter().rev().take_while(|other| other.chunk == last.chunk).count();
            (last.chunk, together)
        });
        // Store all partitions of an internal topic in one write. Brokers of older releases hash group ids
        // over the partitions that they have seen so far, and would choose the wrong coordinators if some
        // were missing.
        let is_hashed = found.is_empty() && names::is_internal(object.topic_name());
        let together = is_hashed.then(|| writes.room().assign_together(new.clone())).flatten();
        let runs = together.unwrap_or_else(|| writes.room().assign(new, last));
        // If the KafkaTopic reuses the id of an earlier topic, brokers may still have that topic's partition
        // states, which must be recovered first (safety rule 13). A mirrored topic always has the id of its
        // source topic, which need not have been used in this cluster. So it needs the recovery only if a
        // broker has logs or states with that id on disk.
        let adopts = object.own_id() != Some(id) && (object.mirror().is_none() || self.disks.know(id));
        let mirror = self.mirrored.mirror_of_new_partitions(object, found);
        if runs.iter().any(|(chunk, _)| runs.first().is_some_and(|(first, _)| first != chunk)) {
            let all = runs.iter().cloned();
            writes.runs.extend(all.map(|(chunk, partitions)| PartitionRun {
                chunk,
                topic_id: id,
                partitions,
            }));
        }
        let mut placed = placed.into_iter();
        for (chunk, run) in runs {
            for partition in run {
                let Some(replicas) = placed.next() else { break };
                let key = PartitionKey { topic_id: id, partition };
                inputs.begin(key, replicas, mirror.clone(), chunk, writes);
                if adopts {
                    writes.object(chunk).held.insert(key.to_string(), ADOPTED.to_owned());
                }
            }
        }
        Created::Some
    }

    /// Plans a write of the KafkaTopic's status if it differs from the stored status, or from the status that is
    /// being written. Once the topic has partitions, also plans the annotation that records its topic id.
    fn write_status(
        &mut self,
        inputs: &Inputs,
        name: &str,
        found: &[StoredPartition],
        (readiness, earlier): (TopicReadiness, Option<String>),
        plan: &mut Plan,
        now: Timestamp,
    ) {
        let Some(object) = inputs.topics.get(name) else { return };
        let names_ids = inputs.cluster.as_ref().is_some_and(|cluster| cluster.names_ids);
        // If the KafkaTopic is getting a new topic id, ignore the partitions found under its old id, because they
        // belong to another topic.
        let found = if readiness.new_id.is_some() { &[] } else { found };
        let sent = self.sent_statuses.get(name);
        let there = sent.or(object.status.as_ref());
        let has_earlier_records = names_ids
            && !found.is_empty()
            && object.topic_id() != object.own_id()
            && object.mirror().is_none();
        let readiness = if has_earlier_records { readiness.with_earlier_records(object) } else { readiness };
        let readiness = readiness.with_earlier_topic(earlier.as_deref());
        let status = status::of_topic(object, found, &readiness, there, now);
        let is_named =
            object.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(names::TOPIC_ID));
        let unnamed = object.topic_id().filter(|_| names_ids && !found.is_empty() && !is_named);
        let id = readiness.new_id.or(unnamed);
        let missing_bucket =
            status::missing_bucket_event(name, &readiness, there, &mut self.reported_missing_bucket);
        if there == Some(&status) && (id.is_none() || sent.is_some()) {
            return;
        }
        plan.events.extend(missing_bucket.or_else(|| status::unready_event(name, &readiness, there)));
        if has_earlier_records && there.is_none_or(|there| there.topic_id != status.topic_id) {
            plan.events.push(status::earlier_records_event(name, object));
        }
        if let Some(message) =
            earlier.filter(|_| !found.is_empty() && there.is_none_or(|there| there.partitions == 0))
        {
            plan.events.push(Event {
                topic: Some(name.to_owned()),
                warning: false,
                reason: Reason::EarlierTopicDeleted,
                message,
            });
        }
        let under_replicated_partitions = status.under_replicated_partitions;
        let minor = there
            .is_some_and(|there| KafkaTopicStatus { under_replicated_partitions, ..there.clone() } == status);
        plan.topics.push(StatusWrite {
            name: name.to_owned(),
            uid: object.metadata.uid.clone(),
            status: status.clone(),
            id,
            version: object.metadata.resource_version.clone(),
            minor: minor && id.is_none(),
        });
        self.sent_statuses.insert(name.to_owned(), status);
    }
}

impl Inputs {
    /// Returns which of several KafkaTopics gets the name or id that they all ask for: the one that has data,
    /// or else the oldest.
    fn first<'a>(&'a self, claims: Option<&'a std::collections::BTreeSet<String>>) -> Option<&'a str> {
        let claims = claims?;
        if claims.len() == 1 {
            return claims.first().map(String::as_str);
        }
        let rank = |name: &&String| {
            let metadata = self.topics.get(*name).map(|object| &object.metadata);
            let id = self.topics.get(*name).and_then(|object| object.topic_id());
            let has_data = id.is_some_and(|id| self.chunks.chunks_of(id).next().is_some());
            let created = metadata.and_then(|m| m.creation_timestamp.as_ref()).map(|Time(time)| *time);
            // A KafkaTopic without a creation timestamp has only just been created, so it ranks as the
            // newest.
            (
                !has_data,
                created.unwrap_or(Timestamp::MAX),
                metadata.and_then(|m| m.uid.clone()),
                (*name).clone(),
            )
        };
        claims.iter().min_by_key(rank).map(String::as_str)
    }

    /// Creates a partition whose ISR consists of its live replicas.
    fn begin(
        &self,
        key: PartitionKey,
        replicas: Vec<i32>,
        mirror: Option<Arc<str>>,
        chunk: u32,
        writes: &mut Writes<'_>,
    ) {
        let alive = |id: &i32| self.brokers.get(id).filter(|broker| broker.liveness == Liveness::Alive);
        let member = |id: &i32| Some(Member { broker: *id, generation: alive(id)?.generation });
        let isr = replicas.iter().filter_map(member).collect();
        let Ok(state) = PartitionState::create(replicas, isr) else { return };
        if let Some((leader, broker)) = state.leader.and_then(|id| Some((id, alive(&id)?))) {
            writes.object(chunk).broker_epochs.insert(leader.to_string(), broker.epoch);
        }
        writes.put(chunk, key, &PartitionState { mirror, ..state });
    }
}

/// Returns the not-ready status for a KafkaTopic that must give up the topic id `id`, because the resource
/// was copied from another KafkaTopic or re-created. The status assigns it a new id, so it starts as an empty
/// topic.
fn with_new_id(object: &KafkaTopic, id: Uuid, reason: Reason, message: String) -> TopicReadiness {
    match object.own_id().filter(|own| *own != id) {
        Some(own) => TopicReadiness::not_ready(
            reason,
            format!("{message}; this KafkaTopic is a separate topic and gets a new id"),
        )
        .with_id(own),
        None => TopicReadiness::not_ready(reason, message),
    }
}

fn not_ready(reason: Reason, message: String) -> Option<TopicReadiness> {
    Some(TopicReadiness::not_ready(reason, message))
}

/// Returns the reason why a topic's spec cannot be applied, if there is one.
fn refuse_spec(object: &KafkaTopic, id: Uuid, found: &[StoredPartition]) -> Option<TopicReadiness> {
    let spec = &object.spec;
    if let Some(lost) = lost_partition(object, id, found) {
        let message = format!(
            "the state of partition {lost} is missing; restore the KafkaPartitions from a backup, or delete the topic"
        );
        return not_ready(Reason::StateLost, message);
    }
    if let Some(refused) = spec.replicas.and_then(refuse_replicas) {
        return Some(refused);
    }
    if let Err(error) = check_topic_config(&spec.config) {
        return not_ready(Reason::InvalidConfig, error.to_string());
    }
    if !(1..=MAX_PARTITIONS).contains(&spec.partitions) {
        return not_ready(
            Reason::InvalidPartitions,
            format!("spec.partitions is {}, but must be between 1 and {MAX_PARTITIONS}", spec.partitions),
        );
    }
    None
}

/// Returns a not-ready status if the replication factor is out of range.
fn refuse_replicas(replicas: i32) -> Option<TopicReadiness> {
    let wanted = usize::try_from(replicas).unwrap_or_default();
    if !(1..=MAX_REPLICAS).contains(&wanted) {
        return not_ready(
            Reason::InvalidReplicas,
            format!("spec.replicas is {replicas}, but must be between 1 and {MAX_REPLICAS}"),
        );
    }
    None
}

/// The result of creating a topic's missing partitions.
enum Created {
    /// No partitions were created.
    Nothing,
    /// Partitions were created. They are stored with the writes of the current plan.
    Some,
    /// The next plan continues to choose their replicas.
    Unfinished,
    /// The partitions cannot be created yet, for this reason.
    Wait(TopicReadiness),
}

/// Returns the first partition that should exist but whose state is missing or invalid. Re-creating it would
/// reset its epochs.
fn lost_partition(object: &KafkaTopic, id: Uuid, found: &[StoredPartition]) -> Option<i32> {
    let status = object.status.as_ref();
    let same =
        status.and_then(|status| status.topic_id.as_deref()) == Some(id.as_hyphenated().to_string().as_str());
    let known = status.filter(|_| same).map_or(0, |status| status.partitions);
    let last = found.last().map_or(0, |found| found.partition.saturating_add(1));
    let readable = |partition: &i32| {
        let at = found.binary_search_by_key(partition, |found| found.partition).ok();
        at.and_then(|at| found.get(at)).is_some_and(|found| found.state.is_some())
    };
    (0..known.max(last)).find(|partition| !readable(partition))
}
