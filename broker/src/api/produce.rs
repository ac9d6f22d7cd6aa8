//! Produce: appends batches to logs. The connection's task does all the work, from the frame to the page
//! cache. It does not allocate, because the buffers for a request and its response are reused for the next
//! one.

mod authorization;
mod diverted;
mod forwarded;
mod ingress;
mod transactions;

use std::{borrow::Cow, sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::{cluster::Topic, quotas::Quota};
use milena_coordinators::Guard;
use milena_mirror_io::ProxiedProduce;
use milena_net::LazyTimer;
use milena_node::{
    auth::quotas::percent_seconds,
    coordinators::{Codes, Coordinators, join},
    memory::ClientState,
    transport_state::BatchResult,
};
use milena_protocol::{
    EncodeError, ProducePartitionResult, ProduceRequest, ProduceResponseWriter, ProducedTopic,
};
use milena_records::BatchHeader;
use milena_replicas::{Acks, Partition, PartitionError, ProduceVersion, Produced, View, Waiter};
use tokio::time::Instant;
use tracing::info;

use super::{Call, CallError, endpoint, throttle};
use crate::schemas::{Freshness, check_records};
use ingress::Forwarding;
use transactions::Joins;

/// First version that identifies topics by ID (KIP-516).
const BY_TOPIC_ID: i16 = 13;
/// First version whose response includes the current leader (KIP-951).
const REPORTS_LEADER: i16 = 10;

/// The result of appending one partition's records.
type Outcome = Result<(Arc<Partition>, Produced), PartitionError>;

/// A Produce request whose accepted records are appended and whose response is not yet written.
pub struct Appended {
    call: Call,
    request: ProduceRequest,
    /// One outcome per partition, in request order.
    outcomes: Outcomes,
    /// Number of entries at the start of `outcomes` that no longer wait for acknowledgment.
    settled: usize,
    deadline: Instant,
    /// Whether the client's RBAC permissions must be fetched from Kubernetes before anything is appended.
    needs_permissions: bool,
    /// Partitions that the transaction coordinator must verify or add before anything is appended.
    joins: Option<Box<Joins>>,
    /// Throttle time for the response, from the client's quotas.
    throttle_time_ms: i32,
    /// Whether some batches cannot be appended right away. A batch may have to be proxied to a mirror's
    /// source cluster, wait for a cutover or failback, or wait for a refresh of the cached schemas.
    is_diverted: bool,
    /// Pending requests that proxy batches to a mirror's source.
    passed: Vec<ProxiedProduce>,
    /// The batches that go to their leaders from here, if there are any.
    forwarding: Option<Box<Forwarding>>,
}

/// A reusable buffer for the per-partition outcomes of a request.
#[derive(Default)]
pub struct Outcomes(Vec<Outcome>);

impl Outcomes {
    /// Clears the buffer for reuse, and frees the capacity that a large request needed.
    pub fn again(mut self) -> Outcomes {
        self.0.clear();
        self.0.shrink_to(KEPT_OUTCOMES);
        self
    }

    fn set(&mut self, place: usize, outcome: Outcome) {
        if let Some(known) = self.0.get_mut(place) {
            *known = outcome;
        }
    }
}

/// Number of partition outcomes for which an idle connection keeps buffer capacity.
const KEPT_OUTCOMES: usize = 4;

impl Appended {
    /// Appends a request's records. The connection may start its next request before this one is
    /// acknowledged.
    ///
    /// # Errors
    /// Fails if the request is malformed or too large. Nothing is appended then.
    pub fn from_request(call: Call, body: Bytes, outcomes: Outcomes) -> Result<Appended, CallError> {
        let request = ProduceRequest::read(call.head.api_version, body)?;
        Appended::new(call, request, outcomes)
    }

    fn new(call: Call, request: ProduceRequest, outcomes: Outcomes) -> Result<Appended, CallError> {
        // Only check that the parsed request fits the memory limit per request. Do not reserve that memory:
        // while the request waits for replication, its raw bytes already count against the memory budget for
        // queued requests.
        call.memory.check_size(request.memory_bytes).map_err(|error| call.record_too_large(error))?;
        // The timeout is not capped at `MAX_WAIT`: the records may still be committed, so an earlier error
        // would be wrong.
        let wait = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let needs_permissions = authorization::needs_prefetch(&call, &request);
        let deadline = Instant::now() + wait;
        let mut appended = Appended {
            call,
            request,
            outcomes,
            settled: 0,
            deadline,
            needs_permissions,
            joins: None,
            throttle_time_ms: 0,
            is_diverted: false,
            passed: Vec::new(),
            forwarding: None,
        };
        if !needs_permissions {
            appended.begin();
        }
        Ok(appended)
    }

    /// Counts this request against the client's quotas, and sets the response's throttle time. `length` is
    /// the request's size in bytes, and `time` is how long it took to process.
    pub fn record_quota_usage(&mut self, length: usize, time: Duration) {
        let used = [
            (Quota::ProducerByteRate, throttle::bytes(length)),
            (Quota::RequestPercentage, percent_seconds(time)),
        ];
        self.throttle_time_ms = throttle::milliseconds(self.call.record_quota_usage(&used));
    }

    /// Appends the records now, unless the transaction coordinator must be consulted first.
    fn begin(&mut self) {
        self.joins = transactions::joins(&self.call, &self.request);
        if self.joins.is_none() {
            self.produce_to_partitions(&Codes::default(), Some(&[]));
        }
    }

    /// Appends the records if [`Appended::from_request`] could not append them right away.
    ///
    /// First fetches the client's RBAC permissions from Kubernetes, if they are needed. If a transaction
    /// writes to a partition for the first time, also asks the transaction coordinator to verify that
    /// partition or to add it to the transaction.
    pub async fn join_transaction(&mut self, coordinators: &Coordinators) {
        if std::mem::take(&mut self.needs_permissions) {
            authorization::prefetch(&self.call, &self.request).await;
            self.begin();
        }
        match self.joins.take().as_deref() {
            Some(Joins::Verify { asked, guards }) => {
                let refused = join(coordinators, asked).await;
                self.produce_to_partitions(&refused, Some(guards));
            }
            Some(Joins::Diverted) => self.produce_to_partitions(&Codes::default(), None),
            None => {}
        }
    }

    /// Appends each partition's records.
    ///
    /// `guards` lists the transaction check that each partition's append must pass, in request order. A
    /// partition without an entry gets the default check; the list is empty if the transaction coordinator
    /// was not consulted.
    ///
    /// If `guards` is `None`, nothing is appended here, and [`Appended::divert`] handles all partitions
    /// later.
    fn produce_to_partitions(&mut self, refused: &Codes, guards: Option<&[Guard]>) {
        let (call, acks) = (&self.call, self.request.acks);
        let unasked = transactions::guard(call, &self.request);
        let view = call.node.view();
        let may_write = authorization::allow_transaction(call, &self.request);
        let mut topics = self.request.topics();
        while let Some(topic) = topics.topic() {
            let found = may_write.and_then(|()| find(call, &view, &topic));
            while let Some(partition) = topics.partition() {
                let place = self.outcomes.0.len();
                let guard = guards.map(|guards| guards.get(place).copied().unwrap_or(unasked));
                let outcome = match transactions::refusal(call, refused, found, partition.index) {
                    Some(error) => Err(error),
                    None => find_replica(&view, found, acks, partition.index).and_then(|replica| {
                        ingress::intercept(
                            &mut self.forwarding,
                            call,
                            &view,
                            place,
                            &replica,
                            &partition.records,
                        )?;
                        let guard = guard.ok_or_else(|| PartitionError::diverted(partition.index))?;
                        append(call, replica, partition.records, acks, guard, Freshness::Unchecked)
                    }),
                };
                self.is_diverted |= outcome.as_ref().is_err_and(|error| error.is_diverted);
                self.outcomes.0.push(outcome);
            }
        }
        self.settled = if acks == 0 { self.outcomes.0.len() } else { 0 };
    }

    /// Waits until each partition has satisfied `acks`, has failed, or has timed out. This method is cancel
    /// safe.
    pub async fn acknowledged(&mut self, waiter: &Arc<Waiter>) {
        self.acknowledged_with(waiter, &mut LazyTimer::default()).await;
    }

    /// Like [`Appended::acknowledged`], with a timer that the connection reuses for all its requests.
    pub(crate) async fn acknowledged_with(&mut self, waiter: &Arc<Waiter>, timer: &mut LazyTimer) {
        if !self.passed.is_empty() {
            self.await_proxied().await;
        }
        if let Some(forwarding) = self.forwarding.as_mut().filter(|_| self.request.acks != 0) {
            forwarding.await_results().await;
        }
        let acks = if self.request.acks == 1 { Acks::Leader } else { Acks::All };
        while let Some(outcome) = self.outcomes.0.get_mut(self.settled) {
            if let Ok((replica, produced)) = outcome {
                let acknowledged = match replica.acknowledgement(produced, acks) {
                    Some(known) => known,
                    None => tokio::select! {
                        biased;
                        known = replica.acknowledged(produced, acks, waiter) => known,
                        () = timer.sleep_until(self.deadline) => Err(too_late(replica, acks, self.request.timeout_ms)),
                    },
                };
                if let Err(error) = acknowledged {
                    *outcome = Err(error);
                }
            }
            self.settled += 1;
        }
    }

    /// Encodes the response into `frame`, which stays empty for `acks=0`, and returns the buffer for reuse.
    ///
    /// # Errors
    /// Fails if part of an `acks=0` request was rejected. Closing the connection is the only way to tell the
    /// client.
    pub fn answer(self, frame: &mut Vec<u8>) -> Result<Outcomes, CallError> {
        frame.clear();
        if self.request.acks == 0 {
            self.check_unanswered()?
        } else {
            self.write(frame)?
        }
        Ok(self.outcomes.again())
    }

    fn write(&self, frame: &mut Vec<u8>) -> Result<(), EncodeError> {
        let head = &self.call.head;
        let mut answer = ProduceResponseWriter::begin(
            frame,
            head.api_version,
            head.correlation_id,
            self.request.topic_count,
        );
        let mut leaders = Vec::new();
        let mut outcomes = self.outcomes.0.iter().enumerate();
        let mut topics = self.request.topics();
        while let Some(topic) = topics.topic() {
            answer.topic(&topic.name, topic.id, topic.partition_count)?;
            for (place, outcome) in outcomes.by_ref().take(topic.partition_count) {
                match (
                    outcome,
                    self.forwarding.as_ref().and_then(|forwarding| forwarding.results.get(&place)),
                ) {
                    (Ok((replica, produced)), _) => answer.partition(&taken(replica.index, produced))?,
                    (Err(error), Some(result)) => answer.partition(&from_leader(error.partition, result))?,
                    (Err(error), None) => {
                        let told = error.leader.filter(|_| head.api_version >= REPORTS_LEADER);
                        leaders.extend(told.map(|(leader, _)| leader));
                        refused(&mut answer, error)?;
                    }
                }
            }
        }
        if leaders.is_empty() {
            return answer.end(&[], self.throttle_time_ms);
        }
        answer.end(&endpoint::of_leaders(&self.call, &self.call.node.view(), leaders), self.throttle_time_ms)
    }

    /// Fails if an `acks=0` request had an error. A closed connection makes the producer refresh its
    /// metadata; otherwise it would keep sending to the wrong broker until its metadata expires.
    fn check_unanswered(&self) -> Result<(), CallError> {
        let is_pending =
            |place| self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_pending(place));
        let outcomes = self.outcomes.0.iter().enumerate().filter(|(place, _)| !is_pending(*place));
        let mut errors = outcomes.filter_map(|(_, outcome)| outcome.as_ref().err());
        let Some(error) = errors.next() else { return Ok(()) };
        info!(
            client = self.call.head.client_id.as_deref(), partition = error.partition, %error,
            "closing the connection of a producer with acks=0 because some of its records were rejected"
        );
        Err(CallError::Unacknowledged { refused: errors.count() + 1 })
    }
}

