//! Virtual configs expose lists for which Kafka's protocol has no request. Each is a read-only config whose
//! value is a JSON array, and is returned only if it is the sole key in the request.

use kafka_protocol::{
    messages::{
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::DescribeConfigsResourceResult,
    },
    protocol::StrBytes,
};
use serde::Serialize;

use super::{Call, DEFAULT_SOURCE};

/// Kafka's code for the config type STRING.
const STRING_CONFIG_TYPE: i8 = 2;
/// First response version whose strings can be longer than [`SHORT_VALUE_BYTES`].
const LONG_VALUES_VERSION: i16 = 4;
const SHORT_VALUE_BYTES: usize = 32_000;

/// Returns whether `name` is the only key in the request.
pub(crate) fn is_requested_alone(resource: &DescribeConfigsResource, resource_type: i8, name: &str) -> bool {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    resource.resource_type == resource_type && matches!(keys, [key] if **key == *name)
}

/// Builds a config entry whose value is a JSON array of as many rows as fit. The entry has no synonym,
/// because a synonym would repeat the array.
pub(crate) fn json_list(
    call: &Call,
    name: &'static str,
    documentation: &'static str,
    rows: impl Iterator<Item = impl Serialize>,
) -> Vec<DescribeConfigsResourceResult> {
    let mut room = if call.head.api_version < LONG_VALUES_VERSION { SHORT_VALUE_BYTES } else { usize::MAX };
    let texts = rows.filter_map(|row| serde_json::to_string(&row).ok());
    let fits = |text: &String| room.checked_sub(text.len() + 1).map(|left| room = left).is_some();
    let value = format!("[{}]", texts.take_while(fits).collect::<Vec<_>>().join(","));
    vec![
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(name))
            .with_config_source(DEFAULT_SOURCE)
            .with_read_only(true)
            .with_value(Some(StrBytes::from_string(value)))
            .with_config_type(STRING_CONFIG_TYPE)
            .with_documentation(Some(StrBytes::from_static_str(documentation))),
    ]
}
