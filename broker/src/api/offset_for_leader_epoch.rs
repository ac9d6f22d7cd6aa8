//! OffsetForLeaderEpoch (KIP-101, KIP-320): returns the end offset of a leader epoch.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
        offset_for_leader_epoch_request::OffsetForLeaderPartition,
        offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult},
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_peers::Peers;
use milena_protocol::tags::BATCH_HEADER_TAG;
use milena_replicas::{PartitionError, View};

use super::{Call, ingress::ForLeaders};

/// The version that brokers send to each other.
pub(super) const PROXIED_VERSION: i16 = 4;
/// The response to [`BATCH_HEADER_TAG`] if the batch overtakes a batch that failed at this broker.
pub(super) const OVERTAKES: ResponseError = ResponseError::OutOfOrderSequenceNumber;

/// Handles OffsetForLeaderEpoch.
pub(crate) async fn handle(
    call: &Call,
    peers: &Peers,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let view = call.node.view();
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let may_all = call.is_allowed_on_cluster(AclOperation::ClusterAction).await;
    if !may_all {
        call.prefetch_permissions(describe, kind, request.topics.iter().map(|topic| topic.topic.as_str()))
            .await;
    }
    let mut for_leaders = ForLeaders::new(OffsetForLeaderEpochRequest::default());
    let topics = request
        .topics
        .into_iter()
        .map(|topic| {
            let may = may_all || call.is_allowed(describe, kind, &topic.topic);
            let mut find = |requested: &OffsetForLeaderPartition| match may {
                true => {
                    // The leader would take the client's tagged fields for this broker's.
                    let untagged = requested.clone().with_unknown_tagged_fields(BTreeMap::new());
                    for_leaders.add(call, &topic.topic, requested.partition, &untagged);
                    find(call, &view, &topic.topic, requested)
                }
                false => Err(PartitionError::unauthorized(requested.partition)),
            };
            let partitions = topic
                .partitions
                .iter()
                .map(|requested| partition_response(requested.partition, find(requested)))
                .collect();
            OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
        })
        .collect();
    let response = OffsetForLeaderEpochResponse::default().with_topics(topics);
    for_leaders.complete(peers, PROXIED_VERSION, Duration::ZERO, response).await
}

fn partition_response(index: i32, found: Result<(i32, i64), PartitionError>) -> EpochEndOffset {
    let response = EpochEndOffset::default().with_partition(index);
    match found {
        Ok((epoch, end_offset)) => response.with_leader_epoch(epoch).with_end_offset(end_offset),
        Err(error) => response.with_error_code(error.code.code()).with_leader_epoch(-1).with_end_offset(-1),
    }
}

fn find(
    call: &Call,
    view: &View,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<(i32, i64), PartitionError> {
    let topic = view.image.topic(topic).ok_or_else(|| {
        PartitionError::new(
            requested.partition,
            ResponseError::UnknownTopicOrPartition,
            "the topic does not exist",
        )
    })?;
    let replica = view.replica(topic, requested.partition)?;
    if let Some(header) = requested.unknown_tagged_fields.get(&BATCH_HEADER_TAG)
        && call.peer().is_broker()
        && call.node.failed_batches.check(&replica, header).is_err()
    {
        return Err(PartitionError::new(replica.index, OVERTAKES, "an earlier batch of the producer failed"));
    }
    replica.check_epoch(requested.current_leader_epoch)?;
    replica.epoch_end(requested.leader_epoch)
}