pub(super) fn find<'a>(
    call: &Call,
    view: &'a View,
    topic: &ProducedTopic,
) -> Result<&'a Arc<Topic>, ResponseError> {
    let may_write = |name: &str| match call.is_allowed(AclOperation::Write, AclResourceType::Topic, name) {
        true => Ok(()),
        false => Err(ResponseError::TopicAuthorizationFailed),
    };
    if call.head.api_version >= BY_TOPIC_ID || call.forwarded.is_some() {
        let found = view.image.topic_by_id(topic.id).ok_or(ResponseError::UnknownTopicId)?;
        return may_write(&found.name).map(|()| found);
    }
    let name = std::str::from_utf8(&topic.name).map_err(|_| ResponseError::UnknownTopicOrPartition)?;
    may_write(name)?;
    view.image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)
}

/// Returns the replica that may take a batch.
fn find_replica(
    view: &View,
    topic: Result<&Arc<Topic>, ResponseError>,
    acks: i16,
    index: i32,
) -> Result<Arc<Partition>, PartitionError> {
    let refuse = |code, message: Cow<'static, str>| Err(PartitionError::new(index, code, message));
    if !(-1..=1).contains(&acks) {
        let message = format!("acks is {acks}; it must be 0, 1 or -1 (all)");
        return refuse(ResponseError::InvalidRequiredAcks, message.into());
    }
    let topic = match topic {
        Ok(topic) => topic,
        Err(ResponseError::TopicAuthorizationFailed) => return Err(PartitionError::unauthorized(index)),
        Err(code @ ResponseError::TransactionalIdAuthorizationFailed) => {
            return refuse(code, "Transactional Id authorization failed.".into());
        }
        Err(code) => return refuse(code, "the topic does not exist".into()),
    };
    if topic.is_internal() {
        return refuse(
            ResponseError::InvalidTopicException,
            "clients cannot write to an internal topic".into(),
        );
    }
    view.replica(topic, index)
}

