//! Builds the status and Events of a KafkaTopic.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use milena_crds::balance::Pinned;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::topic::KafkaTopicStatus;
use milena_crds::{KafkaTopic, names};
use milena_reasons::Reason;
use milena_reasons::condition_type::{AWAITED_TOPIC_ID, PAUSED, READY, RECORDED, SPEC_APPLIED};
use uuid::Uuid;

use crate::chunks::StoredPartition;
use crate::controller::{Inputs, Planner};
use crate::election::explain;
use crate::paused::is_paused;
use crate::plan::Event;

/// Message for a tiered topic in a cluster without a bucket.
const NO_BUCKET_MESSAGE: &str = "remote.storage.enable is true, but the cluster has no bucket, so the topic is \
    neither tiered nor backed up: set spec.objectStorage of the KafkaCluster";

/// The result of reconciling a topic, from which its conditions are built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicReadiness {
    ready: bool,
    pub(crate) reason: Reason,
    message: String,
    /// A topic id to write to the KafkaTopic's status in place of its current id. Set in two cases: the topic
    /// adopts the records of an earlier topic, or its current id came from another KafkaTopic and must not be
    /// kept.
    pub(crate) new_id: Option<Uuid>,
    /// The id of the topic that this KafkaTopic receives in a handover if the KafkaTopic that has it is deleted.
    pub(crate) awaited_id: Option<Uuid>,
    /// A message that lists the changes that are deferred while the topic is paused.
    held_back: Option<String>,
    /// Number of partitions that wait for a restore although their stored state names a leader.
    pub(crate) held_with_leader: usize,
    /// Whether the topic asks for tiered storage in a cluster without a bucket.
    pub(crate) lacks_bucket: bool,
    /// The message of the `Recorded` condition.
    pub(crate) digests: Option<String>,
}

impl TopicReadiness {
    pub(crate) fn not_ready(reason: Reason, message: String) -> Self {
        Self {
            ready: false,
            reason,
            message,
            new_id: None,
            awaited_id: None,
            held_back: None,
            held_with_leader: 0,
            lacks_bucket: false,
            digests: None,
        }
    }

    /// If the topic is ready, adds a remark to its status message: the topic has adopted records that existed
    /// under its topic id before this KafkaTopic was created.
    pub(crate) fn with_earlier_records(mut self, object: &KafkaTopic) -> Self {
        if self.ready {
            self.message = format!("{}; {}", self.message, earlier_records(object));
        }
        self
    }

    /// If the topic is ready, appends the remark `earlier` to its status message. The remark tells the user
    /// that a soft-deleted topic with the same name exists.
    pub(crate) fn with_earlier_topic(mut self, earlier: Option<&str>) -> Self {
        if let Some(earlier) = earlier.filter(|_| self.ready) {
            self.message = format!("{}; {earlier}", self.message);
        }
        self
    }

    /// Sets the message about changes that are deferred while the topic is paused.
    pub(crate) fn with_held_back(self, held_back: Option<String>) -> Self {
        Self { held_back, ..self }
    }

    /// Sets a new topic id for the KafkaTopic's status; see [`Self::new_id`].
    pub(crate) fn with_id(self, id: Uuid) -> Self {
        Self { new_id: Some(id), ..self }
    }
}

fn earlier_records(object: &KafkaTopic) -> String {
    let id = object.topic_id().unwrap_or_default();
    format!("the topic adopted records that existed under topic id {id} before this KafkaTopic was created")
}

/// Returns the Event which reports that a new KafkaTopic has adopted records that already existed under its
/// topic id.
pub(crate) fn earlier_records_event(name: &str, object: &KafkaTopic) -> Event {
    let message = format!(
        "{}; to start with an empty topic, delete it and re-create it without the annotation {}",
        earlier_records(object),
        names::TOPIC_ID
    );
    Event { topic: Some(name.to_owned()), warning: false, reason: Reason::EarlierRecords, message }
}

