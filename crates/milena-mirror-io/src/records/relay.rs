//! A producer's batches on their way to the source. They are acknowledged once they have come back and are committed here.
//!
//! Each client has connections of its own: Kafka works on one request of a connection at a time, and keeps their order.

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
use milena_replicas::{Partition, PartitionError, Produced};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use super::{
    Mirror,
    link::Link,
    slot::{LogOf, Slot},
    steady_ms, topic_name,
};
use crate::Mirrors;

/// Versions of Produce towards the source: the first whose errors have messages, and the last that adds no partition to a
/// transaction, which is left to the coordinator.
const PRODUCE_VERSIONS: (i16, i16) = (8, 11);
/// The first with zstd.
const WITH_ZSTD: i16 = 7;
/// Nothing is passed on for a partition that is further behind: it would not come back in time, and be sent again.
const NEAR_SECONDS: i64 = 10;
/// How often a batch that has not come back is asked whether it still may.
const STILL_COMING: Duration = Duration::from_millis(100);

/// What a producer has sent for one partition.
#[derive(Clone)]
pub struct Outgoing {
    /// Its place in the request.
    pub place: usize,
    /// The partition.
    pub replica: Arc<Partition>,
    /// One batch that was checked.
    pub records: Bytes,
    /// Its header.
    pub header: BatchHeader,
}

/// What a request says for all its batches.
pub struct Terms<'a> {
    /// Empty for none.
    pub transactional_id: &'a str,
    /// The client's version of Produce.
    pub version: i16,
    /// When the client gives up.
    pub deadline: Instant,
}

/// Whether a batch goes to the source now.
#[derive(Clone)]
pub enum Admission {
    /// It does.
    Go(Passage),
    /// It waits for a cut, however long that takes.
    Hold,
    /// It waits for a moment, for this reason.
    Wait(Cow<'static, str>),
    /// It does not.
    Refuse(PartitionError),
}

/// The way of a batch.
#[derive(Clone)]
pub struct Passage {
    mirror: Arc<Mirror>,
    slot: Arc<Slot>,
    link: Arc<Link>,
}

impl Passage {
    /// Whether both go in one request.
    pub fn goes_with(&self, other: &Passage) -> bool {
        Arc::ptr_eq(&self.link, &other.link)
    }
}

/// What becomes of the batches of one request to the source, by their places.
pub type Passed = JoinHandle<Vec<(usize, Result<(Arc<Partition>, Produced), PartitionError>)>>;

/// One client's way to the source.
#[derive(Default)]
pub struct Relay {
    connections: Vec<(Arc<Link>, Connection)>,
    /// Each request that has not come back holds a copy.
    under_way: Arc<()>,
}

impl Relay {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.under_way) == 1
    }

    /// Decides on a batch for a partition that is mirrored.
    pub fn admit(&self, mirrors: &Mirrors, batch: &Outgoing, terms: &Terms<'_>) -> Admission {
        let Outgoing { replica, header, .. } = batch;
        let refuse =
            |code, message: String| Admission::Refuse(PartitionError::new(replica.index, code, message));
        let Some(name) = replica.state().mirror.clone() else { return Admission::Hold };
        let Some(mirror) = mirrors.get(&name) else {
            return Admission::Wait(
                format!("the partition belongs to KafkaMirror {name}, which is not known").into(),
            );
        };
        let plan = mirror.plan();
        if !passes_on(plan.phase) {
            return Admission::Hold;
        }
        if header.is_transactional() && !plan.transactional_ids.matches(terms.transactional_id) {
            let message = format!(
                "the topic is mirrored, and spec.transactionalIds of KafkaMirror {name} does not name '{}'",
                terms.transactional_id
            );
            return refuse(ResponseError::InvalidTxnState, message);
        }
        if !replica.has_enough_in_sync() {
            let message = "fewer replicas are in sync than min.insync.replicas asks for";
            return refuse(ResponseError::NotEnoughReplicas, message.to_owned());
        }
        let Some(slot) = mirror.records.slots.read().get(&replica.key()).cloned() else {
            return Admission::Wait("the partition does not follow its source yet".into());
        };
        let link = match way_of(&slot) {
            Ok(link) => link,
            Err(otherwise) => return otherwise,
        };
        // The source would take it for the first of a producer that it has forgotten, and refuse the one before ever after.
        if replica.begins_later(header) {
            if !self.is_idle() {
                return Admission::Wait(
                    "the producer's first records have not come back from the source".into(),
                );
            }
            if replica.sends_back(header) {
                let message = "the producer is not known, and its first records have not come yet";
                return refuse(ResponseError::NotEnoughReplicas, message.to_owned());
            }
        }
        Admission::Go(Passage { mirror, slot, link })
    }

    /// Sends batches that [`Passage::goes_with`] each other, behind all that this client has sent there before.
    ///
    /// # Errors
    /// Nothing was sent; what is to be done instead.
    pub async fn send(
        &mut self,
        batches: Vec<(Outgoing, Passage)>,
        terms: &Terms<'_>,
    ) -> Result<Passed, Admission> {
        let Some((first, Passage { mirror, link, .. })) = batches.first() else {
            return Err(Admission::Hold);
        };
        let connection = self.connection(link).await?;
        let newest = terms.version.clamp(PRODUCE_VERSIONS.0, PRODUCE_VERSIONS.1);
        let has_zstd = batches.iter().any(|(batch, _)| batch.header.compression() == Ok(Compression::Zstd));
        if has_zstd && connection.version::<ProduceRequest>(newest).is_ok_and(|version| version < WITH_ZSTD) {
            let (code, message) =
                (ResponseError::UnsupportedCompressionType, "the mirror's source does not know zstd");
            return Err(Admission::Refuse(PartitionError::new(first.replica.index, code, message)));
        }
        let unanswered = Unanswered::count(mirror).ok_or(Admission::Hold)?;
        let request = request(&batches, terms);
        let bytes: usize = batches.iter().map(|(batch, _)| batch.records.len()).sum();
        let counter = mirror.node.metrics.mirrors.passed_on_bytes(&mirror.name);
        let batches =
            batches.into_iter().map(|(batch, passage)| Expected::new(batch, passage.slot)).collect();
        let pending = connection.send(&request, newest).await;
        let pending = pending.map_err(|error| Admission::Wait(error.to_string().into()))?;
        counter.inc_by(u64::try_from(bytes).unwrap_or(0));
        // A task of its own: the cut waits for the source's answer, whatever the client does meanwhile.
        Ok(tokio::spawn(come_back(pending, unanswered, batches, terms.deadline, self.under_way.clone())))
    }

    async fn connection(&mut self, link: &Arc<Link>) -> Result<Connection, Admission> {
        if self.is_idle() {
            self.connections.retain(|(_, connection)| !connection.is_closed());
        }
        match self.connections.iter().find(|(known, _)| Arc::ptr_eq(known, link)) {
            // A new one would overtake it.
            Some((_, old)) if old.is_closed() => {
                Err(Admission::Wait("the connection to the source has ended".into()))
            }
            Some((_, connection)) => Ok(connection.clone()),
            None => {
                let connection = link.cluster.apart(link.broker).await;
                let connection = connection.map_err(|error| Admission::Wait(error.to_string().into()))?;
                self.connections.push((link.clone(), connection.clone()));
                Ok(connection)
            }
        }
    }
}

