//! The effect of hibernation on partitions. Stopped brokers keep their leaderships, so a sleep causes no
//! elections and no status writes, and leadership is as evenly spread afterward as it was before.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::cluster::Hibernation;
use milena_crds::deleted::DeletedTopic;
use milena_crds::partition::PartitionState;
use milena_reasons::Reason;

use crate::broker::{Brokers, Liveness};
use crate::controller::Inputs;
use crate::status::TopicReadiness;
use crate::writes::Writes;

/// Time for which a leader that has not woken keeps its partitions, measured from when the first broker is alive.
const LEADER_WAKE_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// Time after which brokers that are still alive are not stopping after all. It exceeds a pod's grace period.
const STOP_TIMEOUT: SignedDuration = SignedDuration::from_secs(150);
/// The serialized name of [`DeletedTopic::asleep_since`].
const ASLEEP_SINCE: &str = "\"asleepSince\"";

/// Postpones the elections that would replace stopped leaders.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaderHold {
    phase: Hibernation,
    is_active: bool,
    until: Option<Timestamp>,
}

impl LeaderHold {
    /// Starts or ends the hold. Returns whether it has just ended.
    pub(crate) fn update(&mut self, inputs: &Inputs, now: Timestamp) -> bool {
        let was_active = self.is_active;
        let phase = inputs.hibernation();
        let is_any_alive = inputs.brokers.values().any(|broker| broker.liveness == Liveness::Alive);
        let earlier = if phase == self.phase { self.until } else { None };
        let deadline = |timeout: SignedDuration| {
            let latest = now.saturating_add(timeout).unwrap_or(Timestamp::MAX);
            // A clock that jumped backward must not extend the hold.
            Some(earlier.map_or(latest, |until| until.min(latest)))
        };
        let until = match phase {
            // A pause or a failing step can keep the pods running, and their clients need leaders.
            Hibernation::Asleep if is_any_alive => deadline(STOP_TIMEOUT),
            Hibernation::Waking if is_any_alive || earlier.is_some() => deadline(LEADER_WAKE_TIMEOUT),
            Hibernation::Awake | Hibernation::Asleep | Hibernation::Waking => None,
        };
        let is_active = phase != Hibernation::Awake && until.is_none_or(|until| now < until);
        *self = Self { phase, is_active, until };
        was_active && !self.is_active
    }

    /// Returns whether a partition keeps its leader although that broker is down.
    pub(crate) fn applies_to(&self, state: &PartitionState, brokers: &Brokers) -> bool {
        let is_down = |id: i32| brokers.get(&id).is_none_or(|broker| broker.liveness == Liveness::Dead);
        self.is_active && state.leader.is_some_and(is_down)
    }

    /// Returns when the hold ends, if that is known.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.until.filter(|_| self.is_active)
    }
}

impl Inputs {
    /// Returns the phase of the cluster's hibernation.
    pub(crate) fn hibernation(&self) -> Hibernation {
        self.cluster.as_ref().map(|cluster| cluster.hibernation).unwrap_or_default()
    }

    /// Keeps a sleep from counting toward the retention of the soft-deleted topics in one KafkaPartitions object.
    /// Each record stores when the sleep began, and its deletion time moves forward by the sleep's length once
    /// the cluster is awake. That is one write, so it happens once even if the operator restarts.
    pub(crate) fn discount_sleep(&self, chunk: u32, writes: &mut Writes<'_>) {
        let Some(object) = writes.before(chunk) else { return };
        let is_awake = self.hibernation() == Hibernation::Awake;
        let now = writes.now;
        for (id, text) in &object.restorable {
            if is_awake && !text.contains(ASLEEP_SINCE) {
                continue;
            }
            let Some(mut record) = DeletedTopic::read(text) else { continue };
            match (record.asleep_since.take(), is_awake) {
                (None, false) => record.asleep_since = Some(Time(now)),
                (Some(since), true) => {
                    let shifted = record.deleted.0.checked_add(now.duration_since(since.0)).unwrap_or(now);
                    record.deleted = Time(shifted.min(now).max(record.deleted.0));
                }
                (None, true) | (Some(_), false) => continue,
            }
            if let Some(text) = record.text() {
                writes.object(chunk).restorable.insert(id.clone(), text);
            }
        }
    }
}

/// Returns the readiness of a topic that needs brokers while the cluster is hibernated.
pub(crate) fn topic_readiness() -> TopicReadiness {
    let message =
        "the KafkaCluster is hibernated; the topic gets its partitions and leaders when the cluster wakes";
    TopicReadiness::not_ready(Reason::Hibernated, message.to_owned())
}
