//! What people see of a topic.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use milena_crds::balance::Pinned;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::topic::KafkaTopicStatus;
use milena_crds::{KafkaTopic, names};
use uuid::Uuid;

use crate::broker::Brokers;
use crate::chunks::Found;
use crate::election::explain;
use crate::paused::is_paused;
use crate::plan::Note;

/// Type of the condition that every object has.
const READY: &str = "Ready";
/// Type of the condition of a topic that is not as its object says, and will not be by itself.
const SPEC_APPLIED: &str = "SpecApplied";
/// Type of the condition of a topic that is left alone, and the reason of others that are due to a pause.
const PAUSED: &str = "Paused";

/// How a topic stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    ready: bool,
    reason: &'static str,
    message: String,
    /// The id that it gets in the place of the one that its object names.
    pub(crate) new_id: Option<Uuid>,
    /// What waits for the end of a pause.
    held_back: Option<String>,
}

impl Standing {
    pub(crate) fn not_ready(reason: &'static str, message: String) -> Self {
        Self { ready: false, reason, message, new_id: None, held_back: None }
    }

    /// What is told of a topic that has the records of an earlier KafkaTopic, whose id its object names.
    pub(crate) fn with_earlier_records(mut self, object: &KafkaTopic) -> Self {
        if self.ready {
            self.message = format!("{}; {}", self.message, earlier_records(object));
        }
        self
    }

    /// What is told of a topic whose name an earlier one had that can be brought back.
    pub(crate) fn with_earlier_topic(mut self, earlier: Option<&str>) -> Self {
        if let Some(earlier) = earlier.filter(|_| self.ready) {
            self.message = format!("{}; {earlier}", self.message);
        }
        self
    }

    /// What is told of a topic that does not get what it asks for during a pause.
    pub(crate) fn with_held_back(self, held_back: Option<String>) -> Self {
        Self { held_back, ..self }
    }

    /// The topic gets that id in the place of the one that its object names.
    pub(crate) fn with_id(self, id: Uuid) -> Self {
        Self { new_id: Some(id), ..self }
    }
}

fn earlier_records(object: &KafkaTopic) -> String {
    let id = object.topic_id().unwrap_or_default();
    format!("its records are those that topic id {id} had before this KafkaTopic was made")
}

/// An Event where a topic is found to have the records of an earlier KafkaTopic.
pub(crate) fn note_earlier_records(name: &str, object: &KafkaTopic) -> Note {
    let message =
        format!("{}; for a topic that begins empty, delete it and make it anew", earlier_records(object));
    Note { topic: Some(name.to_owned()), warning: false, reason: "EarlierRecords", message }
}

/// How a topic stands that has all its partitions.
pub(crate) fn of_partitions(topic_id: Uuid, found: &[Found], brokers: &Brokers) -> Standing {
    let offline = |found: &&Found| found.state.as_ref().is_none_or(|state| state.leader.is_none());
    let count = found.iter().filter(offline).count();
    let Some(first) = found.iter().find(offline) else {
        let message = match found.len() {
            1 => "1 partition has a leader".to_owned(),
            all => format!("{all} partitions have a leader each"),
        };
        return Standing { ready: true, reason: "Ready", message, new_id: None, held_back: None };
    };
    let key = PartitionKey { topic_id, partition: first.partition };
    let why = first.state.as_ref().map(|state| explain(key, state, brokers)).unwrap_or_default();
    let message =
        format!("{count} of {} partitions have no leader; partition {}: {why}", found.len(), first.partition);
    Standing::not_ready("PartitionsOffline", message)
}

/// How a topic stands that was paused before it had partitions.
pub(crate) fn of_paused() -> Standing {
    Standing::not_ready(
        PAUSED,
        format!("it gets its partitions once the annotation {} is taken off", names::PAUSED),
    )
}

/// What is wrong with the annotation that pins partitions, if anything.
fn unreadable_pins(object: &KafkaTopic) -> Option<(&'static str, String)> {
    let error = object.metadata.annotations.as_ref()?.get(names::PINNED)?.parse::<Pinned>().err()?;
    Some(("AllPinned", format!("the annotation {} says {error}; no partition moves for load", names::PINNED)))
}

/// The whole status.
pub(crate) fn of_topic(
    object: &KafkaTopic,
    found: &[Found],
    standing: &Standing,
    there: Option<&KafkaTopicStatus>,
    now: Timestamp,
) -> KafkaTopicStatus {
    let condition = |type_: &str, is_true: bool, reason: &str, message: String| {
        let truth = if is_true { "True" } else { "False" };
        let before = there.and_then(|there| condition(there, type_)).filter(|before| before.status == truth);
        Condition {
            type_: type_.to_owned(),
            status: truth.to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: object.metadata.generation,
            // Of its last change of status.
            last_transition_time: before.map_or(Time(now), |before| before.last_transition_time.clone()),
        }
    };
    let ready = condition(READY, standing.ready, standing.reason, standing.message.clone());
    let held_back = || standing.held_back.clone().map(|message| (PAUSED, message));
    let differs =
        object.not_followed(size(found.len())).or_else(held_back).or_else(|| unreadable_pins(object));
    let differs = differs.map(|(reason, message)| condition(SPEC_APPLIED, false, reason, message));
    let paused = is_paused(object).then(|| {
        let message =
            format!("by the annotation {}: no partition is made or moved; elections go on", names::PAUSED);
        condition(PAUSED, true, PAUSED, message)
    });
    let states = || found.iter().filter_map(|found| found.state.as_ref());
    let count = |wanted: fn(&PartitionState) -> bool| size(states().filter(|state| wanted(state)).count());
    // Partitions whose state was lost stay in the status, so that they are not begun anew.
    let lost = standing.reason == "StateLost";
    let known = there.filter(|_| lost).map_or(0, |status| status.partitions);
    KafkaTopicStatus {
        conditions: std::iter::once(ready).chain(differs).chain(paused).collect(),
        observed_generation: object.metadata.generation,
        cluster: (!found.is_empty()).then(|| object.cluster_name().to_owned()),
        topic_id: standing.new_id.or(object.topic_id()).map(|id| id.as_hyphenated().to_string()),
        topic_name: Some(object.topic_name().to_owned()),
        partitions: size(found.len()).max(known),
        replicas: size(states().map(|state| state.target().len()).min().unwrap_or_default()),
        offline_partitions: count(|state| state.leader.is_none()),
        under_replicated_partitions: count(PartitionState::is_under_replicated),
        reassigning_partitions: count(PartitionState::is_reassigning),
        carried_out: there.map(|there| there.carried_out.clone()).unwrap_or_default(),
    }
}

/// An Event where a topic stops being ready for a reason of its own. That partitions went offline is told once for
/// all of them.
pub(crate) fn note(name: &str, standing: &Standing, there: Option<&KafkaTopicStatus>) -> Option<Note> {
    let before = there.and_then(|there| condition(there, READY));
    let same = before.is_some_and(|condition| condition.reason == standing.reason);
    let quiet = ["PartitionsOffline", "ClusterNotFound", "WaitingForBrokers", PAUSED];
    if standing.ready || same || quiet.contains(&standing.reason) {
        return None;
    }
    let message = standing.message.clone();
    Some(Note { topic: Some(name.to_owned()), warning: true, reason: standing.reason, message })
}

fn condition<'a>(status: &'a KafkaTopicStatus, type_: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.type_ == type_)
}

fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
