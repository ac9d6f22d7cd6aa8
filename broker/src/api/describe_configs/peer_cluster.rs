//! `milena.mirror.source`: the id of the cluster with which a KafkaMirror keeps a topic in step. By it a mirror of that cluster
//! sees that records would go round in a circle.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_control::cluster::{ClusterImage, Topic};
use milena_mirror::topics::active_mirror;
use milena_mirror_io::PEER_SETTING;

use super::{
    Call, TOPIC,
    json_list::{is_asked_alone, json_list},
};

/// Whether that setting of a topic is asked for, and no other.
pub fn is_asked(resource: &DescribeConfigsResource) -> bool {
    is_asked_alone(resource, TOPIC, PEER_SETTING)
}

/// The setting: a list of that one id, or of none.
pub fn describe(call: &Call, image: &ClusterImage, topic: &Topic) -> Vec<DescribeConfigsResourceResult> {
    let origin = topic.origin.iter().filter(|_| active_mirror(image, topic).is_some());
    let doc = "The cluster that the topic follows, or is written back to.";
    json_list(call, PEER_SETTING, doc, origin.map(|origin| &*origin.cluster))
}
