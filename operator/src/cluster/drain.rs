//! What the status says of brokers that are to have no partitions: how far they are, what stands in the way, and when
//! they may go. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use milena_crds::cluster::KafkaClusterStatus;
use milena_crds::topic::requests::plain;
use milena_crds::{KafkaCluster, names};

use super::listeners::LISTENERS;
use super::replace::REPLACED;
use super::upgrade::UPGRADED;
use super::{is_paused, status};
use crate::state::Summary;

/// Whether the brokers that the annotation names have no partitions; there only while it names some.
const EMPTY: &str = "BrokersEmpty";

/// The condition of type BrokersEmpty.
pub fn condition(cluster: &KafkaCluster, summary: &Summary) -> Option<Condition> {
    let text = cluster.annotations().get(names::EMPTY_BROKERS)?;
    let (value, reason, message) = verdict(cluster, text, summary);
    Some(status::condition(cluster, EMPTY, value, reason, message))
}

/// The conditions on what annotations ask of brokers, on listeners and on upgrades, where their reasons are new ones that people are to be told of.
pub fn news<'a>(
    cluster: &KafkaCluster,
    status: &'a KafkaClusterStatus,
) -> impl Iterator<Item = (EventType, &'a Condition)> {
    let ours = status
        .conditions
        .iter()
        .filter(|now| [EMPTY, REPLACED, LISTENERS, UPGRADED].contains(&now.type_.as_str()));
    ours.filter(|now| {
        status::condition_before(cluster, &now.type_).is_none_or(|before| before.reason != now.reason)
    })
    .filter_map(|now| match now.reason.as_str() {
        "BrokersEmpty" | "FirstBroker" => Some((EventType::Normal, now)),
        "EmptyingBlocked" | "ReplaceBlocked" | "UnknownBrokers" | "CertificateRefused"
        | "CertificateEnds" | "RolledBack" | "NodeLost" => Some((EventType::Warning, now)),
        _ => None,
    })
}

fn verdict(cluster: &KafkaCluster, text: &str, summary: &Summary) -> (&'static str, &'static str, String) {
    if let Some(message) = unknown(cluster, names::EMPTY_BROKERS, text) {
        return ("False", "UnknownBrokers", message);
    }
    let left: Vec<String> = summary
        .emptying
        .iter()
        .filter(|(_, replicas)| **replicas > 0)
        .map(|(id, replicas)| format!("broker {id} has {replicas} replicas"))
        .collect();
    if left.is_empty() {
        let message = format!(
            "broker {text} has no replica, and gets none while the annotation {} stays: its pod and its volumes may go. \
             Without the annotation it takes its share again",
            names::EMPTY_BROKERS
        );
        return ("True", "BrokersEmpty", message);
    }
    let left = left.join(", ");
    if is_paused(cluster) {
        return (
            "False",
            "EmptyingBlocked",
            format!("{left}: take the annotation {} off the cluster", names::PAUSED),
        );
    }
    if let Some(why) = in_the_way(summary) {
        return ("False", "EmptyingBlocked", format!("{left}: {why}"));
    }
    if summary.moving == 0 && !summary.away.is_empty() {
        let ids: Vec<String> = summary.away.iter().map(ToString::to_string).collect();
        let message = format!("{left}; waiting for broker {} to be up and take them", ids.join(", "));
        return ("False", "WaitingForBrokers", message);
    }
    ("False", "Emptying", format!("{left}: {}", progress(summary)))
}

/// What an annotation says that is no broker of the cluster.
pub fn unknown(cluster: &KafkaCluster, annotation: &str, text: &str) -> Option<String> {
    let ids = cluster.spec.broker_ids();
    let is_broker = |id: &str| plain(id).parse().is_ok_and(|id: i32| ids.contains(&id));
    let wrong: Vec<&str> = text.split(',').map(str::trim).filter(|id| !is_broker(id)).collect();
    (!wrong.is_empty()).then(|| {
        format!(
            "the annotation {annotation} names {:?}, which is no broker of this cluster: it takes their \
             ids, with commas between them",
            wrong.join(",")
        )
    })
}

