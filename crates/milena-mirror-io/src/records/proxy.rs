//! Proxies producers' batches to the source. A batch is acknowledged once the mirror has fetched it back from
//! the source and committed it locally.
//!
//! Each client gets its own connections, because Kafka handles a connection's requests one at a time and in
//! order.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        ProduceRequest, ProduceResponse, TransactionalId,
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::PartitionProduceResponse,
    },
    protocol::StrBytes,
};
use milena_admin::{Connection, Pending};
use milena_crds::mirror::Phase;
use milena_mirror::records::{Fingerprint, is_stored};
use milena_records::{Batch, BatchHeader, Compression};
use milena_replicas::{Partition, PartitionError, ProduceVersion, Produced};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use super::{
    Mirror,
    link::FetchLink,
    monotonic_ms,
    slot::{ReplicaLog, Slot},
    topic_name,
};
use crate::Mirrors;

/// The lowest and highest Produce version that is sent to the source. Version 8 is the first with error
/// messages. Versions after 11 implicitly add partitions to a transaction, which must be left to the
/// coordinator.
const PRODUCE_VERSIONS: (i16, i16) = (8, 11);
/// The first version of Produce that supports zstd.
const WITH_ZSTD: i16 = 7;
/// Maximum mirror lag in seconds at which batches are proxied. With more lag, the mirror would not fetch a
/// batch back from the source in time to acknowledge it, and the client would resend it.
const MAX_LAG_SECONDS: i64 = 10;
/// Interval between checks whether the mirror can still fetch a proxied batch back from the source.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A producer's batch for one partition.
#[derive(Clone)]
pub struct ProxiedBatch {
    /// The batch's position in the request.
    pub place: usize,
    /// This broker's replica of the partition that the batch is for.
    pub replica: Arc<Partition>,
    /// One validated batch.
    pub records: Bytes,
    /// The batch header.
    pub header: BatchHeader,
}

/// The parameters of a Produce request, which apply to all its batches.
pub struct ProduceParams<'a> {
    /// The transactional id, or an empty string.
    pub transactional_id: &'a str,
    /// The client's version of Produce.
    pub version: i16,
    /// The time at which the client's request times out.
    pub deadline: Instant,
}

