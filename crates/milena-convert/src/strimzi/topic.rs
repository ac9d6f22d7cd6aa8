//! Converts Strimzi's KafkaTopic.

use milena_crds::{names, partition::MAX_REPLICAS, topic::MAX_PARTITIONS};
use serde_json::{Value, json};

use super::Object;
use crate::{
    objects::{Target, object_name},
    settings,
};

/// Name prefixes of the internal topics of Strimzi and Cruise Control.
const STRIMZI_TOPICS: &[&str] = &["__strimzi", "strimzi.cruisecontrol."];

/// Returns the topic's name in Kafka.
pub(crate) fn topic_name<'a>(topic: &Object<'a>) -> &'a str {
    topic.field.at("spec.topicName").text().unwrap_or(topic.name)
}

pub(crate) fn convert(topic: &Object<'_>, cluster: &Target<'_>) -> Option<Value> {
    let (field, spec, name) = (topic.field, topic.field.get("spec"), topic_name(topic));
    if let Err(error) = names::check_topic_name(name) {
        return field.reject(error.to_string());
    }
    if names::is_internal(name) || STRIMZI_TOPICS.iter().any(|begin| name.starts_with(begin)) {
        return field.reject("internal topic of Kafka or Strimzi");
    }
    if field.at("metadata.annotations").get("strimzi.io/managed").peek() == Some("false") {
        return field
            .reject("Strimzi does not manage this topic, so the spec may be outdated; the mirror copies the actual topic");
    }
    if !spec.get("partitions").is_given() {
        field.remark("spec.partitions is not set: the mirror uses the source's partition count; add it to this file afterwards");
    }
    let own = object_name(topic.name);
    let spec = json!({
        "cluster": cluster.name,
        "topicName": Some(name).filter(|name| *name != own),
        "partitions": spec.get("partitions").number(1..=MAX_PARTITIONS.into()),
        "replicas": spec.get("replicas").number(1..=i64::try_from(MAX_REPLICAS).unwrap_or(1)),
        "config": settings::convert_topic_config(&spec.get("config").entries()),
    });
    Some(topic.with_metadata(cluster.object("KafkaTopic", &own, spec)))
}
