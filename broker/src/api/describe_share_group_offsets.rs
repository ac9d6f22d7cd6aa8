//! DescribeShareGroupOffsets: the start offsets and lag of share groups (KIP-1226).

use std::{collections::HashMap, sync::Arc};

use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::{
    groups::{Error, consumer::Refusal},
    share_state::SharePartitionKey,
};
use milena_coordinators_io::{Coordinators, MAX_CONCURRENT_SHARE_REQUESTS, log_ends};
use milena_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
        DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
    },
    describe_share_group_offsets_response::{
        DescribeShareGroupOffsetsResponseGroup as Group,
        DescribeShareGroupOffsetsResponsePartition as Partition,
        DescribeShareGroupOffsetsResponseTopic as Topic,
    },
};
use uuid::Uuid;

use super::{
    Call,
    share_groups::{admit, explain},
    strings::text,
};

/// Value of an unknown start offset or count of completed deliveries.
const UNKNOWN: i64 = -1;

/// Handles DescribeShareGroupOffsets.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for RequestedGroup { group_id, topics } in request.groups {
        if !call.reserve_previous(&groups, Group::encoded_len) {
            break;
        }
        groups.push(match describe(call, coordinators, &group_id, topics).await {
            Ok(topics) => Group { group_id, topics, ..Default::default() },
            Err(refusal) => {
                let (error_code, error_message) = explain(refusal);
                Group { group_id, topics: Vec::new(), error_code, error_message }
            }
        });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

/// Describes one group. If `requested` is `None`, describes all partitions for which the group has state.
async fn describe(
    call: &Call,
    coordinators: &Coordinators,
    group_id: &str,
    requested: Option<Vec<RequestedTopic>>,
) -> Result<Vec<Topic>, Refusal> {
    admit(call, AclOperation::Describe, group_id).await?;
    let with_state =
        coordinators.groups.with(group_id, |coordinator, _, _| coordinator.share_partitions(group_id));
    let with_state = with_state.await?;
    let image = call.node.view().image.clone();
    let is_all = requested.is_none();
    let mut requested = requested.unwrap_or_else(|| {
        let topics = with_state.iter().filter_map(|(topic_id, partitions)| {
            let topic_name = text(&*image.topic_by_id(*topic_id)?.name);
            Some(RequestedTopic { topic_name, partitions: partitions.iter().copied().collect() })
        });
        topics.collect()
    });
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    call.prefetch_permissions(describe, kind, requested.iter().map(|topic| topic.topic_name.as_str())).await;
    requested.retain(|topic| !is_all || call.would_allow(describe, kind, &topic.topic_name));
    let (mut topics, mut wanted) = (Vec::with_capacity(requested.len()), HashMap::new());
    for RequestedTopic { topic_name, partitions } in requested {
        let is_allowed = call.is_allowed(describe, kind, &topic_name);
        let (error_code, error_message) =
            if is_allowed { (0, None) } else { explain(Error::TopicAuthorizationFailed) };
        let topic = image.topic(&topic_name).filter(|_| is_allowed);
        if let Some((topic, all)) = topic.and_then(|topic| Some((topic, with_state.get(&topic.id)?))) {
            let indexes = partitions.iter().filter(|index| all.contains(index));
            wanted.extend(indexes.map(|index| ((topic.id, *index), (topic.name.clone(), *index))));
        }
        let blank = Partition { start_offset: UNKNOWN, error_code, error_message, ..Default::default() };
        let partitions =
            partitions.into_iter().map(|partition_index| Partition { partition_index, ..blank.clone() });
        let topic_id = topic.map_or(Uuid::nil(), |topic| topic.id);
        topics.push(Topic { topic_name, topic_id, partitions: partitions.collect() });
    }
    let found = find_offsets(coordinators, group_id.into(), &wanted).await;
    for topic in &mut topics {
        for partition in &mut topic.partitions {
            if let Some(found) = found.get(&(topic.topic_id, partition.partition_index)) {
                partition.clone_from(found);
            }
        }
    }
    Ok(topics)
}

/// Gets the share partitions' state from the share coordinators, and then the log end offsets from the
/// leaders. Reading the end offsets last ensures that the lag is never understated.
async fn find_offsets(
    coordinators: &Coordinators,
    group_id: Arc<str>,
    wanted: &HashMap<(Uuid, i32), (Arc<str>, i32)>,
) -> HashMap<(Uuid, i32), Partition> {
    let mut pending = Vec::with_capacity(wanted.len());
    for &(topic_id, partition) in wanted.keys() {
        let key = SharePartitionKey { group_id: group_id.clone(), topic_id, partition };
        pending.push(async move { ((topic_id, partition), coordinators.summarize_share_state(&key).await) });
    }
    let summaries: Vec<_> =
        stream::iter(pending).buffer_unordered(MAX_CONCURRENT_SHARE_REQUESTS).collect().await;
    let ends = log_ends(coordinators, wanted.values()).await;
    let mut found = HashMap::with_capacity(summaries.len());
    for (key, summary) in summaries {
        let mut partition = Partition { partition_index: key.1, start_offset: UNKNOWN, ..Default::default() };
        let failure = match summary {
            Ok(summary) => {
                (partition.start_offset, partition.leader_epoch) =
                    (summary.start_offset, summary.leader_epoch);
                let complete = i64::from(summary.delivery_complete_count);
                match wanted.get(&key).and_then(|named| ends.get(named)) {
                    _ if summary.start_offset == UNKNOWN || complete == UNKNOWN => None,
                    Some(end) => {
                        partition.lag = end.saturating_sub(summary.start_offset).saturating_sub(complete);
                        None
                    }
                    None => Some((
                        ResponseError::LeaderNotAvailable,
                        "The partition's leader did not respond.".into(),
                    )),
                }
            }
            Err(refusal) => Some((refusal.code, refusal.message)),
        };
        if let Some((code, message)) = failure {
            (partition.error_code, partition.error_message) = (code.code(), Some(text(message)));
        }
        found.insert(key, partition);
    }
    found
}