/// Returns the readiness of a topic whose partitions all exist.
pub(crate) fn of_partitions(
    topic_id: Uuid,
    found: &[StoredPartition],
    inputs: &Inputs,
    planner: &Planner,
) -> TopicReadiness {
    let offline = |found: &&StoredPartition| found.state.as_ref().is_none_or(|state| state.leader.is_none());
    let count = found.iter().filter(offline).count();
    let Some(first) = found.iter().find(offline) else {
        let message = match found.len() {
            1 => "1 partition has a leader".to_owned(),
            all => format!("all {all} partitions have a leader"),
        };
        return TopicReadiness { ready: true, ..TopicReadiness::not_ready(Reason::Ready, message) };
    };
    let key = PartitionKey { topic_id, partition: first.partition };
    let cause = first.state.iter().map(|state| {
        let remedy = inputs.lost_node_remedy(key, state).unwrap_or_default();
        format!("{}{remedy}", explain(key, state, &inputs.brokers, &inputs.lost_nodes))
    });
    let awaited = planner.awaited_log_ends(inputs, key).into_iter();
    let awaited = awaited.map(|id| format!("the election is waiting for the log end offset of broker {id}"));
    let why = cause.chain(repeated_election_hint(key, inputs)).chain(awaited).collect::<Vec<_>>().join("; ");
    let message =
        format!("{count} of {} partitions have no leader; partition {}: {why}", found.len(), first.partition);
    TopicReadiness::not_ready(Reason::PartitionsOffline, message)
}

/// Returns the annotation to use if `unclean:N` would be ignored, because it has been carried out before.
fn repeated_election_hint(key: PartitionKey, inputs: &Inputs) -> Option<String> {
    let mut topics = inputs.ids.get(&key.topic_id)?.iter().filter_map(|name| inputs.topics.get(name));
    let done = topics.find_map(|topic| topic.status.as_ref()?.carried_out.get(names::ELECT_LEADERS))?;
    let first = format!("unclean:{}", key.partition);
    let used = done.iter().rfind(|request| milena_crds::topic::requests::plain(request) == first)?;
    let next = (2..u16::MAX).map(|number| format!("{first}#{number}")).find(|it| !done.contains(it))?;
    Some(format!(
        "the request {used} was carried out before and is now ignored, so another unclean election needs {}={next}",
        names::ELECT_LEADERS
    ))
}

/// Returns the readiness of a topic that was paused before its partitions were created.
pub(crate) fn of_paused() -> TopicReadiness {
    TopicReadiness::not_ready(
        Reason::Paused,
        format!("partitions will be created once the annotation {} is removed", names::PAUSED),
    )
}

/// Returns a condition reason and message if the `milena.dev/pinned` annotation, which excludes partitions
/// from load balancing, is invalid.
fn invalid_pin_annotation(object: &KafkaTopic) -> Option<(Reason, String)> {
    let error = object.metadata.annotations.as_ref()?.get(names::PINNED)?.parse::<Pinned>().err()?;
    Some((
        Reason::AllPinned,
        format!(
            "the annotation {} is invalid: {error}; all partitions are treated as pinned until you correct \
             it",
            names::PINNED
        ),
    ))
}

