//! Produce: batches into logs. Everything is done on the connection's task, from the frame to the page cache, and without
//! reserving memory: what a request and its answer take is used again for the next one.

mod diverted;
mod rights;
mod transactions;

use std::{borrow::Cow, sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::{cluster::Topic, quotas::Quota};
use milena_coordinators::Guard;
use milena_mirror_io::Passed;
use milena_node::{
    auth::quotas::percent_seconds,
    coordinators::{Codes, Coordinators, join},
    memory::ClientState,
};
use milena_protocol::{
    EncodeError, PartitionAnswer, ProduceAnswer, ProduceRequest, ProducedPartition, ProducedTopic,
};
use milena_records::BatchHeader;
use milena_replicas::{Acks, Partition, PartitionError, ProduceVersion, Produced, View, Waiter};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use super::{Call, CallError, endpoint, throttle};
use crate::schemas::{Freshness, check_records};
use transactions::Joins;

/// From this version on topics are named by id (KIP-516).
const BY_TOPIC_ID: i16 = 13;
/// From this version on answers name the leader to go to (KIP-951).
const TELLS_LEADER: i16 = 10;

/// What became of one partition's records.
type Outcome = Result<(Arc<Partition>, Produced), PartitionError>;

/// A request whose records are appended, as far as they were accepted, on its way to its answer.
pub struct Appended {
    call: Call,
    request: ProduceRequest,
    /// Those of all topics behind each other.
    outcomes: Outcomes,
    /// So many of them are final.
    settled: usize,
    deadline: Instant,
    /// Whether Kubernetes has to be asked what the client may do, before all else.
    is_unasked: bool,
    /// What coordinators have to be asked before anything is appended.
    joins: Option<Box<Joins>>,
    /// How long the client has to wait for what it has used.
    throttle_time_ms: i32,
    /// Whether a KafkaMirror has the say on some of its batches, or the schema registry has to be read for them.
    is_diverted: bool,
    /// Requests that bring those to the mirror's source.
    passed: Vec<Passed>,
}

/// The memory for what becomes of a request's partitions, to be used again.
#[derive(Default)]
pub struct Outcomes(Vec<Outcome>);

impl Outcomes {
    /// Empties it; what a large request took is given back.
    pub fn again(mut self) -> Outcomes {
        self.0.clear();
        self.0.shrink_to(KEPT_OUTCOMES);
        self
    }
}

/// Room for so many partitions stays with a connection that idles.
const KEPT_OUTCOMES: usize = 4;

impl Appended {
    /// Appends what a request brings. The connection's next one may come before this one is acknowledged.
    ///
    /// # Errors
    /// The request is malformed: nothing was appended.
    pub fn from_request(call: Call, body: Bytes, outcomes: Outcomes) -> Result<Appended, CallError> {
        let request = ProduceRequest::read(call.head.api_version, body)?;
        // Not reserved in the pool: while it waits for replicas, its frame counts against the budget of queued requests.
        call.memory.check_size(request.memory_bytes).map_err(|error| call.record_too_large(error))?;
        // As long as the client likes: what is not acknowledged yet may be, and an error before that time is a wrong one.
        let wait = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let is_unasked = rights::have_to_be_learnt(&call, &request);
        let deadline = Instant::now() + wait;
        let mut appended = Appended {
            call,
            request,
            outcomes,
            settled: 0,
            deadline,
            is_unasked,
            joins: None,
            throttle_time_ms: 0,
            is_diverted: false,
            passed: Vec::new(),
        };
        if !is_unasked {
            appended.begin();
        }
        Ok(appended)
    }

    /// Has the client pay for a request of that length, which took so much of a thread's time.
    pub fn pay(&mut self, length: usize, time: Duration) {
        let used = [
            (Quota::ProducerByteRate, throttle::bytes(length)),
            (Quota::RequestPercentage, percent_seconds(time)),
        ];
        self.throttle_time_ms = throttle::milliseconds(self.call.pay(&used));
    }

    /// Appends what can be appended at once.
    fn begin(&mut self) {
        self.joins = transactions::joins(&self.call, &self.request);
        if self.joins.is_none() {
            self.produce_to_partitions(&Codes::default(), Some(&[]));
        }
    }

    /// The first write of a transaction to a partition: its coordinator is asked before anything is appended. So is the API
    /// server about rights that are not known yet.
    pub async fn join_transaction(&mut self, coordinators: &Coordinators) {
        if std::mem::take(&mut self.is_unasked) {
            rights::learn(&self.call, &self.request).await;
            self.begin();
        }
        match self.joins.take().as_deref() {
            Some(Joins::Asked { asked, guards }) => {
                let refused = join(coordinators, asked).await;
                self.produce_to_partitions(&refused, Some(guards));
            }
            Some(Joins::Diverted) => self.produce_to_partitions(&Codes::default(), None),
            None => {}
        }
    }

    /// `guards`: of each partition, in the request's order, where a coordinator was asked. None: all are diverted.
    fn produce_to_partitions(&mut self, refused: &Codes, guards: Option<&[Guard]>) {
        let (call, acks) = (&self.call, self.request.acks);
        let unasked = transactions::guard(call, &self.request);
        let view = call.node.view();
        let may_write = rights::allow_transaction(call, &self.request);
        let mut topics = self.request.topics();
        while let Some(topic) = topics.topic() {
            let found = may_write.and_then(|()| find(call, &view, &topic));
            while let Some(partition) = topics.partition() {
                let guard =
                    guards.map(|guards| guards.get(self.outcomes.0.len()).copied().unwrap_or(unasked));
                let outcome = match transactions::refusal(call, refused, found, partition.index) {
                    Some(error) => Err(error),
                    None => produce_to_partition(call, &view, found, acks, partition, guard),
                };
                self.is_diverted |= outcome.as_ref().is_err_and(|error| error.is_diverted);
                self.outcomes.0.push(outcome);
            }
        }
        self.settled = if acks == 0 { self.outcomes.0.len() } else { 0 };
    }

    /// Ends once everything is where `acks` wants it, or never will be, or the client's time is over. Dropped before its end,
    /// it has lost nothing.
    pub async fn acknowledged(&mut self, waiter: &Arc<Waiter>) {
        if !self.passed.is_empty() {
            self.come_back().await;
        }
        let acks = if self.request.acks == 1 { Acks::Leader } else { Acks::All };
        while let Some(outcome) = self.outcomes.0.get_mut(self.settled) {
            if let Ok((replica, produced)) = outcome {
                let acknowledged = match replica.acknowledgement(produced, acks) {
                    Some(known) => known,
                    None => timeout_at(self.deadline, replica.acknowledged(produced, acks, waiter))
                        .await
                        .unwrap_or_else(|_| Err(too_late(replica, acks, self.request.timeout_ms))),
                };
                if let Err(error) = acknowledged {
                    *outcome = Err(error);
                }
            }
            self.settled += 1;
        }
    }

    /// Writes the frame of the answer into `frame`, which stays empty for acks=0, and gives the memory back.
    ///
    /// # Errors
    /// Something of a request with acks=0 was refused: that its connection is closed is all that its client can be told.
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
        let mut answer =
            ProduceAnswer::begin(frame, head.api_version, head.correlation_id, self.request.topic_count);
        let mut leaders = Vec::new();
        let mut outcomes = self.outcomes.0.iter();
        let mut topics = self.request.topics();
        while let Some(topic) = topics.topic() {
            answer.topic(&topic.name, topic.id, topic.partition_count)?;
            for outcome in outcomes.by_ref().take(topic.partition_count) {
                match outcome {
                    Ok((replica, produced)) => answer.partition(&taken(replica.index, produced))?,
                    Err(error) => {
                        let told = error.leader.filter(|_| head.api_version >= TELLS_LEADER);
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

    /// A producer that waits for no answer asks for new leaders once its connection is closed, and would lose everything
    /// until its metadata is old otherwise.
    fn check_unanswered(&self) -> Result<(), CallError> {
        let mut errors = self.outcomes.0.iter().filter_map(|outcome| outcome.as_ref().err());
        let Some(error) = errors.next() else { return Ok(()) };
        info!(
            client = ?self.call.head.client_id, partition = error.partition, %error,
            "closing the connection of a producer with acks=0: some of what it sent was refused"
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
    if call.head.api_version >= BY_TOPIC_ID {
        let found = view.image.topic_by_id(topic.id).ok_or(ResponseError::UnknownTopicId)?;
        return may_write(&found.name).map(|()| found);
    }
    let name = std::str::from_utf8(&topic.name).map_err(|_| ResponseError::UnknownTopicOrPartition)?;
    may_write(name)?;
    view.image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)
}

fn produce_to_partition(
    call: &Call,
    view: &View,
    topic: Result<&Arc<Topic>, ResponseError>,
    acks: i16,
    partition: ProducedPartition,
    guard: Option<Guard>,
) -> Outcome {
    let index = partition.index;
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
        Err(code) => return refuse(code, "no such topic here".into()),
    };
    if topic.is_internal() {
        return refuse(ResponseError::InvalidTopicException, "only brokers write to this topic".into());
    }
    let replica = view.replica(topic, index)?;
    let guard = guard.ok_or_else(|| PartitionError::diverted(index))?;
    append(call, replica, partition.records, acks, guard, Freshness::Unchecked)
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
    let produced = replica
        .produce_checked(records, acks == -1, version, guard, &|demands, batch| match call.peer().is_broker()
        {
            // Dead letters of share groups.
            true => Ok(()),
            false => check_records(&call.node, &replica, demands, batch, registry),
        })
        .map_err(|error| transactions::as_understood(call, error))?;
    call.count_produced(&replica, produced.bytes);
    call.node.metrics.batches_in.inc();
    Ok((replica, produced))
}

fn too_late(replica: &Partition, acks: Acks, timeout_ms: i32) -> PartitionError {
    let missed = match acks {
        Acks::All => "on every in-sync replica",
        Acks::Leader => "on disk, as flush.messages asks,",
    };
    let message = format!("not {missed} after {timeout_ms} ms");
    PartitionError::new(replica.index, ResponseError::RequestTimedOut, message)
}

fn taken(index: i32, produced: &Produced) -> PartitionAnswer<'static> {
    PartitionAnswer {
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

fn refused(answer: &mut ProduceAnswer<'_>, error: &PartitionError) -> Result<(), EncodeError> {
    let records: Vec<(i32, String)> =
        error.records.iter().map(|(index, fault)| (*index, fault.to_string())).collect();
    answer.partition(&PartitionAnswer {
        index: error.partition,
        error_code: error.code.code(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: error.log_start_offset,
        refused_records: &records,
        error_message: Some(&error.message),
        leader: error.leader,
    })
}
