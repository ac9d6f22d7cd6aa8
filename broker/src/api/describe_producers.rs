//! DescribeProducers (KIP-664): the state of a partition's idempotent and transactional producers.

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeProducersRequest, DescribeProducersResponse, ProducerId,
        describe_producers_response::{PartitionResponse, ProducerState, TopicResponse},
    },
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_crds::names::check_topic_name;
use milena_replicas::{PartitionError, View};
use milena_storage::producer::ActiveProducer;

use super::Call;

/// Estimated bytes per producer in a response, before and after encoding.
const PRODUCER_BYTES: usize = 128;

/// Handles DescribeProducers.
pub(crate) async fn handle(call: &Call, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let (read, kind) = (AclOperation::Read, AclResourceType::Topic);
    call.prefetch_permissions(read, kind, request.topics.iter().map(|topic| topic.name.as_str())).await;
    // Ignore a failed metadata refresh. For a partition that is still unknown, the client gets
    // UNKNOWN_TOPIC_OR_PARTITION and retries.
    let _ = call
        .node
        .catch_up_unless(|image| {
            request
                .topics
                .iter()
                .all(|topic| image.has_partitions(&topic.name, topic.partition_indexes.iter().copied()))
        })
        .await;
    let view = call.node.view();
    let topics = request
        .topics
        .into_iter()
        .map(|topic| {
            let may = call.is_allowed(read, kind, &topic.name);
            let find = |index| match check_topic_name(&topic.name) {
                Err(_) => Err(PartitionError::new(
                    index,
                    ResponseError::InvalidTopicException,
                    "the topic name is invalid",
                )),
                Ok(()) if may => find(&view, &topic.name, index),
                Ok(()) => Err(PartitionError::unauthorized(index)),
            };
            let indexes = topic.partition_indexes.iter().take_while(|_| call.memory.error().is_none());
            let partitions = indexes
                .map(|index| partition_response(*index, find(*index)))
                .take_while(|partition| call.memory.grow(partition.active_producers.len() * PRODUCER_BYTES))
                .collect();
            TopicResponse::default().with_name(topic.name).with_partitions(partitions)
        })
        .collect();
    DescribeProducersResponse::default().with_topics(topics)
}

fn partition_response(index: i32, found: Result<Vec<ActiveProducer>, PartitionError>) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(index);
    match found {
        Ok(producers) => response.with_active_producers(producers.iter().map(state).collect()),
        Err(error) => response
            .with_error_code(error.code.code())
            .with_error_message(Some(StrBytes::from_string(error.message.into_owned()))),
    }
}

fn find(view: &View, topic: &str, index: i32) -> Result<Vec<ActiveProducer>, PartitionError> {
    let topic = view.image.topic(topic).ok_or_else(|| {
        PartitionError::new(index, ResponseError::UnknownTopicOrPartition, "the topic does not exist")
    })?;
    // Followers respond too, because `kafka-transactions.sh find-hanging --broker-id` asks about every replica.
    let producers = view.replica(topic, index)?.with_log(|log| log.producers().active().collect());
    producers.ok_or_else(|| {
        PartitionError::new(index, ResponseError::NotLeaderOrFollower, "the replica is closed")
    })
}

fn state(producer: &ActiveProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.producer_epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.current_txn_first_offset.unwrap_or(-1))
}