/// Whether a batch can be proxied now.
#[derive(Clone)]
pub enum Admission {
    /// The batch can be sent to the source now, on this route.
    Go(ProxyRoute),
    /// Hold the batch until the cutover attempt ends or the request times out.
    Hold,
    /// The batch cannot be proxied yet, and the caller should retry shortly. The text gives the reason.
    Wait(Cow<'static, str>),
    /// The batch must be rejected with this error.
    Refuse(PartitionError),
}

/// The route of a batch to its leader at the source.
#[derive(Clone)]
pub struct ProxyRoute {
    mirror: Arc<Mirror>,
    slot: Arc<Slot>,
    link: Arc<FetchLink>,
}

impl ProxyRoute {
    /// Returns whether both routes lead to the same source broker, so that their batches can share a request.
    pub fn has_same_leader(&self, other: &ProxyRoute) -> bool {
        Arc::ptr_eq(&self.link, &other.link)
    }
}

/// The task that awaits a proxied request. It yields each batch's result, with the batch's position in the
/// client's request.
pub type ProxiedProduce = JoinHandle<Vec<(usize, Result<(Arc<Partition>, Produced), PartitionError>)>>;

/// Proxies one client's Produce requests to the source.
#[derive(Default)]
pub struct ProduceProxy {
    connections: Vec<(Arc<FetchLink>, Connection)>,
    /// Counts this client's proxied requests in flight: each request holds a clone of the `Arc` until it
    /// completes.
    in_flight: Arc<()>,
}

impl ProduceProxy {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.in_flight) == 1
    }

    /// Decides whether a batch for a mirrored partition can be proxied now.
    pub fn admit(&self, mirrors: &Mirrors, batch: &ProxiedBatch, terms: &ProduceParams<'_>) -> Admission {
        let ProxiedBatch { replica, header, .. } = batch;
        let refuse =
            |code, message: String| Admission::Refuse(PartitionError::new(replica.index, code, message));
        let Some(name) = replica.state().mirror.clone() else { return Admission::Hold };
        let Some(mirror) = mirrors.get(&name) else {
            return Admission::Wait(
                format!("the partition belongs to KafkaMirror {name}, which is not running on this broker")
                    .into(),
            );
        };
        let plan = mirror.plan();
        if !is_proxying(plan.phase) {
            return Admission::Hold;
        }
        if header.is_transactional() && !plan.transactional_ids.matches(terms.transactional_id) {
            let message = format!(
                "the topic is mirrored, and spec.transactionalIds of KafkaMirror {name} does not match '{}'",
                terms.transactional_id
            );
            return refuse(ResponseError::InvalidTxnState, message);
        }
        if !replica.has_enough_in_sync() {
            let message = "the partition has fewer in-sync replicas than min.insync.replicas";
            return refuse(ResponseError::NotEnoughReplicas, message.to_owned());
        }
        let Some(slot) = mirror.records.slots.read().get(&replica.key()).cloned() else {
            return Admission::Wait("the partition is not being mirrored yet".into());
        };
        let link = match link_for_proxying(&slot) {
            Ok(link) => link,
            Err(otherwise) => return otherwise,
        };
        // The source accepts any sequence number from an unknown producer. If this batch overtook one that failed,
        // the source would reject every retry of that batch. So wait for the results of the earlier batches.
        if replica.begins_later(header) {
            if !self.is_idle() {
                return Admission::Wait(
                    "the producer's earlier batches have not been mirrored from the source yet".into(),
                );
            }
            if let Err(error) = mirror.node.failed_batches.check(replica, &batch.records) {
                return Admission::Refuse(error);
            }
            if ProduceVersion(terms.version).restarts_sequence(header) && replica.sends_back(header) {
                return Admission::Refuse(replica.overtaking_error());
            }
        }
        Admission::Go(ProxyRoute { mirror, slot, link })
    }

    /// Sends batches to their leader at the source in one Produce request. The request is ordered after this
    /// client's earlier requests to that leader. All batches must have the same leader
    /// ([`ProxyRoute::has_same_leader`]).
    ///
    /// # Errors
    /// Nothing was sent. The returned [`Admission`] says how to handle the batches instead.
    pub async fn send(
        &mut self,
        batches: Vec<(ProxiedBatch, ProxyRoute)>,
        terms: &ProduceParams<'_>,
    ) -> Result<ProxiedProduce, Admission> {
        let Some((first, ProxyRoute { mirror, link, .. })) = batches.first() else {
            return Err(Admission::Hold);
        };
        let connection = self.connection(link).await?;
        let newest = terms.version.clamp(PRODUCE_VERSIONS.0, PRODUCE_VERSIONS.1);
        let has_zstd = batches.iter().any(|(batch, _)| batch.header.compression() == Ok(Compression::Zstd));
        if has_zstd && connection.version::<ProduceRequest>(newest).is_ok_and(|version| version < WITH_ZSTD) {
            let (code, message) =
                (ResponseError::UnsupportedCompressionType, "the mirror's source does not support zstd");
            return Err(Admission::Refuse(PartitionError::new(first.replica.index, code, message)));
        }
        // Check this after the last wait, because the broker may have been frozen or replaced since `admit`.
        let still_leads = |replica: &Partition| replica.is_leader() && replica.is_mirrored();
        if !mirror.fence.is_open() || !batches.iter().all(|(batch, _)| still_leads(&batch.replica)) {
            return Err(Admission::Hold);
        }
        let in_flight = InFlightGuard::count(mirror).ok_or(Admission::Hold)?;
        let request = request(&batches, terms);
        let bytes: usize = batches.iter().map(|(batch, _)| batch.records.len()).sum();
        let counter = mirror.node.metrics.mirrors.passed_on_bytes(&mirror.name);
        let batches =
            batches.into_iter().map(|(batch, passage)| InFlightBatch::new(batch, passage.slot)).collect();
        let pending = connection.send(&request, newest).await;
        let pending = pending.map_err(|error| Admission::Wait(error.to_string().into()))?;
        counter.inc_by(u64::try_from(bytes).unwrap_or(0));
        // Await the source's response in a separate task. A cutover waits for that response, so it must be
        // received even if the client disconnects.
        Ok(tokio::spawn(await_mirrored(pending, in_flight, batches, terms.deadline, self.in_flight.clone())))
    }

    async fn connection(&mut self, link: &Arc<FetchLink>) -> Result<Connection, Admission> {
        if self.is_idle() {
            self.connections.retain(|(_, connection)| !connection.is_closed());
        }
        match self.connections.iter().find(|(known, _)| Arc::ptr_eq(known, link)) {
            // Requests on a new connection could overtake those in flight on the old one.
            Some((_, old)) if old.is_closed() => {
                Err(Admission::Wait("the connection to the mirror's source was closed".into()))
            }
            Some((_, connection)) => Ok(connection.clone()),
            None => {
                let connection = link.cluster.dedicated_connection(link.broker).await;
                let connection = connection.map_err(|error| Admission::Wait(error.to_string().into()))?;
                self.connections.push((link.clone(), connection.clone()));
                Ok(connection)
            }
        }
    }
}