/// How far moves are.
pub fn progress(summary: &Summary) -> String {
    format!(
        "{} partitions have moved, {} move and lack {} MiB, {} replicas are still to go",
        summary.moved,
        summary.moving,
        summary.bytes / (1024 * 1024),
        summary.to_move
    )
}

/// Why partitions cannot leave brokers, and what to do; none if they can.
pub fn in_the_way(summary: &Summary) -> Option<String> {
    let mut all = Vec::new();
    if !summary.stuck.is_empty() {
        all.push(format!(
            "these topics have more replicas than the {} brokers that are left can hold: {}. Give them fewer (replicas \
             of the KafkaTopic), or add brokers",
            summary.staying,
            summary.stuck.join(", ")
        ));
    }
    if !summary.left_alone.is_empty() {
        all.push(format!(
            "these topics are to be left alone: {}. Take the annotation {} off them",
            summary.left_alone.join(", "),
            names::PAUSED
        ));
    }
    (!all.is_empty()).then(|| all.join("; "))
}

#[cfg(test)]
mod tests {
    use milena_crds::KafkaClusterSpec;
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

    fn told(empty: &str, summary: &Summary) -> (String, String, String) {
        let condition = condition(&cluster(Some(empty)), summary).unwrap();
        (condition.status, condition.reason, condition.message)
    }

    #[test]
    fn it_says_how_far_it_is_and_when_it_is_done() {
        assert_eq!(condition(&cluster(None), &Summary::default()), None);
        let busy = Summary {
            emptying: [(1, 5)].into(),
            moving: 2,
            to_move: 3,
            moved: 4,
            staying: 2,
            ..Summary::default()
        };
        let (status, reason, message) = told("1", &busy);
        assert_eq!((status.as_str(), reason.as_str()), ("False", "Emptying"));
        assert!(message.contains("broker 1 has 5 replicas") && message.contains("4 partitions have moved"));
        let (status, reason, _) = told("1", &Summary { emptying: [(1, 0)].into(), ..Summary::default() });
        assert_eq!((status.as_str(), reason.as_str()), ("True", "BrokersEmpty"));
    }

    #[test]
    fn it_says_what_stands_in_the_way_and_what_to_do() {
        let has = Summary { emptying: [(1, 2)].into(), to_move: 2, staying: 2, ..Summary::default() };
        let wide = Summary { stuck: vec!["wide".to_owned()], ..has.clone() };
        let (_, reason, message) = told("1", &wide);
        assert_eq!(reason, "EmptyingBlocked");
        assert!(message.contains("the 2 brokers") && message.contains("wide. Give them fewer"), "{message}");
        let paused = Summary { left_alone: vec!["still".to_owned()], ..has.clone() };
        assert!(told("1", &paused).2.contains("still. Take the annotation milena.dev/paused off"));
        let (_, reason, message) = told("1", &Summary { away: [0].into(), ..has });
        assert_eq!(reason, "WaitingForBrokers");
        assert!(message.contains("waiting for broker 0"), "{message}");
        for text in ["7", "one", "1;2", ""] {
            assert_eq!(told(text, &Summary::default()).1, "UnknownBrokers", "{text}");
        }
    }

    #[test]
    fn people_are_told_once() {
        let mut cluster = cluster(Some("1"));
        let summary = Summary { emptying: [(1, 0)].into(), ..Summary::default() };
        let conditions = condition(&cluster, &summary).into_iter().collect();
        let status = KafkaClusterStatus { conditions, ..KafkaClusterStatus::default() };
        assert_eq!(news(&cluster, &status).next().unwrap().0, EventType::Normal);
        cluster.status = Some(status.clone());
        assert_eq!(news(&cluster, &status).next(), None);
    }
}
