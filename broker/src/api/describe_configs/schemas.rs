//! `milena.schemas`: where this broker serves its schema registry to the client. It takes no right, as the brokers' addresses
//! take none.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use serde_json::json;

use super::{
    BROKER, Call,
    json_list::{is_asked_alone, json_list},
};

const SCHEMAS_SETTING: &str = "milena.schemas";

/// Whether the client asks for this list.
pub fn is_asked(resource: &DescribeConfigsResource) -> bool {
    is_asked_alone(resource, BROKER, SCHEMAS_SETTING)
}

/// One row, or none.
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