fn is_proxying(phase: Phase) -> bool {
    matches!(phase, Phase::Following | Phase::Draining)
}

/// Returns the handle of the task that fetches a partition, if the partition follows the source with little
/// lag.
fn link_for_proxying(slot: &Slot) -> Result<Arc<FetchLink>, Admission> {
    let status = slot.status.lock();
    if let Some(route) = status.verified_route() {
        if !status.lag.is_within(MAX_LAG_SECONDS, route.link.last_response_at(), monotonic_ms()) {
            return Err(Admission::Wait("the partition is too far behind the mirror's source".into()));
        }
        return Ok(route.link.clone());
    }
    Err(match status.loss.as_ref().or(status.fault.as_ref()) {
        None => Admission::Wait("the partition is not being mirrored yet".into()),
        Some(fault) if fault.is_transient() => Admission::Wait(fault.reason_and_message().1.into()),
        Some(fault) => Admission::Refuse(PartitionError::new(
            slot.replica.index,
            ResponseError::NotEnoughReplicas,
            fault.reason_and_message().1,
        )),
    })
}

/// Builds the request. It always uses `acks=all`, so that the source's end offset, which a cutover relies on,
/// covers every acknowledged batch.
fn request(batches: &[(ProxiedBatch, ProxyRoute)], terms: &ProduceParams<'_>) -> ProduceRequest {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (batch, _) in batches {
        let data = PartitionProduceData::default().with_index(batch.replica.index);
        topics.entry(&batch.replica.topic).or_default().push(data.with_records(Some(batch.records.clone())));
    }
    let topics = topics.into_iter().map(|(name, data)| {
        TopicProduceData::default().with_name(topic_name(name)).with_partition_data(data)
    });
    let id = Some(terms.transactional_id).filter(|id| !id.is_empty());
    let left = terms.deadline.saturating_duration_since(Instant::now());
    ProduceRequest::default()
        .with_transactional_id(id.map(|id| TransactionalId(StrBytes::from_string(id.to_owned()))))
        .with_acks(-1)
        .with_timeout_ms(i32::try_from(left.as_millis()).unwrap_or(i32::MAX))
        .with_topic_data(topics.collect())
}

/// Counts a proxied request that a cutover must wait for.
struct InFlightGuard(Arc<Mirror>);

