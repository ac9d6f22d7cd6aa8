//! DescribeTopicPartitions (KIP-966): paginated topic metadata, including eligible leader replicas.

use std::sync::Arc;

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
        describe_topic_partitions_response::{
            Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::{ClusterImage, Topic};
use milena_crds::partition::PartitionKey;

use super::{
    Call,
    metadata::{offline_replicas, topic_name},
    operations,
};

/// Maximum number of partitions in one response.
const MAX_PARTITIONS: usize = 2_000;

/// Handles DescribeTopicPartitions.
pub(crate) async fn handle(
    call: &Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    if !has_valid_cursor(&request) {
        let topics =
            request.topics.into_iter().map(|topic| failed(topic.name, ResponseError::InvalidRequest));
        return DescribeTopicPartitionsResponse::default().with_topics(topics.collect());
    }
    let has_all =
        |image: &ClusterImage| request.topics.iter().all(|topic| image.topic(&topic.name).is_some());
    let missing = match call.node.catch_up_unless(has_all).await {
        Ok(()) => ResponseError::UnknownTopicOrPartition,
        Err(_) => ResponseError::LeaderNotAvailable,
    };
    let view = call.node.view();
    let image = &view.image;
    let mut names: Vec<Arc<str>> = if request.topics.is_empty() {
        image.topics.keys().cloned().collect()
    } else {
        request.topics.iter().map(|topic| Arc::from(topic.name.as_str())).collect()
    };
    names.sort();
    names.dedup();
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    call.prefetch_permissions(describe, kind, names.iter().map(|name| &**name)).await;
    let (names, hidden): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| match request.topics.is_empty() {
            true => call.would_allow(describe, kind, name),
            false => call.is_allowed(describe, kind, name),
        });
    let (from, mut first) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, MAX_PARTITIONS);
    let mut page = Page { left: limit, topics: Vec::new(), next: None, missing };
    for name in names.iter().filter(|name| name.as_ref() >= from) {
        let start = if name.as_ref() == from { std::mem::take(&mut first) } else { 0 };
        if !page.add(image, name, start) {
            break;
        }
    }
    for topic in &mut page.topics {
        let name = topic.name.as_deref().map(|name| &**name).unwrap_or_default();
        topic.topic_authorized_operations = operations::on(call, true, kind, name).await;
    }
    if !request.topics.is_empty() {
        let hidden = hidden.iter().filter(|name| name.as_ref() >= from);
        page.topics
            .extend(hidden.map(|name| failed(topic_name(name), ResponseError::TopicAuthorizationFailed)));
    }
    DescribeTopicPartitionsResponse::default().with_topics(page.topics).with_next_cursor(page.next)
}

/// Returns false if the cursor has a negative partition, or a topic that the request does not ask for.
fn has_valid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    request.cursor.as_ref().is_none_or(|cursor| {
        cursor.partition_index >= 0
            && (request.topics.is_empty()
                || request.topics.iter().any(|topic| topic.name == cursor.topic_name))
    })
}

fn failed(name: TopicName, error: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(name))
        .with_topic_authorized_operations(operations::NOT_REQUESTED)
}

struct Page {
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<Cursor>,
    /// The error to report for a topic that is not in the metadata image.
    missing: ResponseError,
}

impl Page {
    /// Adds a topic's partitions from `start` on. Returns false if the page is full.
    fn add(&mut self, image: &ClusterImage, name: &str, start: i32) -> bool {
        if self.left == 0 {
            self.next = Some(cursor(name, start));
            return false;
        }
        let response = DescribeTopicPartitionsResponseTopic::default().with_name(Some(topic_name(name)));
        let Some(topic) = image.topic(name) else {
            self.topics.push(response.with_error_code(unknown(name, self.missing).code()));
            return true;
        };
        let skipped = usize::try_from(start).unwrap_or(0);
        let partitions: Vec<_> = (0..)
            .zip(&topic.partitions)
            .skip(skipped)
            .take(self.left)
            .map(|(index, _)| partition(image, topic, index))
            .collect();
        self.left -= partitions.len();
        let visible = skipped + partitions.len();
        let complete = visible >= topic.partitions.len();
        if !complete {
            self.next = Some(cursor(name, i32::try_from(visible).unwrap_or(i32::MAX)));
        }
        let response = response.with_topic_id(topic.id).with_is_internal(topic.is_internal());
        self.topics.push(response.with_partitions(partitions));
        complete
    }
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default().with_topic_name(topic_name(topic)).with_partition_index(partition)
}

fn unknown(name: &str, missing: ResponseError) -> ResponseError {
    match milena_crds::names::check_topic_name(name) {
        Ok(()) => missing,
        Err(_) => ResponseError::InvalidTopicException,
    }
}

fn partition(image: &ClusterImage, topic: &Topic, index: i32) -> DescribeTopicPartitionsResponsePartition {
    let response = DescribeTopicPartitionsResponsePartition::default().with_partition_index(index);
    let Some(state) = topic.partition(index) else {
        let code = ResponseError::LeaderNotAvailable.code();
        return response.with_error_code(code).with_leader_id(BrokerId(-1));
    };
    let leader = state.leader.filter(|leader| image.live_broker(*leader).is_some());
    let members = |members: &[milena_crds::partition::Member]| -> Vec<BrokerId> {
        members.iter().map(|member| BrokerId(member.broker)).collect()
    };
    response
        .with_error_code(if leader.is_some() { 0 } else { ResponseError::LeaderNotAvailable.code() })
        .with_leader_id(BrokerId(leader.unwrap_or(-1)))
        .with_leader_epoch(state.leader_epoch)
        .with_replica_nodes(state.replicas.iter().copied().map(BrokerId).collect())
        .with_isr_nodes(members(&state.isr))
        .with_eligible_leader_replicas(Some(members(&state.elr)))
        .with_last_known_elr(Some(Vec::new()))
        .with_offline_replicas(offline_replicas(
            image,
            PartitionKey { topic_id: topic.id, partition: index },
            state,
        ))
}
