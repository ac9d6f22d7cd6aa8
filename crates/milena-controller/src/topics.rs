//! What one KafkaTopic needs: partitions, or a message why it has none.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use milena_crds::KafkaTopic;
use milena_crds::names::{self, check_topic_name};
use milena_crds::partition::{MAX_REPLICAS, Member, PartitionKey, PartitionState};
use milena_crds::settings::check_topic_config;
use milena_crds::topic::{KafkaTopicStatus, MAX_PARTITIONS};
use uuid::Uuid;

use crate::broker::Liveness;
use crate::chunks::{Chunks, Found};
use crate::controller::{Controller, Entry};
use crate::deleted::BroughtBack;
use crate::gathering::{FIRST_BROKERS_TIMEOUT, alive};
use crate::paused::is_paused;
use crate::plan::{Note, Plan, StatusWrite};
use crate::restore::ADOPTED;
use crate::status::{self, Standing};
use crate::writes::Writes;

impl Controller {
    /// Brings one topic closer to what its object says: new partitions if it lacks some, else its status.
    pub(crate) fn reconcile_topic(
        &mut self,
        name: &str,
        chunks: &Chunks,
        writes: &mut Writes<'_>,
        plan: &mut Plan,
        now: Timestamp,
    ) {
        let Some(entry) = self.topics.get(name) else { return };
        let object = Arc::clone(&entry.object);
        let id = object.topic_id();
        let found = id.map(|id| chunks.partitions(id)).unwrap_or_default();
        let refused = self.refuse(name, &object, id, &found, chunks, writes);
        self.waiting.remove(name);
        let stuck = match (&refused, id) {
            (None, Some(id)) => self.move_partitions(name, id, &object, &found, writes, plan),
            _ => None,
        };
        let standing = match (refused, id) {
            (Some(standing), _) => standing,
            (None, None) => return,
            (None, Some(id)) => match self.create(id, &object, &found, writes) {
                Created::Some => return,
                Created::Nothing if found.is_empty() && is_paused(&object) => status::of_paused(),
                Created::Nothing => {
                    if !is_paused(&object) {
                        self.finish_assignment(name, &object, &found, plan);
                    }
                    match stuck {
                        Some(stuck) => {
                            self.waiting.insert(name.to_owned());
                            stuck
                        }
                        None => self
                            .held_back(id, &found, chunks)
                            .or_else(|| self.without_its_mirror(&found))
                            .unwrap_or_else(|| status::of_partitions(id, &found, &self.brokers)),
                    }
                }
                Created::Wait(standing) => {
                    self.waiting.insert(name.to_owned());
                    standing
                }
            },
        };
        let standing = standing.with_held_back(self.held_back_by_pause(&object, &found));
        let names_ids = self.cluster.as_ref().is_some_and(|cluster| cluster.names_ids);
        let earlier = self.earlier_topic(&object, chunks);
        let Some(entry) = self.topics.get_mut(name) else { return };
        write_status(name, entry, &found, (standing, earlier), names_ids, plan, now);
    }

    /// Why a topic gets no partitions, or no more of them.
    fn refuse(
        &self,
        name: &str,
        object: &KafkaTopic,
        id: Option<Uuid>,
        found: &[Found],
        chunks: &Chunks,
        writes: &Writes<'_>,
    ) -> Option<Standing> {
        if self.cluster.is_none() {
            let message =
                format!("there is no KafkaCluster {} in this namespace: create it", object.cluster_name());
            return no("ClusterNotFound", message);
        }
        let Some(id) = id else {
            return no(
                "InvalidTopicId",
                format!("the annotation {} is no UUID: take it out", names::TOPIC_ID),
            );
        };
        self.refuse_claim(name, object, id, chunks, writes).or_else(|| refuse_spec(object, id, found))
    }

    /// Why the name or the data that a topic claims is not its own.
    fn refuse_claim(
        &self,
        name: &str,
        object: &KafkaTopic,
        id: Uuid,
        chunks: &Chunks,
        writes: &Writes<'_>,
    ) -> Option<Standing> {
        let topic = object.topic_name();
        if let Err(error) = check_topic_name(topic) {
            return no("InvalidName", error.to_string());
        }
        if let Some(holder) = self.first(self.claims.get(topic), chunks).filter(|first| *first != name) {
            let message =
                format!("the topic {topic} belongs to the older KafkaTopic {holder}: delete one of the two");
            return no("NameTaken", message);
        }
        if let Some(holder) = self.first(self.ids.get(&id), chunks).filter(|first| *first != name) {
            let message = format!("the data of topic id {id} belongs to the KafkaTopic {holder}");
            return Some(of_its_own(object, id, "TopicIdTaken", message));
        }
        if object.own_id() != Some(id) && writes.is_deleted(id) {
            return Some(of_its_own(object, id, "TopicDeleted", format!("the topic of id {id} was deleted")));
        }
        None
    }

