//! Fetch: returns record batches from the log. A request waits for appends until it has
//! `min_bytes`, or until appends cannot add to its response.

mod ingress;
mod request;
mod response;

use std::{ops::RangeInclusive, time::Duration};

use kafka_protocol::{ResponseError, messages::FetchRequest};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_net::{Limits, Peer, QueuedResponse};
use milena_node::memory;
use milena_peers::Peers;
use milena_protocol::{FetchResponseData, tags::VERIFIED_FETCH_TAG};
use milena_replicas::{Fetched, MOST_IN_MEMORY, Reach};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Call, request_wait, throttle::FetchQuota};
use crate::fetch::{EmptyBatches, FetchParams, Nearby, SessionCache};
use request::{Attempt, Fetch};
use response::ResponseBuilder;

/// First version whose batches are sent without conversion, directly from the log files.
pub(crate) const UNCONVERTED_VERSION: i16 = 4;
/// First version with fetch sessions (KIP-227).
const SESSIONS: i16 = 7;
/// First version with a size limit for the whole response (KIP-74).
const LIMITED: i16 = 3;
/// First version in which consumers send their rack and may fetch from followers (KIP-392).
const RACKS: i16 = 11;
/// The versions that brod uses. Later ones are left out, because librdkafka's requests can have the same shape.
const BROD_VERSIONS: RangeInclusive<i16> = 7..=10;
/// The version that kafka-go's `Reader` uses.
const KAFKA_GO_VERSION: i16 = 10;
/// Time by which kafka-go's deadline can exceed the wait in its request, which is rounded down.
const KAFKA_GO_DEADLINE_MARGIN: Duration = Duration::from_millis(2);

/// Maximum record bytes that a response reads into memory while the memory budget for responses is full.
const LOW_MEMORY_RESPONSE_BYTES: usize = 16 * 1024;
/// The consumers' default `max.partition.fetch.bytes`. The first partition of a response is always read.
const USUAL_PARTITION_BYTES: usize = 1 << 20;
/// A converted response ends once it has the free part of its budget divided by this number.
const CONVERSION_DIVISOR: usize = 8;

/// Handles Fetch.
pub(crate) async fn handle(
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
        call.node.bucket.get().map_or(began, |_| began + call.node.config().remote_fetch_wait);
    let mailbox = fetch.mailbox();
    let delays_empty_batch = params.empty_batches == EmptyBatches::AfterRecords;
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
        if delays_empty_batch && is_late {
            params.empty_batches = EmptyBatches::Needed;
        }
        let mut responses = match fetch.try_read(&view, &params, quota.as_ref(), is_late)? {
            Attempt::Ready(responses) => {
                if let Some(quota) = &quota {
                    let outcomes = responses.iter().map(|response| response.outcome.as_ref());
                    quota.record(outcomes.map(|outcome| outcome.map_or(0, |found| found.records.len())));
                }
                responses
            }
            Attempt::Throttled => {
                let session_id = fetch.end(call, fetch_sessions);
                return Ok(FetchResponseData { session_id, ..FetchResponseData::default() });
            }
            Attempt::Wait => {
                drop(reserved);
                let _ = timeout_at(if is_late { bucket_deadline } else { deadline }, mailbox.marked()).await;
                continue;
            }
        };
        if delays_empty_batch && responses.iter().flat_map(|it| &it.outcome).any(Fetched::is_empty_batch) {
            sleep_until(deadline + KAFKA_GO_DEADLINE_MARGIN).await;
        }
        if responses.iter().any(|response| response.outcome.is_err()) {
            Box::pin(ingress::check_errors(call, peers, &view, &mut responses)).await;
        }
        let read_replica =
            params.nearby.as_ref().is_some_and(Nearby::needs_read_replica_hint).then_some(call.node.id);
        let mut builder = ResponseBuilder::new(call, &view, &request.rack_id, read_replica);
        match fetch.full_session() {
            Some(session) => builder.add_all(session, responses),
            None => builder.add_changed(responses),
        }
        return Ok(builder.finish(fetch.end(call, fetch_sessions)));
    }
}

/// Reserves memory for a fetch response before its records are read, because one append can wake thousands of
/// fetches at once.
///
/// Records that must be converted to an old format get smaller responses as their budget fills up, and then
/// wait. Any other fetch proceeds, and sends its records directly from the log files if its budget is full.
async fn reserve_memory<'a>(limits: &'a Limits, params: &mut FetchParams) -> Option<QueuedResponse<'a>> {
    let budgets = memory::budgets();
    let (budget, bytes) = if params.version < UNCONVERTED_VERSION {
        limits.conversions.room().await;
        // Older clients do not rotate their partitions, so short responses would starve the last ones.
        if params.version >= LIMITED {
            params.memory_bytes =
                LOW_MEMORY_RESPONSE_BYTES.max(limits.conversions.free_bytes() / CONVERSION_DIVISOR);
        }
        (&limits.conversions, params.max_bytes.min(params.memory_bytes.max(USUAL_PARTITION_BYTES)))
    } else {
        params.memory_bytes =
            if limits.fetches.is_full() { LOW_MEMORY_RESPONSE_BYTES } else { budgets.answer_bytes() };
        budgets.limit()?;
        (&limits.fetches, params.memory_bytes.min(MOST_IN_MEMORY))
    };
    let mut reserved = budget.waiting();
    reserved.holds(bytes);
    Some(reserved)
}

/// Returns whether the client is Milena's own, or another broker. A mirror's lookups have no other sign, because
/// users can choose its client ID.
fn may_be_mirror(peer: &Peer) -> bool {
    peer.member.get().is_some() || peer.software.lock().as_ref().is_some_and(|(name, _)| name == "milena")
}

/// Returns whether the request can be kafka-go's. That client panics at two batches without records in a row.
fn may_be_kafka_go(version: i16, request: &FetchRequest) -> bool {
    version == KAFKA_GO_VERSION
        && request.session_epoch < 0
        && matches!(request.topics.as_slice(), [topic] if topic.partitions.len() == 1)
}

/// Returns whether the request can be brod's. That client takes a partition without records for a hole that compaction
/// has left, and skips an offset. It fetches again after REQUEST_TIMED_OUT.
///
/// Some other clients fail at that error. Java's consumer asks for a session, kafka-go sends a session ID of -1, and
/// Sarama sends a log start offset of 0.
fn may_be_brod(version: i16, request: &FetchRequest) -> bool {
    let [topic] = request.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    BROD_VERSIONS.contains(&version)
        && request.session_id == 0
        && request.session_epoch < 0
        && partition.log_start_offset < 0
        && partition.partition_max_bytes == request.max_bytes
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
    let nearby = nearby.map(|nearby| nearby.with_request(call.head.api_version, request));
    let permissions = call.permissions.clone();
    let verifies = request.unknown_tagged_fields.contains_key(&VERIFIED_FETCH_TAG);
    let empty_batches = if verifies || may_be_mirror(call.peer()) {
        EmptyBatches::All
    } else if !may_be_kafka_go(call.head.api_version, request) {
        EmptyBatches::NotLeading
    } else if request.min_bytes > 0 {
        // kafka-go starts again at offset 1 if it gets only a batch without records before its wait has ended.
        EmptyBatches::AfterRecords
    } else {
        EmptyBatches::Needed
    };
    FetchParams {
        version: call.head.api_version,
        reach,
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_bytes,
        memory_bytes,
        any_replica,
        nearby,
        waits_for_bucket: false,
        times_out_downloads: may_be_brod(call.head.api_version, request),
        verifies,
        empty_batches,
        permissions,
    }
}
