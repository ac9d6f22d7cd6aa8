//! The virtual config `milena.connections`: a broker's client connections. It requires DescribeConfigs on the
//! cluster.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_auth::acl::AclOperation;
use milena_control::Refusal;
use serde_json::json;

use super::{
    BROKER, Call, check_broker_name, check_permissions,
    json_list::{is_requested_alone, json_list},
};

const CONNECTIONS_SETTING: &str = "milena.connections";

/// Returns whether the request is for the virtual config `milena.connections`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, CONNECTIONS_SETTING)
}

/// Lists the connections, oldest first.
pub(crate) async fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_permissions(call, AclOperation::DescribeConfigs, BROKER, &resource.resource_name).await?;
    check_broker_name(call, &resource.resource_name)?;
    let rows = call.node.connected.list().into_iter().map(|(peer, since_ms)| {
        let software = peer.software.lock().as_ref().map(|(name, version)| format!("{name} {version}"));
        json!({
            "broker": call.node.id,
            "address": peer.remote.to_string(),
            "client": peer.client_id.get(),
            "software": software,
            "login": peer.principal.load().name(),
            "listener": peer.listener.name,
            "since": since_ms,
        })
    });
    Ok(json_list(call, CONNECTIONS_SETTING, "Clients that are connected to this broker.", rows))
}
