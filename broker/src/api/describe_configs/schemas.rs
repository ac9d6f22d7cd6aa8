//! The virtual config `milena.schemas`: the port of this broker's schema registry. Like broker addresses, it
//! requires no permission.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_control::Refusal;
use serde_json::json;

use super::{
    BROKER, Call,
    json_list::{is_requested_alone, json_list},
};

const SCHEMAS_SETTING: &str = "milena.schemas";

/// Returns whether the request is for the virtual config `milena.schemas`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, SCHEMAS_SETTING)
}

/// Returns a list with the schema registry's port, or an empty list if clients of this listener cannot use
/// the registry. Fails instead if it has schemas, so that those clients do not conclude that a topic has none.
pub(crate) fn describe(call: &Call) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let peer = call.peer();
    let is_used = call.node.view().image.topic(milena_registry::TOPIC).is_some();
    if let Some((_, Some(only))) = call.node.schemas.port.get()
        && is_used
        && *only != peer.listener.name
    {
        let message = format!("the schema registry serves only the clients of the listener {only}");
        return Err(Refusal::new(ResponseError::PolicyViolation, message));
    }
    let row = crate::schemas::port(&call.node, &peer.listener.name).map(|port| {
        json!({
            "port": port,
            "isUsed": is_used,
            "isLocal": peer.remote.ip() == peer.local.ip(),
        })
    });
    Ok(json_list(call, SCHEMAS_SETTING, "The port of this broker's schema registry.", row.into_iter()))
}