    /// Which claim goes first: that of a topic with data, then the oldest.
    fn first<'a>(
        &'a self,
        claims: Option<&'a std::collections::BTreeSet<String>>,
        chunks: &Chunks,
    ) -> Option<&'a str> {
        let claims = claims?;
        if claims.len() == 1 {
            return claims.first().map(String::as_str);
        }
        let rank = |name: &&String| {
            let metadata = self.topics.get(*name).map(|entry| &entry.object.metadata);
            let id = self.topics.get(*name).and_then(|entry| entry.object.topic_id());
            let has_data = id.is_some_and(|id| chunks.chunks_of(id).next().is_some());
            let created = metadata.and_then(|m| m.creation_timestamp.as_ref()).map(|Time(time)| *time);
            // An object without a time is so new that it has not been stamped yet.
            (
                !has_data,
                created.unwrap_or(Timestamp::MAX),
                metadata.and_then(|m| m.uid.clone()),
                (*name).clone(),
            )
        };
        claims.iter().min_by_key(rank).map(String::as_str)
    }

    /// Places the partitions that a topic lacks.
    fn create(&self, id: Uuid, object: &KafkaTopic, found: &[Found], writes: &mut Writes<'_>) -> Created {
        let Some(cluster) = &self.cluster else { return Created::Nothing };
        if found.is_empty() {
            match self.bring_back(id, object, writes) {
                Some(BroughtBack::Now) => return Created::Some,
                Some(BroughtBack::Paused) => return Created::Nothing,
                Some(BroughtBack::Waits(standing)) => return Created::Wait(standing),
                None => {}
            }
        }
        let from = i32::try_from(found.len()).unwrap_or(i32::MAX);
        // A topic that gets its records back has all the partitions that it had.
        let had = if found.is_empty() { self.disks.partitions(id).min(MAX_PARTITIONS) } else { 0 };
        let new = from..object.spec.partitions.max(had);
        // Groups and transactions are found by the number of partitions. The status tells that once all of them are made.
        let was_whole = from > 0 && object.status.as_ref().is_some_and(|status| status.partitions == from);
        if new.is_empty() || is_paused(object) || was_whole && names::is_internal(object.topic_name()) {
            return Created::Nothing;
        }
        if cluster.restored.is_some() {
            let message = "partitions are made once the newest state of those that there were is put back";
            return Created::Wait(Standing::not_ready("Restoring", message.to_owned()));
        }
        let replicas = cluster.replicas_for(object, found);
        if replicas > cluster.size() {
            let brokers = cluster.size();
            let message = format!(
                "replicas: {replicas}, and the cluster has {brokers} broker(s): use at most {brokers} replicas, or give \
                 it more brokers"
            );
            return Created::Wait(Standing::not_ready("TooFewBrokers", message));
        }
        if self.gathering.deadline().is_some() {
            let (alive, wanted) = (alive(&self.brokers, cluster.ids()), cluster.size());
            let message = format!(
                "{alive} of {wanted} brokers are up; the first topics of a cluster wait up to {} s for all of them",
                FIRST_BROKERS_TIMEOUT.as_secs()
            );
            return Created::Wait(Standing::not_ready("WaitingForBrokers", message));
        }
        if let Some(standing) = found.is_empty().then(|| self.find_records(cluster, object, writes)).flatten()
        {
            return Created::Wait(standing);
        }
        let placed = match self.place_new(cluster, object, replicas, new.clone(), writes) {
            Ok(placed) => placed,
            Err(standing) => return Created::Wait(standing),
        };
        let last = found.last().map(|last| {
            let together = found.iter().rev().take_while(|other| other.chunk == last.chunk).count();
            (last.chunk, together)
        });
        // Brokers of earlier releases hash groups by the partitions that they see, without waiting for all of them.
        let is_hashed = found.is_empty() && names::is_internal(object.topic_name());
        let together = is_hashed.then(|| writes.room().assign_together(new.clone())).flatten();
        let runs = together.unwrap_or_else(|| writes.room().assign(new, last));
        // A topic that adopts data may adopt more than the objects know of: what brokers remember counts (rule 13).
        // That a mirror's topic has the id of the source's is no sign of that.
        let adopts = object.own_id() != Some(id) && (object.mirror().is_none() || self.disks.know(id));
        let mirror = self.mirror_of_new_partitions(object, found);
        let mut placed = placed.into_iter();
        for (chunk, run) in runs {
            for partition in run {
                let Some(replicas) = placed.next() else { break };
                let key = PartitionKey { topic_id: id, partition };
                self.begin(key, replicas, mirror.clone(), chunk, writes);
                if adopts {
                    writes.object(chunk).held.insert(key.to_string(), ADOPTED.to_owned());
                }
            }
        }
        Created::Some
    }

    /// A new partition, in sync on every broker that was found alive for it.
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

