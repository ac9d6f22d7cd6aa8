//! Read-only broker configs that identify the broker, such as `node.id`. Their values come from the command
//! line, the operator or the Kubernetes node. They are reported because tools look for them in
//! DescribeConfigs.

use kafka_protocol::{
    messages::describe_configs_response::DescribeConfigsResourceResult, protocol::StrBytes,
};

use super::{
    Call,
    describe_configs::{DEFAULT_SOURCE, START_SOURCE, read_only},
    endpoint,
};

/// Kafka's codes for config types.
const STRING: i8 = 2;
const INT: i8 = 3;
const LIST: i8 = 7;

/// Returns this broker's ID, rack and log directories, and the address that is advertised to this client.
pub(crate) fn describe(call: &Call) -> Vec<DescribeConfigsResourceResult> {
    let view = call.node.view();
    let id = call.node.id;
    let me = view.image.live_broker(id).map(|broker| endpoint::of(call, id, broker));
    let protocol = call.peer().listener.security_protocol();
    let address =
        me.as_ref().map(|me| format!("{protocol}://{}", milena_admin::host_and_port(&me.host, me.port)));
    let dirs = &call.node.dirs;
    let opened = dirs.opened().iter().map(|dir| dir.path().to_owned());
    let all = opened.map(|path| std::path::absolute(&path).unwrap_or(path).display().to_string());
    let dirs = all.collect::<Vec<String>>().join(",");
    let rack = me.and_then(|me| me.rack).map(|rack| rack.to_string());
    vec![
        row("advertised.listeners", LIST, address, "The address that clients use to connect to this broker."),
        row("broker.id", INT, Some(id.to_string()), "The broker's ID."),
        row("broker.rack", STRING, rack, "The broker's rack. In Kubernetes, this is the zone of its node."),
        row("log.dirs", LIST, Some(dirs), "The log directories."),
        row("node.id", INT, Some(id.to_string()), "The broker's ID."),
    ]
}

fn row(
    name: &'static str,
    kind: i8,
    value: Option<String>,
    doc: &'static str,
) -> DescribeConfigsResourceResult {
    read_only(
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(name))
            .with_config_source(if value.is_some() { START_SOURCE } else { DEFAULT_SOURCE })
            .with_value(value.map(StrBytes::from_string))
            .with_config_type(kind)
            .with_documentation(Some(StrBytes::from_static_str(doc))),
    )
}
