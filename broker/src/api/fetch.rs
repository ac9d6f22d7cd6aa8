//! Fetch: returns record batches as they are stored in the log. A request waits for appends until it has
//! `min_bytes`, or until appends cannot add to its response.

mod ingress;
mod request;

use std::sync::Arc;

use kafka_protocol::{ResponseError, messages::FetchRequest};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_net::{Limits, QueuedResponse};
use milena_node::{memory, metrics::OTHERS, peers::Peers};
use milena_protocol::{FetchResponseData, FetchedPartition, FetchedTopic, Records};
use milena_replicas::{MOST_IN_MEMORY, PartitionError, Reach, View};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{Call, endpoint, request_wait, throttle::FetchQuota};
use crate::fetch::{FetchParams, Nearby, PartitionResponse, SessionCache, TopicKey};
use request::{Attempt, Fetch};

/// First version whose batches are sent without conversion, directly from the log files.
pub const UNCONVERTED_VERSION: i16 = 4;
/// First version whose clients retry KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERRORS: i16 = 6;
/// First version with fetch sessions (KIP-227).
const SESSIONS: i16 = 7;
/// First version with a size limit for the whole response (KIP-74).
const LIMITED: i16 = 3;
/// First version in which consumers send their rack and may fetch from followers (KIP-392).
const RACKS: i16 = 11;
/// First version whose response includes the current leader (KIP-951).
const REPORTS_LEADER: i16 = 16;

/// Maximum record bytes that a response reads into memory while the memory budget for responses is full.
const LOW_MEMORY_RESPONSE_BYTES: usize = 16 * 1024;

/// Handles Fetch.
pub async fn handle(
    call: &Call,
    fetch_sessions: &SessionCache,
    peers: &Peers,
    request: FetchRequest,
) -> FetchResponseData {
    let has_sessions = call.head.api_version >= SESSIONS;
    let responses = match Fetch::begin(call, fetch_sessions, &request, has_sessions) {
        Ok(fetch) => respond_by_deadline(call, fetch_sessions, peers, &request, fetch).await,
        Err(error) => Err(error),
    };
    responses.unwrap_or_else(|error| FetchResponseData {
        error_code: error.code(),
        ..FetchResponseData::default()
    })
}

async fn respond_by_deadline(
    call: &Call,
    fetch_sessions: &SessionCache,
    peers: &Peers,
    request: &FetchRequest,
    mut fetch: Fetch,
) -> Result<FetchResponseData, ResponseError> {
    let quota = FetchQuota::of(call, || fetch.count_leaders(call));
    let mut params = fetch_params(call, request, quota.as_ref());
    let began = Instant::now();
    let deadline = began + request_wait(request.max_wait_ms);
    let bucket_deadline =
        call.node.object_storage.get().map_or(began, |_| began + call.node.config().remote_fetch_wait);
    let mailbox = fetch.mailbox();
    loop {
        let view = call.node.view();
        params.permissions = call.current_permissions();
        let unknown = fetch.unknown_topics(&view, &params.permissions);
        params
            .permissions
            .review_access(AclOperation::Read, AclResourceType::Topic, unknown.iter().map(|name| &**name))
            .await;
        let reserved = reserve_memory(&call.node.limits, &mut params).await;
        let now = Instant::now();
        let is_late = now >= deadline;
        params.waits_for_bucket = now < bucket_deadline;
        let mut responses = match fetch.try_read(&view, &params, quota.as_ref(), is_late)? {
            Attempt::Ready(responses) => {
                if let Some(quota) = &quota {
                    let outcomes = responses.iter().map(|response| response.outcome.as_ref());
                    quota.record(outcomes.map(|outcome| outcome.map_or(0, |found| found.records.len())));
                }
                responses
            }
            Attempt::Throttled => Vec::new(),
            Attempt::Wait => {
                drop(reserved);
                let _ = timeout_at(if is_late { bucket_deadline } else { deadline }, mailbox.marked()).await;
                continue;
            }
        };
        let session_id = fetch.end(call, fetch_sessions, &view);
        if responses.iter().any(|response| response.outcome.is_err()) {
            Box::pin(ingress::check_errors(call, peers, &view, &mut responses)).await;
        }
        let confirmed =
            params.nearby.as_ref().is_some_and(Nearby::needs_read_replica_hint).then_some(call.node.id);
        return Ok(build_response(call, &view, responses, session_id, &request.rack_id, confirmed));
    }
}

