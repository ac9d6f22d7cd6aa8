//! Tells failures from work in progress, so that every failing condition gets a Warning Event, and exports
//! conditions as metrics.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use kube::runtime::events::EventType;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaConnect, KafkaConnector, KafkaMirror, KafkaSchema, KafkaTopic, KafkaUser};
use milena_reasons::{Reason, Relayed};

use crate::context::Context;
use crate::metrics::Metrics;
use crate::watch::{Change, name_of};

/// The reasons of false conditions that occur in normal operation. Any other reason is a failure.
const ROUTINE_REASONS: &[Reason] = &[
    Reason::Balancing,
    Reason::CatchingUp,
    Reason::Changing,
    Reason::Emptying,
    Reason::FirstBroker,
    Reason::Hibernated,
    Reason::Hibernating,
    Reason::Paused,
    Reason::PuttingBack,
    Reason::RebalancePending,
    Reason::RebalancePreview,
    Reason::Rebalancing,
    Reason::Replacing,
    Reason::Restoring,
    Reason::Starting,
    Reason::Uneven,
    Reason::Upgrading,
    Reason::VolumesGrow,
    Reason::WaitingForOtherClusters,
    Reason::WaitingForWindow,
    Reason::Waking,
    Reason::WorkersNotReady,
];

/// Returns whether a condition needs a user's attention.
pub(crate) fn is_failure(condition: &Condition) -> bool {
    condition.status == "False" && !ROUTINE_REASONS.iter().any(|routine| condition.reason == routine.as_str())
}

/// Publishes a Warning Event for each failure in `now` that `before` does not have.
pub(crate) async fn publish_new_failures(
    context: &Context,
    object: &impl Resource<DynamicType = ()>,
    before: &[Condition],
    now: &[Condition],
) {
    for condition in now {
        let is_known =
            before.iter().any(|old| old.type_ == condition.type_ && old.reason == condition.reason);
        if is_failure(condition) && !is_known {
            let (about, message) = (object.object_ref(&()), condition.message.clone());
            context
                .publish_event(&about, EventType::Warning, Relayed(&condition.reason), "Reconcile", message)
                .await;
        }
    }
}

/// A custom resource with status conditions.
pub(crate) trait HasConditions: Resource<DynamicType = ()> {
    /// Returns `status.conditions`.
    fn status_conditions(&self) -> &[Condition];
}

macro_rules! has_conditions {
    ($($kind:ty),*) => {$(
        impl HasConditions for $kind {
            fn status_conditions(&self) -> &[Condition] {
                self.status.as_ref().map_or(&[], |status| &status.conditions)
            }
        }
    )*};
}

has_conditions!(KafkaCluster, KafkaConnect, KafkaConnector, KafkaMirror, KafkaSchema, KafkaTopic, KafkaUser);

/// Updates the metrics of the resource that a watch event is about.
pub(crate) fn export<K: HasConditions>(metrics: &Metrics, change: &Change<K>) {
    let (name, conditions) = match change {
        Change::Applied(object) | Change::Found(object) => {
            (name_of(object), Some(object.status_conditions()))
        }
        Change::Deleted(object) => (name_of(object), None),
        Change::Missing { name, .. } => (name.clone(), None),
        Change::Listed | Change::Broken => return,
    };
    metrics.resources.set_conditions(&K::kind(&()), name, conditions);
}
