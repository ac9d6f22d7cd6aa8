//! The virtual config `milena.schemas`: the port of this broker's schema registry. Like broker addresses, it
//! requires no permission.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use serde_json::json;

use super::{
    BROKER, Call,
    json_list::{is_requested_alone, json_list},
};

const SCHEMAS_SETTING: &str = "milena.schemas";

/// Returns whether the request is for the virtual config `milena.schemas`.
pub fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, SCHEMAS_SETTING)
}

/// Returns a list with the schema registry's port, or an empty list if clients of this listener cannot use
/// the registry.
pub fn describe(call: &Call) -> Vec<DescribeConfigsResourceResult> {
    let peer = call.peer();
    let row = crate::schemas::port(&call.node, &peer.listener.name).map(|port| {
        json!({
            "port": port,
            "isUsed": call.node.view().image.topic(milena_registry::TOPIC).is_some(),
            "isLocal": peer.remote.ip() == peer.local.ip(),
        })
    });
    json_list(call, SCHEMAS_SETTING, "The port of this broker's schema registry.", row.into_iter())
}