fn append(
    call: &Call,
    replica: Arc<Partition>,
    records: Bytes,
    acks: i16,
    guard: Guard,
    registry: Freshness,
) -> Outcome {
    if ClientState::Producers.is_full()
        && let Ok(header) = BatchHeader::parse(&records)
    {
        call.admit_producer(&replica, header.producer_id)?;
    }
    let version = ProduceVersion(call.head.api_version);
    let source = call.forwarded.as_ref().and_then(|forwarded| forwarded.source.as_ref());
    // Brokers themselves produce only the dead-letter records of share groups, which need no schema.
    let is_dead_letter = call.peer().is_broker() && call.forwarded.is_none();
    let produced = replica
        .produce_from(records, source, acks == -1, version, guard, &|demands, batch| match is_dead_letter {
            true => Ok(()),
            false => check_records(&call.node, &replica, demands, batch, registry),
        })
        .map_err(|error| transactions::to_recoverable_error(call, error))?;
    // A forwarded batch was counted by its ingress.
    if call.forwarded.is_none() {
        call.count_produced(&replica, produced.bytes);
    }
    Ok((replica, produced))
}

fn too_late(replica: &Partition, acks: Acks, timeout_ms: i32) -> PartitionError {
    let missed = match acks {
        Acks::All => "the records were not replicated to all in-sync replicas",
        Acks::Leader => "the records were not synced to disk (required by flush.messages)",
    };
    let message = format!("{missed} within {timeout_ms} ms");
    PartitionError::new(replica.index, ResponseError::RequestTimedOut, message)
}

