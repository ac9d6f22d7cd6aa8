//! Admits the batches that this broker forwards to leaders, within a memory budget and in the order of each
//! client connection.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        ProduceRequest, TransactionalId,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
};
use milena_crds::partition::PartitionKey;
use milena_protocol::tags::LEADER_EPOCH_TAG;
use milena_records::BatchHeader;
use milena_replicas::{Partition, clock::steady_ms};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedRwLockReadGuard, RwLock, mpsc, oneshot},
    time::Instant,
};

use super::{
    TransportState,
    backlog::BacklogDetector,
    budget::{Budget, Reserved},
};

/// Size at which an object is written without waiting for more requests, in bytes.
const MAX_OBJECT_BYTES: usize = 8 << 20;
/// Minimum number of objects that fit in the budget, so that uploads can overlap.
const MIN_OBJECTS_IN_FLIGHT: usize = 4;
/// Estimated memory of a batch besides its records, in bytes.
const BATCH_OVERHEAD_BYTES: usize = 1024;

/// Source of the IDs of sessions and requests.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// How a batch is forwarded to its leader, which may be this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The leader's broker ID.
    pub leader: i32,
    /// Whether the batch is written to the bucket first.
    pub through_bucket: bool,
}

/// The header of a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHead {
    /// Identifies the request in the results.
    pub id: u64,
    /// Identifies the client's connection. The requests of a session are appended in order.
    pub session: u64,
    /// The API version of the client's request, which determines how its transaction is verified.
    pub version: i16,
}

/// A leader's result for one batch, as in a Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchResult {
    /// Kafka's error code, or 0.
    pub error_code: i16,
    /// The log start offset, or -1.
    pub log_start_offset: i64,
    /// Offset of the first record, or -1 with an error.
    pub base_offset: i64,
    /// Time of the append if the topic uses `LogAppendTime`, otherwise -1.
    pub log_append_time_ms: i64,
    /// The description of the error.
    pub error_message: Option<String>,
    /// The records that caused the error, by their index in the batch.
    pub record_errors: Vec<(i32, String)>,
}

/// Completes with one result per batch. Fails if the leader did not respond, in which case it may or may not
/// have appended the batches.
pub type PendingResults = oneshot::Receiver<Vec<BatchResult>>;

/// The state of a client connection whose batches are forwarded.
#[derive(Debug)]
pub struct ProducerSession {
    id: u64,
    /// The route of each partition that may have batches in flight.
    routes: Mutex<HashMap<PartitionKey, Route>>,
    /// Each request in flight holds a read lock.
    in_flight: Arc<RwLock<()>>,
    progress: Arc<Mutex<Progress>>,
}

/// The state that a session shares with its requests in flight.
#[derive(Debug, Default)]
struct Progress {
    backlog: BacklogDetector,
    /// Whether the client has sent a request while another was in flight.
    is_pipelined: bool,
    has_gap: bool,
}

impl Default for ProducerSession {
    fn default() -> ProducerSession {
        ProducerSession {
            id: NEXT_ID.fetch_add(1, Relaxed),
            routes: Mutex::default(),
            in_flight: Arc::default(),
            progress: Arc::default(),
        }
    }
}

impl ProducerSession {
    /// Returns whether a batch has lost its leader, and the log does not know its producer's sequence number. The
    /// client's next batches may be on their way already, and would overtake its retry.
    pub fn has_gap(&self) -> bool {
        self.progress.lock().has_gap
    }

    /// Returns true while this producer bypasses the bucket because of a backlog.
    pub fn is_bypassing(&self) -> bool {
        self.progress.lock().backlog.is_bypassing(steady_ms())
    }

    /// See [`BacklogDetector::on_request`].
    pub fn detect_backlog(&self, timestamp: i64, limit: Duration) -> bool {
        let limit_ms = i64::try_from(limit.as_millis()).unwrap_or(i64::MAX);
        self.progress.lock().backlog.on_request(steady_ms(), timestamp, limit_ms)
    }

