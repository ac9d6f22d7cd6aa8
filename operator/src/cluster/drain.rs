//! Builds the status messages for draining brokers: progress, obstacles and completion. Does no I/O.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use milena_controller::BlockingTopics;
use milena_crds::names;
use milena_crds::topic::requests::{HasCompletedRequests as _, plain};
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use milena_reasons::condition_type::BROKERS_EMPTY;

use super::{is_paused, status};
use crate::state::Summary;

/// Maximum number of topics that a message names for each remedy.
const MAX_NAMED_TOPICS: usize = 10;

/// Returns the `BrokersEmpty` condition.
pub(crate) fn condition(cluster: &KafkaCluster, summary: &Summary) -> Option<Condition> {
    let text = cluster.annotations().get(names::EMPTY_BROKERS)?;
    let (value, reason, message) = drain_state(cluster, text, summary);
    Some(status::condition(cluster, BROKERS_EMPTY, value, reason, message))
}

fn drain_state(cluster: &KafkaCluster, text: &str, summary: &Summary) -> (&'static str, Reason, String) {
    if let Some(message) = check_broker_ids(cluster, names::EMPTY_BROKERS, text) {
        return ("False", Reason::UnknownBrokers, message);
    }
    let left: Vec<String> = summary
        .draining
        .iter()
        .filter(|(_, replicas)| **replicas > 0)
        .map(|(id, replicas)| format!("broker {id} has {replicas} replicas"))
        .collect();
    if left.is_empty() {
        let message = format!(
            "broker {text} has no replicas and gets none while the annotation {} is set: its pod and \
             volumes can be deleted. Remove the annotation to move replicas back to it",
            names::EMPTY_BROKERS
        );
        return ("True", Reason::BrokersEmpty, message);
    }
    let left = left.join(", ");
    if cluster.spec.hibernates() {
        return ("False", Reason::Hibernated, format!("{left}; the drain continues when the cluster wakes"));
    }
    if is_paused(cluster) {
        return (
            "False",
            Reason::EmptyingBlocked,
            format!(
                "{left}, but the cluster is paused: remove the annotation {} from the cluster",
                names::PAUSED
            ),
        );
    }
    if let Some(why) = blocked_reason(cluster, summary) {
        return ("False", Reason::EmptyingBlocked, format!("{left}: {why}"));
    }
    if summary.moving == 0 && !summary.unavailable_receivers.is_empty() {
        let ids: Vec<String> = summary.unavailable_receivers.iter().map(ToString::to_string).collect();
        let message = format!(
            "{left}; waiting for broker {} to become available as a target. Start it if it is down",
            ids.join(", ")
        );
        return ("False", Reason::WaitingForBrokers, message);
    }
    ("False", Reason::Emptying, format!("{left}: {}", progress(summary)))
}

/// Returns an error message if an annotation lists ids that are not brokers of the cluster.
pub(crate) fn check_broker_ids(cluster: &KafkaCluster, annotation: &str, text: &str) -> Option<String> {
    let ids = cluster.spec.broker_ids();
    let is_broker = |id: &str| plain(id).parse().is_ok_and(|id: i32| ids.contains(&id));
    let wrong: Vec<&str> = text.split(',').map(str::trim).filter(|id| !is_broker(id)).collect();
    (!wrong.is_empty()).then(|| {
        format!(
            "the annotation {annotation} contains {:?}, which is not a broker of this cluster: use a \
             comma-separated list of broker ids",
            wrong.join(",")
        )
    })
}

/// Describes the progress of reassignments.
pub(crate) fn progress(summary: &Summary) -> String {
    format!(
        "{} partitions have moved, {} are moving with {} MiB left to copy, {} more replicas are queued",
        summary.moved,
        summary.moving,
        summary.bytes / (1024 * 1024),
        summary.to_move
    )
}

/// Returns why partitions cannot be moved off brokers and how to fix that, or None if they can.
pub(crate) fn blocked_reason(cluster: &KafkaCluster, summary: &Summary) -> Option<String> {
    let BlockingTopics { staying, unconfirmed, explicit, too_wide, missing, paused } =
        &summary.blocking_topics;
    let mut all = Vec::new();
    if !unconfirmed.is_empty() {
        all.push(format!(
            "{} would lose replicas: {}. To allow that for internal topics and topics without spec.replicas, run \
             `{} annotate --overwrite mkc {} {}={} --field-manager=flux-client-side-apply`",
            count_topics(unconfirmed),
            list_topics(unconfirmed),
            status::kubectl(cluster),
            cluster.name_any(),
            names::CONFIRM_SCALE_DOWN,
            unused_confirmation(cluster)
        ));
    }
    if !explicit.is_empty() {
        all.push(format!(
            "{} {} spec.replicas above {staying}: {}. Lower it to {staying}, or add brokers",
            count_topics(explicit),
            if explicit.len() == 1 { "sets" } else { "set" },
            list_topics(explicit)
        ));
    }
    if !too_wide.is_empty() {
        all.push(format!(
            "the {staying} remaining brokers are too few for the replication factor of these topics: {}. Lower \
             spec.replicas of these KafkaTopics to {staying}, setting it if it is omitted, or add brokers",
            list_topics(too_wide)
        ));
    }
    if !missing.is_empty() {
        all.push(format!(
            "the topics with these IDs have too many replicas, and no KafkaTopic: {}. To keep a topic, create a \
             KafkaTopic with its ID in the annotation {}. To delete its records, add its ID to the KafkaCluster's \
             annotation {}",
            list_topics(missing),
            names::TOPIC_ID,
            names::DROP_TOPICS
        ));
    }
    if !paused.is_empty() {
        all.push(format!(
            "these topics are paused: {}. Remove the annotation {} from them",
            list_topics(paused),
            names::PAUSED
        ));
    }
    all.extend(summary.drain_shortfall.clone());
    (!all.is_empty()).then(|| all.join("; "))
}

