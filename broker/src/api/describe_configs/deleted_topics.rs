//! The virtual config `milena.deleted.topics`: the soft-deleted and missing topics that the client may describe.

use kafka_protocol::{
    ResponseError,
    messages::{
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::DescribeConfigsResourceResult,
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::Refusal;
use milena_crds::{deleted, deleted::DeletedTopic};
use milena_node::topics::restore::lost_topics;
use serde::Serialize;
use tokio::task::block_in_place;
use uuid::Uuid;

use super::{
    BROKER, Call, check_broker_name,
    json_list::{is_requested_alone, json_list},
};
use crate::disks::sizes_of_restorable;

const NAME: &str = "milena.deleted.topics";

/// A soft-deleted or missing topic. Both times are empty for a missing topic.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    name: &'a str,
    id: Uuid,
    partitions: i32,
    /// Time of deletion.
    deleted: String,
    /// Time at which the topic is deleted permanently.
    until: String,
    /// Size of the topic's replicas on this broker, in bytes.
    bytes: u64,
}

/// Returns whether the request is for the virtual config `milena.deleted.topics`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, NAME)
}

/// Lists the missing topics, and then the soft-deleted topics, most recently deleted first.
pub(crate) async fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_broker_name(call, &resource.resource_name)?;
    let view = call.node.view();
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let lost = lost_topics(&call.node);
    let names: Vec<&str> = view
        .image
        .soft_deleted
        .values()
        .map(|topic| topic.name())
        .chain(lost.values().map(|topic| &*topic.name))
        .collect();
    call.prefetch_permissions(describe, kind, names).await;
    let sizes = block_in_place(|| sizes_of_restorable(&call.node)).map_err(|error| {
        Refusal::new(ResponseError::KafkaStorageError, format!("Failed to read the log directories: {error}"))
    })?;
    let kept = deleted::kept_for(call.node.config().values.all());
    let until = |topic: &DeletedTopic| topic.deleted.0.checked_add(kept).unwrap_or(topic.deleted.0);
    let seen =
        view.image.soft_deleted.iter().filter(|(_, topic)| call.is_allowed(describe, kind, topic.name()));
    let mut topics: Vec<_> = seen.filter(|(id, _)| !lost.contains_key(*id)).collect();
    topics.sort_by_key(|(_, topic)| std::cmp::Reverse(topic.deleted.0));
    let rows = topics.iter().map(|(id, topic)| Row {
        name: topic.name(),
        id: **id,
        partitions: topic.count,
        deleted: topic.deleted.0.to_string(),
        until: until(topic).to_string(),
        bytes: sizes.get(*id).copied().unwrap_or(0),
    });
    let lost = lost.values().filter(|topic| call.is_allowed(describe, kind, &topic.name)).map(|topic| Row {
        name: &topic.name,
        id: topic.id,
        partitions: topic.partition_count(),
        deleted: String::new(),
        until: String::new(),
        bytes: sizes.get(&topic.id).copied().unwrap_or(0),
    });
    let doc = "Soft-deleted topics. CreateTopics restores one if the config milena.topic.id is set.";
    Ok(json_list(call, NAME, doc, lost.chain(rows)))
}
