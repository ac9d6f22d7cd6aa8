//! DeleteRecords (KIP-107): raises log start offsets. The response waits until all live replicas have deleted
//! the records, and have synced that if they sync records, so that neither a leader change nor a power loss undoes it.

use std::{collections::HashSet, sync::Arc, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        DeleteRecordsRequest, DeleteRecordsResponse,
        delete_records_request::DeleteRecordsPartition,
        delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::Refusal;
use milena_mirror_io::{Mirrors, TopicProxy};
use milena_peers::Peers;
use milena_replicas::{Partition, PartitionError};
use tokio::time::{Instant, sleep};

use super::{Call, ingress::ForLeaders, request_wait};

/// Interval between checks of the followers' log start offsets.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Time for which the response waits for this broker's own syncs, even if the request has a shorter timeout. Kafka needs
/// no time for a partition without followers.
const MIN_SYNC_WAIT: Duration = Duration::from_secs(10);

/// Handles DeleteRecords.
pub(crate) async fn handle(
    call: &Call,
    mirrors: &Mirrors,
    peers: &Peers,
    mut request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    keep_last_offsets(&mut request);
    let wait = request_wait(request.timeout_ms);
    let until = Instant::now() + wait;
    let (operation, kind) = (AclOperation::Delete, AclResourceType::Topic);
    call.prefetch_permissions(operation, kind, request.topics.iter().map(|topic| topic.name.as_str())).await;
    // If the metadata refresh fails, the client gets UNKNOWN_TOPIC_OR_PARTITION and retries.
    let _ = call
        .node
        .catch_up_unless(|image| {
            request.topics.iter().all(|topic| {
                image.has_partitions(&topic.name, topic.partitions.iter().map(|one| one.partition_index))
            })
        })
        .await;
    let (mut waits, mut topics) = (Vec::new(), Vec::new());
    let mut for_leaders =
        ForLeaders::new(DeleteRecordsRequest::default().with_timeout_ms(request.timeout_ms));
    for topic in request.topics {
        let may = call.is_allowed(operation, kind, &topic.name);
        let mut partitions = Vec::new();
        for requested in &topic.partitions {
            let response =
                DeleteRecordsPartitionResult::default().with_partition_index(requested.partition_index);
            let deleted = match may {
                true => {
                    delete(call, mirrors, (&topic.name, requested.partition_index), requested.offset, until)
                        .await
                }
                false => Err(PartitionError::unauthorized(requested.partition_index)),
            };
            partitions.push(match deleted {
                Ok((replica, start)) => {
                    waits.push(((topics.len(), partitions.len()), replica, start));
                    response.with_low_watermark(start)
                }
                Err(error) => {
                    if error.code == ResponseError::NotLeaderOrFollower {
                        for_leaders.add(call, &topic.name, requested.partition_index, requested);
                    }
                    response.with_low_watermark(-1).with_error_code(error.code.code())
                }
            });
        }
        let deleted = waits.iter().filter(|((at, _), ..)| *at == topics.len());
        let deleted: Vec<String> =
            deleted.map(|(_, replica, start)| format!("{} before {start}", replica.name())).collect();
        if !deleted.is_empty() {
            call.audit_change(operation, format_args!("topic/{}", &*topic.name), Some(deleted.join(", ")));
        }
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    audit_proxied(call, &for_leaders);
    let response = DeleteRecordsResponse::default().with_topics(topics);
    let mut response = for_leaders.complete(peers, call.head.api_version, wait, response).await;
    let sync_deadline = Instant::now() + MIN_SYNC_WAIT;
    loop {
        let is_syncing = waits.iter().any(|(_, replica, start)| {
            replica.durable_log_start() < replica.reader().log_start_offset().min(*start)
        });
        // Wait for the followers to raise their log start offsets, except for followers whose broker is down.
        let view = call.node.view();
        let is_up = |id| view.image.live_broker(id).is_some();
        waits.retain(|(_, replica, start)| replica.low_watermark(is_up) < *start);
        let hopeless = waits.iter().all(|(_, replica, _)| !replica.is_leader());
        let deadline = if is_syncing { until.max(sync_deadline) } else { until };
        if hopeless || Instant::now() >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    for ((topic, partition), replica, _) in waits {
        let result = response.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(partition));
        if let Some(result) = result {
            let error = match replica.is_leader() {
                true => ResponseError::RequestTimedOut,
                false => ResponseError::NotLeaderOrFollower,
            };
            (result.error_code, result.low_watermark) = (error.code(), -1);
        }
    }
    response
}

/// Audits the deletions that go to the leaders, because their audit logs cannot name the client.
fn audit_proxied(call: &Call, for_leaders: &ForLeaders<DeleteRecordsRequest>) {
    for (name, partitions) in for_leaders.topics() {
        let describe = |one: &DeleteRecordsPartition| {
            format!("{}-{} before {}", &**name, one.partition_index, one.offset)
        };
        let change = partitions.iter().map(describe).collect::<Vec<_>>().join(", ");
        call.audit_change(
            AclOperation::Delete,
            format_args!("topic/{}", &**name),
            Some(format!("sent to the leader: {change}")),
        );
    }
}

async fn delete(
    call: &Call,
    mirrors: &Mirrors,
    (topic, index): (&str, i32),
    offset: i64,
    until: Instant,
) -> Result<(Arc<Partition>, i64), PartitionError> {
    let view = call.node.view();
    let refuse = |code, message: &'static str| Err(PartitionError::new(index, code, message));
    let Some(topic) = view.image.topic(topic) else {
        return refuse(ResponseError::UnknownTopicOrPartition, "the topic does not exist");
    };
    if topic.is_internal() {
        return refuse(
            ResponseError::InvalidTopicException,
            "records of an internal topic cannot be deleted",
        );
    }
    if *topic.name == *milena_registry::TOPIC {
        return refuse(ResponseError::PolicyViolation, "the schema registry needs all records of this topic");
    }
    let replica = view.replica(topic, index)?;
    if !replica.config().deletes_records() {
        return refuse(ResponseError::PolicyViolation, "the topic's cleanup.policy does not include delete");
    }
    replica.check_leads()?;
    let refused = |refusal: Refusal| PartitionError::new(index, refusal.code, refusal.message);
    let wait = until.saturating_duration_since(Instant::now());
    let start = match TopicProxy::open(mirrors, &topic.name, wait).await.map_err(refused)? {
        Some(passage) => passage.delete_records(index, offset).await.map_err(refused)?,
        None => replica.delete_records(offset)?,
    };
    Ok((replica.clone(), start))
}

/// Removes all but the last entry for each partition, as Kafka does. An earlier entry could delete more records.
fn keep_last_offsets(request: &mut DeleteRecordsRequest) {
    let mut seen = HashSet::new();
    for topic in request.topics.iter_mut().rev() {
        topic.partitions.reverse();
        topic.partitions.retain(|partition| seen.insert((topic.name.clone(), partition.partition_index)));
        topic.partitions.reverse();
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
}