fn count_topics(topics: &BTreeSet<String>) -> String {
    match topics.len() {
        1 => "1 topic".to_owned(),
        count => format!("{count} topics"),
    }
}

/// Names the first topics, and counts the others.
fn list_topics(topics: &BTreeSet<String>) -> String {
    let mut named: Vec<String> = topics.iter().take(MAX_NAMED_TOPICS).cloned().collect();
    if let omitted @ 1.. = topics.len().saturating_sub(MAX_NAMED_TOPICS) {
        named.push(format!("and {omitted} more"));
    }
    named.join(", ")
}

/// Returns a value that confirms a scale-down to the cluster's broker count, and that has not been carried out.
fn unused_confirmation(cluster: &KafkaCluster) -> String {
    let brokers = cluster.spec.broker_count();
    let completed = cluster.carried_out().and_then(|all| all.get(names::CONFIRM_SCALE_DOWN));
    std::iter::once(brokers.to_string())
        .chain((2..u32::MAX).map(|number| format!("{brokers}#{number}")))
        .find(|value| completed.is_none_or(|completed| !completed.contains(value)))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use milena_crds::v1alpha1::KafkaClusterSpec;
    use serde_json::json;

    use super::*;

    fn cluster(empty: Option<&str>) -> KafkaCluster {
        let spec: KafkaClusterSpec =
            serde_json::from_value(json!({ "brokers": 3, "storage": { "size": "1Gi" } })).unwrap();
        let mut cluster = KafkaCluster::new("demo", spec);
        cluster.metadata.annotations =
            empty.map(|ids| [(names::EMPTY_BROKERS.to_owned(), ids.to_owned())].into());
        cluster
    }

    fn reported(empty: &str, summary: &Summary) -> (String, String, String) {
        let condition = condition(&cluster(Some(empty)), summary).unwrap();
        (condition.status, condition.reason, condition.message)
    }

    #[test]
    fn reports_progress_and_completion() {
        assert_eq!(condition(&cluster(None), &Summary::default()), None);
        let busy =
            Summary { draining: [(1, 5)].into(), moving: 2, to_move: 3, moved: 4, ..Summary::default() };
        let (status, reason, message) = reported("1", &busy);
        assert_eq!((status.as_str(), reason.as_str()), ("False", "Emptying"));
        assert!(message.contains("broker 1 has 5 replicas") && message.contains("4 partitions have moved"));
        let (status, reason, _) = reported("1", &Summary { draining: [(1, 0)].into(), ..Summary::default() });
        assert_eq!((status.as_str(), reason.as_str()), ("True", "BrokersEmpty"));
    }

    #[test]
    fn each_remedy_names_only_its_own_topics() {
        let blocking_topics = BlockingTopics {
            staying: 1,
            unconfirmed: ["a".to_owned(), "b".to_owned()].into(),
            explicit: (10..21).map(|number| format!("x{number}")).collect(),
            missing: ["some-id".to_owned()].into(),
            ..BlockingTopics::default()
        };
        let message =
            blocked_reason(&cluster(None), &Summary { blocking_topics, ..Summary::default() }).unwrap();
        let parts: Vec<&str> = message.split("; ").collect();
        assert_eq!(parts.len(), 3, "{message}");
        assert!(parts[0].starts_with("2 topics would lose replicas: a, b. "), "{message}");
        assert!(parts[0].contains(names::CONFIRM_SCALE_DOWN), "{message}");
        assert!(parts[1].starts_with("11 topics set spec.replicas above 1: x10, x11, "), "{message}");
        assert!(parts[1].ends_with("x19, and 1 more. Lower it to 1, or add brokers"), "{message}");
        for text in ["some-id", names::TOPIC_ID, names::DROP_TOPICS] {
            assert!(parts[2].contains(text), "{message}");
        }
    }

    #[test]
    fn reports_obstacles_with_remedies() {
        let has = Summary { draining: [(1, 2)].into(), to_move: 2, ..Summary::default() };
        let mut wide = has.clone();
        wide.blocking_topics.staying = 2;
        wide.blocking_topics.too_wide.insert("wide".to_owned());
        let (_, reason, message) = reported("1", &wide);
        assert_eq!(reason, "EmptyingBlocked");
        assert!(
            message.contains("the 2 remaining brokers") && message.contains("wide. Lower spec.replicas"),
            "{message}"
        );
        let full = Summary { drain_shortfall: Some("no space".to_owned()), ..has.clone() };
        assert_eq!(reported("1", &full).2, "broker 1 has 2 replicas: no space");
        let mut paused = has.clone();
        paused.blocking_topics.paused.insert("still".to_owned());
        assert!(reported("1", &paused).2.contains("still. Remove the annotation milena.dev/paused from"));
        let (_, reason, message) = reported("1", &Summary { unavailable_receivers: [0].into(), ..has });
        assert_eq!(reason, "WaitingForBrokers");
        assert!(message.contains("waiting for broker 0"), "{message}");
        for text in ["7", "one", "1;2", ""] {
            assert_eq!(reported(text, &Summary::default()).1, "UnknownBrokers", "{text}");
        }
    }
}
