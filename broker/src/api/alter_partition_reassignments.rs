//! AlterPartitionReassignments (KIP-455): starts or cancels reassignments.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse},
    },
    protocol::StrBytes,
};
use milena_auth::acl::AclOperation;
use milena_control::Refusal;

use super::{Call, request_wait};
use crate::reassign;

/// Handles AlterPartitionReassignments. Each partition succeeds or fails independently.
pub(crate) async fn handle(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let wait = request_wait(request.timeout_ms);
    // Version 0 lacks the field and always allows changing the replication factor.
    let may_change = call.head.api_version == 0 || request.allow_replication_factor_change;
    let jobs = request.topics.iter().map(|topic| one(call, topic, may_change, wait));
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_change)
        .with_error_message(None)
        .with_responses(call.join_all(jobs).await)
}

async fn one(
    call: &Call,
    topic: &ReassignableTopic,
    may_change: bool,
    wait: Duration,
) -> ReassignableTopicResponse {
    let requested: BTreeMap<i32, Option<Vec<i32>>> =
        topic.partitions.iter().map(|partition| (partition.partition_index, replicas(partition))).collect();
    let refused = match reassign::reassign(&call.node, &topic.name, requested.clone(), may_change, wait).await
    {
        Ok(refused) => refused,
        Err(refusal) => {
            topic.partitions.iter().map(|partition| (partition.partition_index, refusal.clone())).collect()
        }
    };
    let moves: Vec<String> = requested
        .iter()
        .filter(|(index, _)| !refused.contains_key(index))
        .map(|(index, replicas)| match replicas {
            Some(replicas) => format!("partition {index} to {replicas:?}"),
            None => format!("partition {index} back"),
        })
        .collect();
    if !moves.is_empty() {
        call.audit_change(
            AclOperation::Alter,
            format_args!("topic/{}", &*topic.name),
            Some(moves.join(", ")),
        );
    }
    let responses =
        topic.partitions.iter().map(|partition| partition_response(partition.partition_index, &refused));
    ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(responses.collect())
}

/// Returns the target replicas, or `None` to cancel the reassignment.
fn replicas(partition: &ReassignablePartition) -> Option<Vec<i32>> {
    partition.replicas.as_ref().map(|replicas| replicas.iter().map(|id| id.0).collect())
}

fn partition_response(index: i32, refused: &BTreeMap<i32, Refusal>) -> ReassignablePartitionResponse {
    let response = ReassignablePartitionResponse::default().with_partition_index(index);
    match refused.get(&index) {
        None => response.with_error_code(0).with_error_message(None),
        Some(Refusal { code, message }) => {
            let code: &ResponseError = code;
            response
                .with_error_code(code.code())
                .with_error_message(Some(StrBytes::from_string(message.clone())))
        }
    }
}
