//! The virtual config `milena.traffic`: bytes by application and topic. It requires DescribeConfigs on the
//! cluster.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::Refusal;
use milena_node::metrics::OTHERS;
use serde_json::json;

use super::{
    BROKER, Call, check_broker_name, check_permissions,
    json_list::{is_requested_alone, json_list},
};

const TRAFFIC_SETTING: &str = "milena.traffic";

/// Returns whether the request is for the virtual config `milena.traffic`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, TRAFFIC_SETTING)
}

/// Lists the traffic, largest first. The names of topics that the client may not describe are hidden.
pub(crate) async fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_permissions(call, AclOperation::DescribeConfigs, BROKER, &resource.resource_name).await?;
    check_broker_name(call, &resource.resource_name)?;
    let mut statements = call.node.metrics.accounts.statements();
    let sum = |bytes: [[u64; 3]; 2]| bytes.into_iter().flatten().fold(0, u64::saturating_add);
    statements.retain(|one| sum(one.bytes) > 0);
    statements.sort_by_key(|one| std::cmp::Reverse(sum(one.bytes)));
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let topics: Vec<&str> = statements.iter().filter_map(|one| one.topic.as_deref()).collect();
    call.prefetch_permissions(describe, kind, topics).await;
    let rows = statements.iter().map(|one| {
        let topic = one.topic.as_deref().filter(|topic| call.would_allow(describe, kind, topic));
        let [taken, given] = one.bytes.map(
            |[within, across, unknown]| json!({ "withinZone": within, "acrossZones": across, "unknown": unknown }),
        );
        json!({ "application": &*one.application, "topic": topic.unwrap_or(OTHERS), "in": taken, "out": given })
    });
    Ok(json_list(call, TRAFFIC_SETTING, "Bytes of records by application and topic.", rows))
}
