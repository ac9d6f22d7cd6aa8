//! The virtual config `milena.log.integrity`: the verification progress and damage of this broker's replicas of
//! a topic.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_admin::ReplicaIntegrity;
use milena_replicas::View;
use uuid::Uuid;

use super::{
    Call, TOPIC,
    json_list::{is_requested_alone, json_list},
};
use crate::scrub::replica_status;

/// Returns whether the request is for this virtual config.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, TOPIC, ReplicaIntegrity::CONFIG)
}

/// Lists the open replicas of a topic.
pub(crate) fn describe(call: &Call, view: &View, topic: Uuid) -> Vec<DescribeConfigsResourceResult> {
    let replicas = view.hosted.topic(topic).into_iter().flat_map(|hosted| hosted.open.values());
    let documentation = "Verification progress and damage of this broker's replicas.";
    json_list(call, ReplicaIntegrity::CONFIG, documentation, replicas.map(|replica| replica_status(replica)))
}
