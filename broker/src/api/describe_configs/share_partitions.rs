//! The virtual config `milena.share.partitions`: a share group's in-flight records. A broker reports the
//! partitions that it leads or is the share coordinator of, with the same authorization as
//! DescribeShareGroupOffsets.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::Refusal;
use milena_coordinators::share_partition::{RecordState, Run};
use milena_coordinators_io::share::Queues;
use milena_node::auth::authorization::unauthorized;
use serde::Serialize;

use super::{
    Call, GROUP,
    json_list::{is_requested_alone, json_list},
};

const SHARE_PARTITIONS_SETTING: &str = "milena.share.partitions";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    topic: String,
    partition: i32,
    /// Whether the row comes from the partition leader. The leader's row takes precedence over the share
    /// coordinator's row for the same partition.
    live: bool,
    start_offset: i64,
    end_offset: i64,
    in_flight: Vec<Records>,
}

#[derive(Serialize)]
struct Records {
    first: i64,
    last: i64,
    state: &'static str,
    deliveries: i16,
    member: Option<String>,
}

/// Returns whether the request is for the virtual config `milena.share.partitions`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, GROUP, SHARE_PARTITIONS_SETTING)
}

/// Lists a share group's in-flight records by partition. Omits the topics that the client may not describe.
pub(crate) async fn describe(
    call: &Call,
    queues: &Queues,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let (describe, group) = (AclOperation::Describe, resource.resource_name.as_str());
    if !call.authorize(describe, AclResourceType::Group, group).await {
        return Err(unauthorized(AclResourceType::Group));
    }
    let (view, mut rows) = (call.node.view(), Vec::new());
    queues.look_at_group(group, &mut |key, records, live| {
        rows.extend(view.image.topic_by_id(key.topic_id).map(|topic| Row {
            topic: topic.name.to_string(),
            partition: key.partition,
            live,
            start_offset: records.start_offset(),
            end_offset: records.end_offset(),
            in_flight: records.runs().iter().map(describe_run).collect(),
        }));
    });
    let topics: Vec<&str> = rows.iter().map(|row| row.topic.as_str()).collect();
    call.prefetch_permissions(describe, AclResourceType::Topic, topics).await;
    rows.retain(|row| call.would_allow(describe, AclResourceType::Topic, &row.topic));
    let documentation = "The state and delivery count of the in-flight records of each partition.";
    Ok(json_list(call, SHARE_PARTITIONS_SETTING, documentation, rows.iter()))
}

fn describe_run(run: &Run) -> Records {
    let (state, member) = match &run.state {
        RecordState::Available => ("available", None),
        RecordState::Acquired { member_id, .. } => ("acquired", Some(member_id.to_string())),
        RecordState::Acknowledged => ("acknowledged", None),
        RecordState::Archiving(_) => ("archiving", None),
        RecordState::Archived => ("archived", None),
    };
    Records { first: run.offsets.start, last: run.offsets.end - 1, state, deliveries: run.deliveries, member }
}
