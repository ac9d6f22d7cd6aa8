//! Decides which conditions of a KafkaCluster become Events, and which one `kubectl get` shows.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::EventType;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterStatus};
use milena_reasons::Reason;
use milena_reasons::condition_type::{BALANCED, BROKERS_APART, READY, REBALANCED};

use super::status::previous_condition;
use crate::conditions::is_failure;

/// Returns the conditions whose new reason needs an Event, each with the Event's type. The caller handles `Ready`.
pub(crate) fn changed_conditions<'a>(
    cluster: &KafkaCluster,
    status: &'a KafkaClusterStatus,
) -> impl Iterator<Item = (EventType, &'a Condition)> {
    let is_new = |now: &&Condition| {
        previous_condition(cluster, &now.type_).is_none_or(|before| before.reason != now.reason)
    };
    status.conditions.iter().filter(|now| now.type_ != READY).filter(is_new).filter_map(|now| {
        match Reason::parse(&now.reason) {
            Some(Reason::BrokersEmpty | Reason::FirstBroker) => Some((EventType::Normal, now)),
            _ => is_failure(now).then_some((EventType::Warning, now)),
        }
    })
}

/// Orders conditions for the `REASON` column, which shows the first that is false: `Ready`, failures, work in
/// progress, and advice about placement.
pub(crate) fn sort_by_importance(conditions: &mut [Condition]) {
    conditions.sort_by_key(|condition| {
        let is_advice = [BALANCED, BROKERS_APART, REBALANCED].contains(&condition.type_.as_str());
        (condition.type_ != READY, is_advice, !is_failure(condition))
    });
}

#[cfg(test)]
mod tests {
    use milena_reasons::Relayed;
    use serde_json::json;

    use super::*;
    use crate::cluster::status::condition;

    #[test]
    fn failures_come_first_and_get_one_warning() {
        let spec = serde_json::from_value(json!({ "storage": { "size": "1Gi" } })).unwrap();
        let mut cluster = KafkaCluster::new("demo", spec);
        let mut conditions = [
            (READY, "True", READY),
            (BALANCED, "False", "Uneven"),
            ("Upgraded", "False", "Upgrading"),
            ("BrokersEmpty", "True", "BrokersEmpty"),
            ("ObjectStorage", "False", "AnyNewReason"),
        ]
        .map(|(type_, value, reason)| condition(&cluster, type_, value, Relayed(reason), String::new()));
        sort_by_importance(&mut conditions);
        let reasons = conditions.each_ref().map(|condition| condition.reason.as_str());
        assert_eq!(reasons, [READY, "AnyNewReason", "Upgrading", "BrokersEmpty", "Uneven"]);

        let status = KafkaClusterStatus { conditions: conditions.into(), ..KafkaClusterStatus::default() };
        let events: Vec<_> =
            changed_conditions(&cluster, &status).map(|(type_, it)| (type_, &*it.reason)).collect();
        assert_eq!(events, [(EventType::Warning, "AnyNewReason"), (EventType::Normal, "BrokersEmpty")]);
        cluster.status = Some(status.clone());
        assert_eq!(changed_conditions(&cluster, &status).next(), None);
    }
}