/// Reserves memory for a fetch response before its records are read, because one append can wake thousands of
/// fetches at once. Does nothing unless the broker has a memory limit.
///
/// If the memory budget for responses is full, a fetch whose records must be converted to an old format waits
/// for memory. Any other fetch proceeds, and sends its records directly from the log files.
async fn reserve_memory<'a>(limits: &'a Limits, params: &mut FetchParams) -> Option<QueuedResponse<'a>> {
    let budgets = memory::budgets();
    budgets.limit()?;
    let mut reserved = limits.responses.waiting();
    if params.version < UNCONVERTED_VERSION {
        limits.responses.room().await;
        // Reserve memory for two copies of the records: one as read from the log, and one after conversion to
        // the old message format.
        reserved.holds(params.max_bytes.saturating_mul(2));
    } else {
        params.memory_bytes =
            if limits.responses.is_full() { LOW_MEMORY_RESPONSE_BYTES } else { budgets.answer_bytes() };
        reserved.holds(params.memory_bytes.min(MOST_IN_MEMORY));
    }
    Some(reserved)
}

fn fetch_params(call: &Call, request: &FetchRequest, quota: Option<&FetchQuota<'_>>) -> FetchParams {
    let memory_bytes = memory::budgets().answer_bytes();
    let mut limit = call.node.config().fetch_max_bytes.min(quota.map_or(usize::MAX, FetchQuota::max_bytes));
    if call.head.api_version < UNCONVERTED_VERSION {
        limit = limit.min(memory_bytes);
    }
    let max_bytes = match call.head.api_version {
        LIMITED.. => usize::try_from(request.max_bytes).unwrap_or(0).min(limit),
        _ => limit,
    };
    let reach = if request.isolation_level == 1 { Reach::LastStableOffset } else { Reach::HighWatermark };
    // As in Kafka, `replica.selector.class` only decides where a leader redirects consumers. A follower
    // serves any consumer that fetches from it, whatever the selector.
    let any_replica = call.head.api_version >= RACKS;
    let nearby =
        any_replica.then(|| Nearby::of(&call.node, &call.requester.peer, &request.rack_id)).flatten();
    let permissions = call.permissions.clone();
    FetchParams {
        version: call.head.api_version,
        reach,
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_bytes,
        memory_bytes,
        any_replica,
        nearby,
        waits_for_bucket: false,
        permissions,
    }
}

/// Builds the Fetch response.
///
/// kafka-python keeps reading from a follower only if every response names that follower as the preferred
/// read replica. For such a client, `confirmed` is this broker's ID, which is reported for the partitions
/// that are not redirected to another replica.
fn build_response(
    call: &Call,
    view: &View,
    responses: Vec<PartitionResponse>,
    session_id: i32,
    rack: &str,
    confirmed: Option<i32>,
) -> FetchResponseData {
    let mut leaders = Vec::new();
    let mut topics: Vec<FetchedTopic> = Vec::new();
    let mut last = None;
    for PartitionResponse { topic, index, outcome, .. } in responses {
        if let Some(found) = outcome.as_ref().ok().filter(|found| !found.records.is_empty()) {
            let name = match &topic {
                TopicKey::Id(id) => view.image.names.get(id),
                TopicKey::Name(name) => Some(name),
            };
            call.count_fetched(name.map_or(OTHERS, AsRef::as_ref), rack, found.records.len());
        }
        let data = match outcome {
            Ok(found) => FetchedPartition {
                index,
                error_code: 0,
                high_watermark: found.high_watermark,
                last_stable_offset: found.last_stable_offset,
                log_start_offset: found.log_start_offset,
                diverging: found.diverging,
                leader: None,
                preferred_read_replica: found.nearer.or(confirmed).unwrap_or(-1),
                aborted: found.aborted,
                records: found.records,
            },
            Err(mut error) => {
                if error.code == ResponseError::KafkaStorageError && call.head.api_version < STORAGE_ERRORS {
                    error.code = ResponseError::NotLeaderOrFollower;
                }
                let leader = error.leader.filter(|_| call.head.api_version >= REPORTS_LEADER);
                leaders.extend(leader.map(|(id, _)| id));
                failed(index, &error, leader)
            }
        };
        match topics.last_mut() {
            Some(partitions) if last.as_ref() == Some(&topic) => partitions.partitions.push(data),
            _ => {
                topics.push(topic_of(&topic, data));
                last = Some(topic);
            }
        }
    }
    let endpoints = endpoint::of_leaders(call, view, leaders);
    FetchResponseData { error_code: 0, session_id, topics, endpoints }
}

fn topic_of(topic: &TopicKey, first: FetchedPartition) -> FetchedTopic {
    let partitions = vec![first];
    match topic {
        TopicKey::Id(id) => FetchedTopic { name: Arc::default(), id: *id, partitions },
        TopicKey::Name(name) => FetchedTopic { name: name.clone(), id: Uuid::nil(), partitions },
    }
}

fn failed(index: i32, error: &PartitionError, leader: Option<(i32, i32)>) -> FetchedPartition {
    FetchedPartition {
        index,
        error_code: error.code.code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        diverging: None,
        leader,
        preferred_read_replica: -1,
        aborted: Vec::new(),
        records: Records::NONE,
    }
}