/// How a topic stands whose object names an id that it cannot have, for it was copied from another's or is made anew: it gets
/// one of its own, and begins empty.
fn of_its_own(object: &KafkaTopic, id: Uuid, reason: &'static str, message: String) -> Standing {
    match object.own_id().filter(|own| *own != id) {
        Some(own) => Standing::not_ready(
            reason,
            format!("{message}: this one is another topic, and gets an id of its own"),
        )
        .with_id(own),
        None => Standing::not_ready(reason, message),
    }
}

fn no(reason: &'static str, message: String) -> Option<Standing> {
    Some(Standing::not_ready(reason, message))
}

/// Why a topic cannot be what its object says.
fn refuse_spec(object: &KafkaTopic, id: Uuid, found: &[Found]) -> Option<Standing> {
    let spec = &object.spec;
    if let Some(lost) = lost_partition(object, id, found) {
        let message = format!(
            "the state of partition {lost} is not there any more: restore the KafkaPartitions from a backup, or delete \
             the topic"
        );
        return no("StateLost", message);
    }
    if let Some(refused) = spec.replicas.and_then(refuse_replicas) {
        return Some(refused);
    }
    if let Err(error) = check_topic_config(&spec.config) {
        return no("InvalidConfig", error.to_string());
    }
    if !(1..=MAX_PARTITIONS).contains(&spec.partitions) {
        return no("InvalidPartitions", format!("partitions: {}: 1 to {MAX_PARTITIONS}", spec.partitions));
    }
    None
}

/// Why a topic cannot have that many replicas of each partition.
fn refuse_replicas(replicas: i32) -> Option<Standing> {
    let wanted = usize::try_from(replicas).unwrap_or_default();
    if !(1..=MAX_REPLICAS).contains(&wanted) {
        return no("InvalidReplicas", format!("replicas: {replicas}: 1 to {MAX_REPLICAS}"));
    }
    None
}

/// What came of a topic's lack of partitions.
enum Created {
    /// There is none.
    Nothing,
    /// They are about to be written.
    Some,
    /// There is no broker to hold them.
    Wait(Standing),
}

/// The first partition that the topic's status knows and that has no state, or one that cannot be read. Beginning it
/// anew would begin its epochs anew.
fn lost_partition(object: &KafkaTopic, id: Uuid, found: &[Found]) -> Option<i32> {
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

/// Puts the topic's status into the plan if it differs from what stands there, or is on its way there; and its id, once
/// it has partitions.
fn write_status(
    name: &str,
    entry: &mut Entry,
    found: &[Found],
    (standing, earlier): (Standing, Option<String>),
    names_ids: bool,
    plan: &mut Plan,
    now: Timestamp,
) {
    let object = &entry.object;
    // What stands under an id that it does not keep is another topic's.
    let found = if standing.new_id.is_some() { &[] } else { found };
    let there = entry.sent.as_ref().or(object.status.as_ref());
    let has_earlier_records =
        names_ids && !found.is_empty() && object.topic_id() != object.own_id() && object.mirror().is_none();
    let standing = if has_earlier_records { standing.with_earlier_records(object) } else { standing };
    let standing = standing.with_earlier_topic(earlier.as_deref());
    let status = status::of_topic(object, found, &standing, there, now);
    let is_named = object.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(names::TOPIC_ID));
    let unnamed = object.topic_id().filter(|_| names_ids && !found.is_empty() && !is_named);
    let id = standing.new_id.or(unnamed);
    if there == Some(&status) && (id.is_none() || entry.sent.is_some()) {
        return;
    }
    plan.notes.extend(status::note(name, &standing, there));
    if has_earlier_records && there.is_none_or(|there| there.topic_id != status.topic_id) {
        plan.notes.push(status::note_earlier_records(name, object));
    }
    if let Some(message) =
        earlier.filter(|_| !found.is_empty() && there.is_none_or(|there| there.partitions == 0))
    {
        plan.notes.push(Note {
            topic: Some(name.to_owned()),
            warning: false,
            reason: "EarlierTopicDeleted",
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
    entry.sent = Some(status);
}
