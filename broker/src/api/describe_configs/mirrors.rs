//! The virtual config `milena.mirrors`: the KafkaMirrors and their status. It requires DescribeConfigs on the
//! cluster.

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_auth::acl::AclOperation;
use milena_control::Refusal;
use milena_crds::KafkaMirror;
use serde_json::{Value, json};

use super::{
    BROKER, Call, check_broker_name, check_permissions,
    json_list::{is_requested_alone, json_list},
};

const MIRRORS_SETTING: &str = "milena.mirrors";

/// Returns whether the request is for the virtual config `milena.mirrors`.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, MIRRORS_SETTING)
}

/// Lists the mirrors by name.
pub(crate) async fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_permissions(call, AclOperation::DescribeConfigs, BROKER, &resource.resource_name).await?;
    check_broker_name(call, &resource.resource_name)?;
    let mut rows: Vec<Value> = call.node.control.mirrors().await?.into_iter().map(row).collect();
    rows.sort_by_cached_key(|row| row.get("name").map(Value::to_string));
    Ok(json_list(
        call,
        MIRRORS_SETTING,
        "Mirrors of other clusters, and how far behind they are.",
        rows.into_iter(),
    ))
}

/// Returns a mirror's status and the parts of its spec that are not secret.
fn row(mirror: KafkaMirror) -> Value {
    let is_current =
        mirror.status.as_ref().is_some_and(|status| status.observed_generation == mirror.metadata.generation);
    let mut row = json!({
        "name": mirror.metadata.name,
        "source": mirror.spec.source.bootstrap_servers,
        "wanted": mirror.spec.serving,
        "keepSourceInStep": mirror.spec.keep_source_in_step,
        "isCurrent": is_current,
    });
    if let (Some(row), Value::Object(status)) =
        (row.as_object_mut(), json!(mirror.status.unwrap_or_default()))
    {
        row.extend(status);
    }
    row
}
