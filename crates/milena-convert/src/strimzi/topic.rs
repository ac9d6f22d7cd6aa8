//! Strimzi's KafkaTopic.

use milena_crds::{names, partition::MAX_REPLICAS, topic::MAX_PARTITIONS};
use serde_json::{Value, json};

use super::Object;
use crate::{
    objects::{Target, object_name},
    settings,
};

/// How the topics begin that Strimzi's operators and Cruise Control keep for themselves.
const STRIMZI_TOPICS: &[&str] = &["__strimzi", "strimzi.cruisecontrol."];

/// Kafka's name of the topic.
pub fn topic_name<'a>(topic: &Object<'a>) -> &'a str {
    topic.field.at("spec.topicName").text().unwrap_or(topic.name)
}

pub fn convert(topic: &Object<'_>, cluster: &Target<'_>) -> Option<Value> {
    let (field, spec, name) = (topic.field, topic.field.get("spec"), topic_name(topic));
    if let Err(error) = names::check_topic_name(name) {
        return field.refuse(error.to_string());
    }
    if names::is_internal(name) || STRIMZI_TOPICS.iter().any(|begin| name.starts_with(begin)) {
        return field.refuse("this topic is Kafka's or Strimzi's own");
    }
    if field.at("metadata.annotations").get("strimzi.io/managed").peek() == Some("false") {
        return field
            .refuse("Strimzi does not manage this topic, so it may differ; the mirror brings it as it is");
    }
    if !spec.get("partitions").is_given() {
        field.remark("it names no number of partitions: the mirror gives it the source's, which then belongs into this file");
    }
    let own = object_name(topic.name);
    let spec = json!({
        "cluster": cluster.name,
        "topicName": Some(name).filter(|name| *name != own),
        "partitions": spec.get("partitions").number(1..=MAX_PARTITIONS.into()),
        "replicas": spec.get("replicas").number(1..=i64::try_from(MAX_REPLICAS).unwrap_or(1)),
        "config": settings::convert(spec.get("config").entries(), settings::TOPICS),
    });
    Some(topic.with_metadata(cluster.object("KafkaTopic", &own, spec)))
}