    /// Returns whether batches of a partition may be in flight.
    pub fn has_route(&self, partition: PartitionKey) -> bool {
        self.routes.lock().contains_key(&partition)
    }

    /// Records the routes of the next request, where `None` is a local append. If a partition's route changes,
    /// first waits for all earlier requests, because the new route could overtake the old one.
    pub async fn set_routes(&self, routes: &[(PartitionKey, Option<Route>)]) {
        self.progress.lock().is_pipelined |= self.in_flight.try_write().is_err();
        let has_changed = |(key, new): &(_, Option<Route>)| {
            self.routes.lock().get(key).is_some_and(|old| Some(*old) != *new)
        };
        if routes.iter().any(has_changed) {
            drop(self.in_flight.write().await);
            self.routes.lock().clear();
        }
        self.routes.lock().extend(routes.iter().filter_map(|(key, route)| Some((*key, (*route)?))));
    }
}

/// The batches of a client's request that share a route.
pub struct ForwardedRequest {
    version: i16,
    body: ProduceRequest,
    batches: Vec<(Arc<Partition>, usize)>,
    bytes: usize,
    arrived_at: Instant,
    /// Whether the client retries failed batches that the leader cannot put in order by their sequence numbers.
    retries_unsequenced: bool,
}

impl ForwardedRequest {
    /// Creates an empty request with the parameters of the client's request, whose API version is `version`.
    pub fn new(version: i16, original: &milena_protocol::ProduceRequest) -> ForwardedRequest {
        let id = StrBytes::from_utf8(original.transactional_id.clone()).ok().filter(|id| !id.is_empty());
        let body = ProduceRequest::default()
            .with_transactional_id(id.map(TransactionalId))
            .with_acks(original.acks)
            .with_timeout_ms(original.timeout_ms);
        ForwardedRequest {
            version,
            body,
            batches: Vec::new(),
            bytes: original.transactional_id.len(),
            arrived_at: Instant::now(),
            retries_unsequenced: false,
        }
    }

    /// Sets the time at which the client's request arrived.
    pub fn with_arrival(self, arrived_at: Instant) -> ForwardedRequest {
        ForwardedRequest { arrived_at, ..self }
    }

    /// Adds an authorized and validated batch.
    pub fn push(&mut self, replica: Arc<Partition>, records: Bytes) {
        let len = records.len();
        self.retries_unsequenced |= self.body.acks != 0
            && BatchHeader::parse(&records).is_ok_and(|header| !replica.knows_sequence(header.producer_id));
        let epoch = replica.leader().map_or_else(|| replica.state().leader_epoch, |known| known.epoch);
        self.push_without_replica(replica.key(), epoch, records);
        self.batches.push((replica, len));
    }

    /// Adds an authorized batch for the leader of `leader_epoch`. This broker needs no replica of its partition.
    pub fn push_without_replica(&mut self, key: PartitionKey, leader_epoch: i32, records: Bytes) {
        self.bytes += records.len() + BATCH_OVERHEAD_BYTES;
        let partition = PartitionProduceData::default()
            .with_index(key.partition)
            .with_records(Some(records))
            .with_unknown_tagged_field(LEADER_EPOCH_TAG, Bytes::copy_from_slice(&leader_epoch.to_be_bytes()));
        let topic = TopicProduceData::default().with_topic_id(key.topic_id);
        self.body.topic_data.push(topic.with_partition_data(vec![partition]));
    }

    /// Returns whether the request fills an object, so that further batches need another request.
    pub fn is_full(&self, transport: &TransportState) -> bool {
        self.bytes >= transport.queue.object_bytes()
    }
}

/// An admitted request.
pub struct Queued {
    /// Where the request goes.
    pub route: Route,
    /// The fields that identify the request to the leader.
    pub head: RequestHead,
    /// The request itself.
    pub body: ProduceRequest,
    /// An upper bound of the encoded size.
    pub bytes: usize,
    /// The state that waits for the response.
    pub in_flight: InFlight,
}