/// Builds a KafkaTopic's status. `found` holds its stored partitions, and `there` is its previous status.
pub(crate) fn of_topic(
    object: &KafkaTopic,
    found: &[StoredPartition],
    readiness: &TopicReadiness,
    there: Option<&KafkaTopicStatus>,
    now: Timestamp,
) -> KafkaTopicStatus {
    let condition = |type_: &str, is_true: bool, reason: Reason, message: String| {
        let truth = if is_true { "True" } else { "False" };
        let before = there.and_then(|there| condition(there, type_)).filter(|before| before.status == truth);
        Condition {
            type_: type_.to_owned(),
            status: truth.to_owned(),
            reason: reason.to_string(),
            message,
            observed_generation: object.metadata.generation,
            // Keep the previous time unless the condition's status changes.
            last_transition_time: before.map_or(Time(now), |before| before.last_transition_time.clone()),
        }
    };
    let mut ready = condition(READY, readiness.ready, readiness.reason, readiness.message.clone());
    if readiness.ready && readiness.lacks_bucket {
        ready.message = format!("{}; {NO_BUCKET_MESSAGE}", ready.message);
    }
    let other_cause = || {
        readiness
            .held_back
            .clone()
            .map(|message| (Reason::Paused, message))
            .or_else(|| {
                readiness.lacks_bucket.then(|| (Reason::NoObjectStorage, NO_BUCKET_MESSAGE.to_owned()))
            })
            .or_else(|| invalid_pin_annotation(object))
    };
    let differs = object.unapplied_spec(size(found.len())).or_else(other_cause);
    let differs = differs.map(|(reason, message)| condition(SPEC_APPLIED, false, reason, message));
    let paused = is_paused(object).then(|| {
        let message = format!(
            "paused by the annotation {}: partitions are not created or reassigned, but leader elections \
             continue. Remove the annotation to resume",
            names::PAUSED
        );
        condition(PAUSED, true, Reason::Paused, message)
    });
    let awaited = readiness
        .awaited_id
        .map(|id| condition(AWAITED_TOPIC_ID, true, Reason::WaitingForHandover, id.to_string()));
    let recorded =
        readiness.digests.clone().map(|digests| condition(RECORDED, true, Reason::Digest, digests));
    let states = || found.iter().filter_map(|found| found.state.as_ref());
    let count = |wanted: fn(&PartitionState) -> bool| size(states().filter(|state| wanted(state)).count());
    // If a partition's state was lost, do not lower `status.partitions`. With a lower count, the lost
    // partition would look as if it had never existed, and the controller would create it again with its
    // initial epochs.
    let lost = readiness.reason == Reason::StateLost;
    let known = there.filter(|_| lost).map_or(0, |status| status.partitions);
    KafkaTopicStatus {
        conditions: std::iter::once(ready)
            .chain(differs)
            .chain(paused)
            .chain(awaited)
            .chain(recorded)
            .collect(),
        observed_generation: object.metadata.generation,
        cluster: (!found.is_empty()).then(|| object.cluster_name().to_owned()),
        topic_id: readiness.new_id.or(object.topic_id()).map(|id| id.as_hyphenated().to_string()),
        topic_name: Some(object.topic_name().to_owned()),
        partitions: size(found.len()).max(known),
        replicas: size(states().map(|state| state.target().len()).min().unwrap_or_default()),
        offline_partitions: count(|state| state.leader.is_none())
            .saturating_add(size(readiness.held_with_leader)),
        under_replicated_partitions: count(PartitionState::is_under_replicated),
        reassigning_partitions: count(PartitionState::is_reassigning),
        carried_out: there.map(|there| there.carried_out.clone()).unwrap_or_default(),
    }
}

/// Returns an Event if a ready topic has begun to lack a bucket. The previous status `there` alone cannot
/// tell, because `SpecApplied` has only one reason and another reason may take precedence, so
/// `reported` has the topics that have had their Event.
pub(crate) fn missing_bucket_event(
    name: &str,
    readiness: &TopicReadiness,
    there: Option<&KafkaTopicStatus>,
    reported: &mut BTreeSet<String>,
) -> Option<Event> {
    if !(readiness.ready && readiness.lacks_bucket) {
        reported.remove(name);
        return None;
    }
    let is_new = reported.insert(name.to_owned());
    (is_new && !there.is_some_and(reports_missing_bucket)).then(|| Event {
        topic: Some(name.to_owned()),
        warning: true,
        reason: Reason::NoObjectStorage,
        message: NO_BUCKET_MESSAGE.to_owned(),
    })
}

/// Returns an Event if a topic becomes unready for a topic-specific reason. Offline partitions are reported in
/// one Event for the whole cluster instead.
pub(crate) fn unready_event(
    name: &str,
    readiness: &TopicReadiness,
    there: Option<&KafkaTopicStatus>,
) -> Option<Event> {
    let before = there.and_then(|there| condition(there, READY));
    let same = before.is_some_and(|condition| condition.reason == readiness.reason.as_str());
    let quiet = [
        Reason::PartitionsOffline,
        Reason::ClusterNotFound,
        Reason::WaitingForBrokers,
        Reason::TakingOver,
        Reason::Hibernated,
        Reason::Paused,
    ];
    if readiness.ready || same || quiet.contains(&readiness.reason) {
        return None;
    }
    let message = readiness.message.clone();
    Some(Event { topic: Some(name.to_owned()), warning: true, reason: readiness.reason, message })
}

/// Returns whether `status` says that the topic is ready but lacks a bucket.
fn reports_missing_bucket(status: &KafkaTopicStatus) -> bool {
    condition(status, READY).is_some_and(|ready| ready.status == "True")
        && condition(status, SPEC_APPLIED).is_some_and(|it| it.reason == Reason::NoObjectStorage.as_str())
}

fn condition<'a>(status: &'a KafkaTopicStatus, type_: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.type_ == type_)
}

fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
