//! WriteTxnMarkers: a transaction coordinator or `kafka-transactions.sh` ends a transaction in partitions
//! that this broker leads.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        write_txn_markers_request::WritableTxnMarker,
        write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        },
    },
};
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_coordinators::transactions::{Marker, Producer, Topics};
use milena_coordinators_io::{
    Codes, Coordinators, write_coordinator_markers, write_markers, write_repeated_markers,
};
use milena_protocol::tags::{ONLY_HANGING_TAG, RECEIPTS_TAG, REPEATED_TAG};

use super::Call;

/// Handles WriteTxnMarkers.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let may = call.is_allowed_on_cluster(AclOperation::Alter).await
        || call.authorize(AclOperation::ClusterAction, AclResourceType::Cluster, CLUSTER_NAME).await;
    let results =
        call.join_all(request.markers.into_iter().map(|marker| write(call, coordinators, marker, may))).await;
    WriteTxnMarkersResponse::default().with_markers(results)
}

async fn write(
    call: &Call,
    coordinators: &Coordinators,
    requested: WritableTxnMarker,
    may: bool,
) -> WritableTxnMarkerResult {
    let marker = Marker {
        producer: Producer { id: requested.producer_id.0, epoch: requested.producer_epoch },
        coordinator_epoch: requested.coordinator_epoch,
        is_commit: requested.transaction_result,
    };
    let mut partitions = Topics::new();
    for topic in &requested.topics {
        let indexes: &mut BTreeSet<i32> = partitions.entry(topic.name.as_str().into()).or_default();
        indexes.extend(&topic.partition_indexes);
    }
    // Only brokers may write commit markers, because only the transaction coordinator knows whether a
    // transaction committed. An admin client may only write abort markers.
    let may = may && (!marker.is_commit || call.peer().is_broker());
    let mut result = WritableTxnMarkerResult::default().with_producer_id(requested.producer_id);
    let (codes, other) = if !may {
        (Codes::default(), ResponseError::ClusterAuthorizationFailed.code())
    } else if marker.producer.id < 0 || marker.producer.epoch < 0 {
        (Codes::default(), ResponseError::InvalidRequest.code())
    } else if call.peer().is_broker() {
        let (codes, receipts) = match requested.unknown_tagged_fields.get(&REPEATED_TAG) {
            Some(tag) => write_repeated_markers(coordinators, marker, &partitions, tag).await,
            None => write_coordinator_markers(coordinators, marker, &partitions).await,
        };
        result.unknown_tagged_fields.insert(RECEIPTS_TAG, receipts);
        (codes, 0)
    } else if requested.unknown_tagged_fields.contains_key(&ONLY_HANGING_TAG)
        && !is_hanging(call, marker.producer, &partitions)
    {
        (Codes::default(), ResponseError::InvalidTxnState.code())
    } else {
        (write_markers(coordinators, marker, &partitions).await, 0)
    };
    let mut topics: Vec<WritableTxnMarkerTopicResult> = Vec::with_capacity(partitions.len());
    for topic in requested.topics {
        let response = |index: i32| {
            let code = codes.get(&(topic.name.as_str().into(), index)).copied().unwrap_or(other);
            if code == ResponseError::NotLeaderOrFollower.code() {
                call.require_true_leaders();
            }
            WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(code)
        };
        let partitions = topic.partition_indexes.iter().map(|index| response(*index)).collect();
        topics.push(
            WritableTxnMarkerTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions),
        );
    }
    result.with_topics(topics)
}

/// Returns whether the producer has a hanging transaction in each of the partitions.
fn is_hanging(call: &Call, producer: Producer, partitions: &Topics) -> bool {
    partitions.iter().all(|(topic, indexes)| {
        let open = |index| call.node.partition(topic, index)?.open_transaction(producer.id);
        indexes.iter().all(|index| open(*index).is_some_and(|open| open.is_hanging()))
    })
}