fn passes_on(phase: Phase) -> bool {
    matches!(phase, Phase::Following | Phase::Draining)
}

/// The link of a partition that follows its source closely.
fn way_of(slot: &Slot) -> Result<Arc<Link>, Admission> {
    let status = slot.status.lock();
    if let Some(route) = status.sure_route() {
        if !status.lag.is_within(NEAR_SECONDS, route.link.heard_at(), steady_ms()) {
            return Err(Admission::Wait("the partition is too far behind the mirror's source".into()));
        }
        return Ok(route.link.clone());
    }
    Err(match status.loss.as_ref().or(status.fault.as_ref()) {
        None => Admission::Wait("the partition does not follow its source yet".into()),
        Some(fault) if fault.may_pass() => Admission::Wait(fault.words().1.into()),
        Some(fault) => Admission::Refuse(PartitionError::new(
            slot.replica.index,
            ResponseError::NotEnoughReplicas,
            fault.words().1,
        )),
    })
}

/// Always with acks=all: the source's end, which the cut goes by, is then behind all that it has answered.
fn request(batches: &[(Outgoing, Passage)], terms: &Terms<'_>) -> ProduceRequest {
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

/// A request that the cut waits for.
struct Unanswered(Arc<Mirror>);

impl Unanswered {
    /// None once nothing is passed on. Counted first: either the cut sees this, or this sees its phase.
    fn count(mirror: &Arc<Mirror>) -> Option<Unanswered> {
        mirror.records.unanswered.fetch_add(1, Ordering::SeqCst);
        Some(Unanswered(mirror.clone())).filter(|_| passes_on(mirror.plan().phase))
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        self.0.records.unanswered.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A batch that the fetcher is to know when it comes back.
struct Expected {
    batch: Outgoing,
    slot: Arc<Slot>,
    leader_epoch: i32,
}

impl Expected {
    fn new(batch: Outgoing, slot: Arc<Slot>) -> Expected {
        slot.status.lock().passed_on.push(Fingerprint::of(&batch.header));
        Expected { leader_epoch: batch.replica.state().leader_epoch, batch, slot }
    }

    fn error(&self, code: ResponseError, message: impl Into<Cow<'static, str>>) -> PartitionError {
        PartitionError::new(self.batch.replica.index, code, message)
    }

    /// Waits until the batch is committed here, where the source has put it.
    async fn committed(
        &self,
        told: &PartitionProduceResponse,
        deadline: Instant,
    ) -> Result<Produced, PartitionError> {
        let Outgoing { replica, records, header, .. } = &self.batch;
        let produced = Produced {
            base_offset: told.base_offset,
            last_offset: told.base_offset.saturating_add(header.last_offset_delta.into()),
            log_append_time_ms: told.log_append_time_ms,
            log_start_offset: told.log_start_offset,
            bytes: 0,
            leader_epoch: self.leader_epoch,
        };
        let lost = || {
            self.error(
                ResponseError::RequestTimedOut,
                "the records have not come back from the mirror's source",
            )
        };
        loop {
            if let Ok(committed) = timeout(STILL_COMING, replica.replicated(&produced)).await {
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
        // These offsets may hold other records: the source has lost ours, or the cut came without it.
        let sent = Batch { header: *header, bytes: records };
        let is_here =
            told.base_offset >= 0 && is_stored(&sent, told.base_offset, &LogOf(replica)) == Ok(true);
        if is_here { Ok(produced) } else { Err(lost()) }
    }

    /// The source's error as the client is to hear it.
    fn refusal(
        &self,
        mirror: &Mirror,
        error: &milena_admin::Kafka,
        told: &PartitionProduceResponse,
    ) -> PartitionError {
        use ResponseError::{
            KafkaStorageError, LeaderNotAvailable, NotLeaderOrFollower, UnknownTopicOrPartition,
        };
        let mut code = ResponseError::try_from_code(error.code).unwrap_or(ResponseError::UnknownServerError);
        if matches!(
            code,
            NotLeaderOrFollower | LeaderNotAvailable | UnknownTopicOrPartition | KafkaStorageError
        ) {
            // The client has the right leader, and only needs to come again.
            mirror.records.doubt_leaders();
            code = ResponseError::NotEnoughReplicas;
        }
        let message = format!("the source of KafkaMirror {} answers its login: {error}", mirror.name);
        PartitionError { log_start_offset: told.log_start_offset, ..self.error(code, message) }
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        let (mut status, own) = (self.slot.status.lock(), Fingerprint::of(&self.batch.header));
        if let Some(at) = status.passed_on.iter().position(|passed| *passed == own) {
            status.passed_on.swap_remove(at);
        }
    }
}

async fn come_back(
    pending: Pending<ProduceRequest>,
    unanswered: Unanswered,
    batches: Vec<Expected>,
    deadline: Instant,
    _under_way: Arc<()>,
) -> Vec<(usize, Result<(Arc<Partition>, Produced), PartitionError>)> {
    let answer = pending.answer().await;
    let mirror = unanswered.0.clone();
    drop(unanswered);
    let mut outcomes = Vec::with_capacity(batches.len());
    for expected in &batches {
        let replica = &expected.batch.replica;
        let outcome = match answer.as_ref().map(|answer| answer_for(answer, replica)) {
            Ok(Some(told)) => {
                match milena_admin::Kafka::new(told.error_code, told.error_message.as_deref()) {
                    None => expected.committed(told, deadline).await,
                    Some(error) => Err(expected.refusal(&mirror, &error, told)),
                }
            }
            Ok(None) => {
                Err(expected.error(ResponseError::RequestTimedOut, "the mirror's source says nothing of it"))
            }
            Err(error) => {
                Err(expected.error(ResponseError::RequestTimedOut, format!("the mirror's source {error}")))
            }
        };
        outcomes.push((expected.batch.place, outcome.map(|produced| (replica.clone(), produced))));
    }
    outcomes
}

fn answer_for<'a>(answer: &'a ProduceResponse, replica: &Partition) -> Option<&'a PartitionProduceResponse> {
    let topic = answer.responses.iter().find(|topic| topic.name.as_str() == &*replica.topic)?;
    topic.partition_responses.iter().find(|partition| partition.index == replica.index)
}
