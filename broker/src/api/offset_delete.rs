//! OffsetDelete (KIP-496): deletes a group's committed offsets.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        OffsetDeleteRequest, OffsetDeleteResponse,
        offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::ClusterImage;
use milena_coordinators::groups::{
    Error, Response,
    offsets::{DeleteOffsetsRequest, DeletedOffset},
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::NotProxied};

use super::{
    Call,
    offset_commit::{may_not_read, prefetch_read_permissions},
    strings::code,
};

/// Handles OffsetDelete.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    if !call.authorize(AclOperation::Delete, AclResourceType::Group, &request.group_id).await {
        let code = Error::GroupAuthorizationFailed.code();
        return OffsetDeleteResponse::default().with_error_code(code);
    }
    if request.group_id.is_empty() {
        return OffsetDeleteResponse::default().with_error_code(Error::InvalidGroupId.code());
    }
    prefetch_read_permissions(call, request.topics.iter().map(|topic| topic.name.as_str())).await;
    let has_all = |image: &ClusterImage| {
        request.topics.iter().all(|topic| {
            image.has_partitions(&topic.name, topic.partitions.iter().map(|one| one.partition_index))
        })
    };
    if call.node.catch_up_unless(has_all).await.is_err() {
        return OffsetDeleteResponse::default().with_error_code(Error::CoordinatorLoadInProgress.code());
    }
    let view = call.node.view();
    let mut responses: Vec<OffsetDeleteResponseTopic> = Vec::with_capacity(request.topics.len());
    let mut topics: Vec<(String, Vec<i32>)> = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let refused = may_not_read(call, &topic.name);
        let found = view.image.topic(&topic.name).filter(|_| refused.is_none());
        let there = 0..found.map_or(0, |found| found.partition_count());
        let missing = refused.unwrap_or(ResponseError::UnknownTopicOrPartition).code();
        let requested: Vec<i32> =
            topic.partitions.iter().map(|partition| partition.partition_index).collect();
        let response = |index: &i32| {
            let code = if there.contains(index) { 0 } else { missing };
            OffsetDeleteResponsePartition::default().with_partition_index(*index).with_error_code(code)
        };
        let partitions = requested.iter().map(response).collect();
        topics.push((
            topic.name.to_string(),
            requested.into_iter().filter(|index| there.contains(index)).collect(),
        ));
        responses
            .push(OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions));
    }
    let passed = mirrors.relay.delete_offsets(&request.group_id, &topics).await;
    match &passed {
        Err(NotProxied::Failed(code)) => return OffsetDeleteResponse::default().with_error_code(*code),
        Err(NotProxied::Here) => {}
        Ok(refused) => {
            for (response, (name, indexes)) in responses.iter_mut().zip(&mut topics) {
                let code = |index| refused.get(&(name.as_str().into(), index)).copied();
                indexes.retain(|index| code(*index).is_none());
                for one in &mut response.partitions {
                    one.error_code = code(one.partition_index).unwrap_or(one.error_code);
                }
            }
        }
    }
    match delete(coordinators, DeleteOffsetsRequest { group_id: request.group_id.to_string(), topics }).await
    {
        Err(Error::GroupIdNotFound) if passed.is_ok() => {
            audit(call, &request.group_id, &responses);
            OffsetDeleteResponse::default().with_topics(responses)
        }
        Err(error) => OffsetDeleteResponse::default().with_error_code(error.code()),
        Ok(deleted) => {
            // The coordinator returned one result for each partition that has no error yet, in request order.
            let partitions = responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            let partitions = partitions.filter(|response| response.error_code == 0);
            for (response, deleted) in partitions.zip(deleted) {
                response.error_code = code(deleted.error);
            }
            audit(call, &request.group_id, &responses);
            OffsetDeleteResponse::default().with_topics(responses)
        }
    }
}

fn audit(call: &Call, group: &str, responses: &[OffsetDeleteResponseTopic]) {
    let changed = responses.iter().filter(|topic| topic.partitions.iter().any(|it| it.error_code == 0));
    let topics: BTreeSet<&str> = changed.map(|topic| topic.name.as_str()).collect();
    if !topics.is_empty() {
        let change = format!("offsets of {}", Vec::from_iter(topics).join(", "));
        call.audit_change(AclOperation::Delete, format_args!("group/{group}"), Some(change));
    }
}

async fn delete(
    coordinators: &Coordinators,
    request: DeleteOffsetsRequest,
) -> Result<Vec<DeletedOffset>, Error> {
    let group_id = request.group_id.clone();
    let deleted = coordinators
        .groups
        .ask(&group_id, |coordinator, token, now_ms, effects| {
            coordinator.delete_offsets(&request, token, now_ms, effects);
        })
        .await?;
    match deleted {
        Response::DeleteOffsets(outcome) => outcome,
        _ => Err(Error::UnknownServerError),
    }
}