impl InFlightGuard {
    /// Counts a proxied Produce request as in flight, or returns `None` if a cutover has stopped proxying.
    ///
    /// The count is incremented before the mirror's phase is read. If a cutover starts concurrently, it
    /// therefore either sees the count and waits for this request, or this request sees the new phase and is
    /// not proxied.
    fn count(mirror: &Arc<Mirror>) -> Option<InFlightGuard> {
        mirror.records.in_flight.fetch_add(1, Ordering::SeqCst);
        Some(InFlightGuard(mirror.clone())).filter(|_| is_proxying(mirror.plan().phase))
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.records.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A batch that was proxied to the source. Creating this value registers the batch's fingerprint. When the
/// mirror later fetches the batch from the source, the fingerprint shows that it was proxied, and not written
/// directly to the source by a client.
struct InFlightBatch {
    batch: ProxiedBatch,
    slot: Arc<Slot>,
    leader_epoch: i32,
}

impl InFlightBatch {
    fn new(batch: ProxiedBatch, slot: Arc<Slot>) -> InFlightBatch {
        slot.status.lock().proxied.push(Fingerprint::of(&batch.header));
        InFlightBatch { leader_epoch: batch.replica.state().leader_epoch, batch, slot }
    }

    fn error(&self, code: ResponseError, message: impl Into<Cow<'static, str>>) -> PartitionError {
        PartitionError::new(self.batch.replica.index, code, message)
    }

    /// Waits until the batch is committed locally at the offset that the source assigned.
    async fn committed(
        &self,
        response: &PartitionProduceResponse,
        deadline: Instant,
    ) -> Result<Produced, PartitionError> {
        let ProxiedBatch { replica, records, header, .. } = &self.batch;
        let produced = Produced {
            base_offset: response.base_offset,
            last_offset: response.base_offset.saturating_add(header.last_offset_delta.into()),
            log_append_time_ms: response.log_append_time_ms,
            log_start_offset: response.log_start_offset,
            bytes: 0,
            leader_epoch: self.leader_epoch,
            is_retry_safe: false,
        };
        let lost = || {
            self.error(
                ResponseError::RequestTimedOut,
                "the records were sent to the mirror's source but have not been mirrored back",
            )
        };
        loop {
            if let Ok(committed) = timeout(PROGRESS_CHECK_INTERVAL, replica.replicated(&produced)).await {
                break committed?;
            }
            let status = self.slot.status.lock();
            let is_over = status.is_closed || status.loss.is_some();
            if Instant::now() >= deadline
                || (is_over && replica.reader().log_end_offset() <= produced.last_offset)
            {
                return Err(lost());
            }
        }
        // Verify that the local log has this batch at the offsets that the source acknowledged. Other records
        // may be there if the source lost the batch, or after a cutover with `--without-source`.
        let sent = Batch { header: *header, bytes: records };
        let is_here = response.base_offset >= 0
            && is_stored(&sent, response.base_offset, &ReplicaLog(replica)) == Ok(true);
        if is_here { Ok(produced) } else { Err(lost()) }
    }

    /// Converts the source's error into the error for the client.
    fn refusal(
        &self,
        mirror: &Mirror,
        error: &milena_admin::KafkaError,
        response: &PartitionProduceResponse,
    ) -> PartitionError {
        use ResponseError::{
            KafkaStorageError, LeaderNotAvailable, NotLeaderOrFollower, UnknownTopicOrPartition,
        };
        let mut code = ResponseError::try_from_code(error.code).unwrap_or(ResponseError::UnknownServerError);
        if matches!(
            code,
            NotLeaderOrFollower | LeaderNotAvailable | UnknownTopicOrPartition | KafkaStorageError
        ) {
            // The partition's leader at the source has changed or is unavailable. The client still has the
            // right leader in this cluster, so return an error that only makes it retry.
            mirror.records.refresh_leaders();
            code = ResponseError::NotEnoughReplicas;
        }
        let message = format!(
            "the source of KafkaMirror {} rejected the request of the mirror's principal: {error}",
            mirror.name
        );
        PartitionError { log_start_offset: response.log_start_offset, ..self.error(code, message) }
    }
}

impl Drop for InFlightBatch {
    fn drop(&mut self) {
        let (mut status, own) = (self.slot.status.lock(), Fingerprint::of(&self.batch.header));
        if let Some(at) = status.proxied.iter().position(|passed| *passed == own) {
            status.proxied.swap_remove(at);
        }
    }
}

async fn await_mirrored(
    pending: Pending<ProduceRequest>,
    in_flight: InFlightGuard,
    batches: Vec<InFlightBatch>,
    deadline: Instant,
    _connection_guard: Arc<()>,
) -> Vec<(usize, Result<(Arc<Partition>, Produced), PartitionError>)> {
    let reply = pending.answer().await;
    let mirror = in_flight.0.clone();
    drop(in_flight);
    let mut outcomes = Vec::with_capacity(batches.len());
    for expected in &batches {
        let replica = &expected.batch.replica;
        let outcome = match reply.as_ref().map(|reply| partition_response(reply, replica)) {
            Ok(Some(response)) => {
                match milena_admin::KafkaError::new(response.error_code, response.error_message.as_deref()) {
                    None => expected.committed(response, deadline).await,
                    Some(error) => Err(expected.refusal(&mirror, &error, response)),
                }
            }
            Ok(None) => Err(expected.error(
                ResponseError::RequestTimedOut,
                "the mirror's source omitted the partition from its response",
            )),
            Err(error) => Err(expected.error(
                ResponseError::RequestTimedOut,
                format!("the request to the mirror's source failed: {error}"),
            )),
        };
        if outcome.is_err() {
            let (node, header) = (&mirror.node, &expected.batch.header);
            node.failed_batches.record(&node.view(), &replica.topic, replica.topic_id, replica.index, header);
        }
        outcomes.push((expected.batch.place, outcome.map(|produced| (replica.clone(), produced))));
    }
    outcomes
}

fn partition_response<'a>(
    response: &'a ProduceResponse,
    replica: &Partition,
) -> Option<&'a PartitionProduceResponse> {
    let topic = response.responses.iter().find(|topic| topic.name.as_str() == &*replica.topic)?;
    topic.partition_responses.iter().find(|partition| partition.index == replica.index)
}
