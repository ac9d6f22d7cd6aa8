//! Setting the virtual config `milena.log.integrity` verifies or compares this broker's replicas of a topic,
//! skips records that have no good copy, or stops waiting for the bucket. The value is not stored.

use std::ops::Range;

use kafka_protocol::{ResponseError, messages::incremental_alter_configs_request::AlterConfigsResource};
use milena_admin::ReplicaIntegrity;
use milena_auth::acl::AclOperation;
use milena_control::Refusal;
use milena_isolation::aside;
use milena_storage::Log;

use crate::api::{
    Call,
    describe_configs::{TOPIC, check_permissions},
};

/// Returns the value if the request sets this key and no other.
pub(crate) fn command(resource: &AlterConfigsResource) -> Option<&str> {
    let [edit] = resource.configs.as_slice() else { return None };
    let is_set = resource.resource_type == TOPIC && edit.config_operation == 0;
    (is_set && edit.name.as_str() == ReplicaIntegrity::CONFIG)
        .then(|| edit.value.as_deref().unwrap_or_default())
}

/// Starts `command`, without waiting for its result.
pub(crate) async fn start(
    call: &Call,
    topic: &str,
    command: &str,
    validate_only: bool,
) -> Result<(), Refusal> {
    check_permissions(call, AclOperation::AlterConfigs, TOPIC, topic).await?;
    let (view, skip) = (call.node.view(), parse_skip(command));
    let Some(id) = view.image.topic(topic).map(|topic| topic.id) else {
        return Err(Refusal::new(
            ResponseError::UnknownTopicOrPartition,
            format!("There is no topic '{topic}'."),
        ));
    };
    let skip_bucket = command.strip_prefix("skip-bucket:").and_then(|index| index.parse::<i32>().ok());
    if skip.is_none() && skip_bucket.is_none() && !["verify", "compare"].contains(&command) {
        return Err(Refusal::new(
            ResponseError::InvalidConfig,
            "The value must be verify, compare, skip-bucket:PARTITION or skip:PARTITION:FIRST-LAST.",
        ));
    }
    if validate_only {
        return Ok(());
    }
    if let Some((index, offsets)) = skip {
        if !view.hosted.partition(id, index).is_some_and(|replica| replica.skip_damage(&offsets)) {
            let message = "Only a range that is reported as having no good copy can be skipped.";
            return Err(Refusal::new(ResponseError::InvalidRequest, message));
        }
    } else if let Some(index) = skip_bucket {
        let replica = view.hosted.partition(id, index);
        if !replica.is_some_and(|replica| aside(true, || replica.stop_waiting_for_bucket())) {
            let message = "This broker is not waiting for the bucket as the partition's leader.";
            return Err(Refusal::new(ResponseError::InvalidRequest, message));
        }
    } else {
        for replica in view.hosted.topic(id).into_iter().flat_map(|hosted| hosted.open.values()) {
            if command == "compare" {
                crate::scrub::request_comparison(&call.node, replica);
                continue;
            }
            let requested = aside(true, || replica.with_log(Log::request_verification)).transpose();
            requested.map_err(|error| Refusal::new(ResponseError::KafkaStorageError, error.to_string()))?;
        }
    }
    call.audit_change(
        AclOperation::AlterConfigs,
        format_args!("topic/{topic}"),
        Some(format_args!("{}={command}", ReplicaIntegrity::CONFIG)),
    );
    Ok(())
}

fn parse_skip(command: &str) -> Option<(i32, Range<i64>)> {
    let (partition, offsets) = command.strip_prefix("skip:")?.split_once(':')?;
    let (first, last) = offsets.split_once('-')?;
    Some((partition.parse().ok()?, first.parse().ok()?..last.parse::<i64>().ok()?.checked_add(1)?))
}
