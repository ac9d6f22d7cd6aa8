//! The virtual config `milena.mirror.source`: the ID of the cluster that a topic is mirrored from. A mirror
//! in that cluster reads it to detect a replication loop.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_control::cluster::{ClusterImage, Topic};
use milena_mirror::topics::active_mirror;
use milena_mirror_io::PEER_SETTING;

use super::{
    Call, TOPIC,
    json_list::{is_requested_alone, json_list},
};

/// Returns whether the request is for the virtual config `milena.mirror.source`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, TOPIC, PEER_SETTING)
}

/// Returns a list with the source cluster's ID, or an empty list if the topic has no active mirror.
pub(crate) fn describe(
    call: &Call,
    image: &ClusterImage,
    topic: &Topic,
) -> Vec<DescribeConfigsResourceResult> {
    let origin = topic.origin.iter().filter(|_| active_mirror(image, topic).is_some());
    let doc = "The cluster that the topic is mirrored from, or written back to.";
    json_list(call, PEER_SETTING, doc, origin.map(|origin| &*origin.cluster))
}