fn taken(index: i32, produced: &Produced) -> ProducePartitionResult<'static> {
    ProducePartitionResult {
        index,
        error_code: 0,
        base_offset: produced.base_offset,
        log_append_time_ms: produced.log_append_time_ms,
        log_start_offset: produced.log_start_offset,
        refused_records: &[],
        error_message: None,
        leader: None,
    }
}

fn from_leader(index: i32, result: &BatchResult) -> ProducePartitionResult<'_> {
    ProducePartitionResult {
        index,
        error_code: result.error_code,
        base_offset: result.base_offset,
        log_append_time_ms: result.log_append_time_ms,
        log_start_offset: result.log_start_offset,
        refused_records: &result.record_errors,
        error_message: result.error_message.as_deref(),
        leader: None,
    }
}

fn record_errors(error: &PartitionError) -> Vec<(i32, String)> {
    error.records.iter().map(|(index, fault)| (*index, fault.to_string())).collect()
}

fn refused(answer: &mut ProduceResponseWriter<'_>, error: &PartitionError) -> Result<(), EncodeError> {
    answer.partition(&ProducePartitionResult {
        index: error.partition,
        error_code: error.code.code(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: error.log_start_offset,
        refused_records: &record_errors(error),
        error_message: Some(&error.message),
        leader: error.leader,
    })
}
