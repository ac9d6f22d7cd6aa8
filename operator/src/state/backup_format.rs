//! Serializes custom resources for the Secrets in which the operator backs them up. A backup has everything
//! that the user specified, plus what identifies the topic or user in Kafka, such as the topic id.

use std::collections::BTreeMap;

use kube::{Resource, ResourceExt as _};
use milena_crds::topic::requests::{CompletedRequests, HasCompletedRequests as _};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaTopic, KafkaUser, names};
use serde::Serialize;
use serde_json::{Value, json};

use crate::hash::fnv1a;

/// Annotations that request a one-time action, such as a leader election. The backup omits them, so that the
/// action is not repeated when a resource is re-created from the backup.
const REQUESTS: [&str; 5] =
    [names::ELECT_LEADERS, names::REASSIGN, names::ASSIGN, names::RESTORED, names::REPLACE_BROKERS];
/// Maximum length of a Secret key.
const LONGEST_KEY: usize = 253;

/// Returns the Secret key for a resource.
pub(crate) fn key(plural: &str, name: &str) -> String {
    let key = format!("{plural}.{name}");
    if key.len() <= LONGEST_KEY { key } else { format!("{plural}.{:016x}", fnv1a(name.as_bytes())) }
}

/// Serializes a KafkaCluster.
pub(crate) fn of_cluster(cluster: &KafkaCluster) -> String {
    text(cluster, &cluster.spec, &BTreeMap::new(), cluster.carried_out())
}

/// Serializes a KafkaTopic with its topic id. If the spec asks for an impossible change, such as fewer
/// partitions or a new topic name, the backup has the topic's actual value instead.
pub(crate) fn of_topic(topic: &KafkaTopic) -> String {
    let mut spec = topic.spec.clone();
    topic.cluster_name().clone_into(&mut spec.cluster);
    let status = topic.status.as_ref();
    let partitions = status.map_or(0, |status| status.partitions);
    spec.partitions = spec.partitions.max(partitions);
    if partitions > 0 {
        let name = topic.topic_name();
        spec.topic_name = (name != topic.name_any()).then(|| name.to_owned());
    }
    let id = topic.topic_id().filter(|_| partitions > 0);
    let id = id.map(|id| (names::TOPIC_ID.to_owned(), id.as_hyphenated().to_string()));
    text(topic, &spec, &id.into_iter().collect(), topic.carried_out())
}

/// Serializes a KafkaUser.
pub(crate) fn of_user(user: &KafkaUser) -> String {
    let mut spec = user.spec.clone();
    if user.unapplied_spec().is_some() {
        user.cluster_name().clone_into(&mut spec.cluster);
        spec.user_name = Some(user.user_name());
    }
    text(user, &spec, &BTreeMap::new(), None)
}

fn text<K>(
    object: &K,
    spec: &impl Serialize,
    more: &BTreeMap<String, String>,
    carried_out: Option<&CompletedRequests>,
) -> String
where
    K: Resource<DynamicType = ()>,
{
    let mut annotations = object.annotations().clone();
    annotations.retain(|name, _| !REQUESTS.contains(&name.as_str()));
    annotations.extend(more.clone());
    let whole: Value = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {
            "name": object.name_any(),
            "namespace": object.namespace(),
            "labels": object.labels(),
            "annotations": annotations,
        },
        "spec": spec,
        "status": carried_out.filter(|all| !all.is_empty()).map(|all| json!({ "carriedOut": all })),
    });
    whole.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_backup_uses_applied_values() {
        let id = "11111111-2222-3333-4444-555555555555";
        let topic: KafkaTopic = serde_json::from_value(json!({
            "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaTopic",
            "metadata": {
                "name": "a", "namespace": "ns", "uid": id, "labels": { "team": "x" },
                "annotations": { names::ELECT_LEADERS: "unclean:0", names::PAUSED: "true" },
            },
            "spec": { "cluster": "other", "partitions": 2, "topicName": "b", "config": { "retention.ms": 5 } },
            "status": { "cluster": "demo", "partitions": 3, "topicName": "a", "topicId": id },
        }))
        .unwrap();
        let kept: KafkaTopic = serde_json::from_str(&of_topic(&topic)).unwrap();
        assert_eq!((kept.spec.cluster.as_str(), kept.spec.partitions, kept.topic_name()), ("demo", 3, "a"));
        assert_eq!(kept.topic_id().unwrap().to_string(), id);
        assert_eq!(kept.labels()["team"], "x");
        assert_eq!(kept.annotations().keys().collect::<Vec<_>>(), [names::PAUSED, names::TOPIC_ID]);
        assert_eq!(kept.spec.config["retention.ms"].as_str(), "5");
    }

    #[test]
    fn cluster_backup_has_the_newest_fields() {
        let spec = json!({ "storage": { "size": "1Gi" }, "minReadySeconds": 120 });
        let cluster = KafkaCluster::new("demo", serde_json::from_value(spec).unwrap());
        let kept: Value = serde_json::from_str(&of_cluster(&cluster)).unwrap();
        assert_eq!(kept["spec"]["minReadySeconds"], 120);
    }

    #[test]
    fn long_names_get_hashed_keys() {
        assert_eq!(key("kafkatopics", "a"), "kafkatopics.a");
        let long = key("kafkatopics", &"x".repeat(253));
        assert!(long.len() < 40 && long != key("kafkatopics", &"x".repeat(252)));
    }
}