/// What the ingress keeps of a request until the leader responds. Dropping it fails the request.
pub struct InFlight {
    /// The replica and the size of each batch that was added with its replica.
    pub batches: Vec<(Arc<Partition>, usize)>,
    /// The arrival time of the client's request, if it goes through the bucket.
    pub through_bucket_since: Option<Instant>,
    _memory: Option<Reserved>,
    // Declared before `results`, so that the session is updated before the client can react to a failure.
    session: SessionGuard,
    results: oneshot::Sender<Vec<BatchResult>>,
}

impl InFlight {
    /// See [`ProducerSession::has_gap`].
    pub fn follows_gap(&self) -> bool {
        self.session.progress.lock().has_gap
    }

    /// Passes the leader's results to the client's connection.
    pub fn complete(mut self, results: Vec<BatchResult>) {
        self.session.leaves_gap &=
            results.iter().any(|result| result.error_code == ResponseError::NotLeaderOrFollower.code());
        drop(self.session);
        // The client may have disconnected.
        let _ = self.results.send(results);
    }
}

/// Tells a session when its request is no longer in flight.
struct SessionGuard {
    progress: Arc<Mutex<Progress>>,
    leaves_gap: bool,
    _in_flight: OwnedRwLockReadGuard<()>,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let mut progress = self.progress.lock();
        progress.has_gap |= self.leaves_gap && progress.is_pipelined;
        progress.backlog.on_completion(steady_ms());
    }
}

/// The admitted requests. The budget bounds this channel and all later queues.
pub struct Queue {
    /// The memory for requests in flight.
    pub budget: Budget,
    sender: mpsc::UnboundedSender<Queued>,
    /// The receiving end, until the batcher takes it.
    pub receiver: Mutex<Option<mpsc::UnboundedReceiver<Queued>>>,
}

impl Queue {
    /// Creates an empty queue.
    pub(crate) fn new(limit_bytes: usize) -> Queue {
        let (sender, receiver) = mpsc::unbounded_channel();
        Queue { budget: Budget::new(limit_bytes), sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Returns the size limit of a transport object in bytes.
    pub fn object_bytes(&self) -> usize {
        (self.budget.limit / MIN_OBJECTS_IN_FLIGHT).min(MAX_OBJECT_BYTES)
    }
}

impl TransportState {
    /// Queues a request for its leader. Waits while the requests in flight fill the memory budget.
    pub async fn forward(
        &self,
        session: &ProducerSession,
        route: Route,
        request: ForwardedRequest,
    ) -> PendingResults {
        let memory = self.queue.budget.reserve(request.bytes).await;
        self.enqueue(session, route, request, Some(memory)).await
    }

    /// Queues a request that an ingress sent to this broker for the partition's next leader. The request is still
    /// in that ingress's memory budget. Reserving again could deadlock, because the ingress may be this broker.
    pub async fn relay(
        &self,
        session: &ProducerSession,
        route: Route,
        request: ForwardedRequest,
    ) -> PendingResults {
        self.enqueue(session, route, request, None).await
    }

    async fn enqueue(
        &self,
        session: &ProducerSession,
        route: Route,
        request: ForwardedRequest,
        memory: Option<Reserved>,
    ) -> PendingResults {
        let ForwardedRequest { version, body, batches, bytes, arrived_at, retries_unsequenced } = request;
        let (results, pending) = oneshot::channel();
        let in_flight = InFlight {
            results,
            batches,
            through_bucket_since: route.through_bucket.then_some(arrived_at),
            _memory: memory,
            session: SessionGuard {
                progress: session.progress.clone(),
                leaves_gap: retries_unsequenced,
                _in_flight: session.in_flight.clone().read_owned().await,
            },
        };
        let head = RequestHead { id: NEXT_ID.fetch_add(1, Relaxed), session: session.id, version };
        // After shutdown, the request is dropped and therefore fails.
        let _ = self.queue.sender.send(Queued { route, head, body, bytes, in_flight });
        pending
    }

    /// Waits until no forwarded request is in flight. Nobody else waits for requests with `acks=0`.
    pub async fn drain(&self) {
        self.queue.budget.reserve(usize::MAX).await;
    }
}
