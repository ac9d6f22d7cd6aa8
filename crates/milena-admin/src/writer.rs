//! Produces records to a topic, in batches that go to all leaders concurrently.

mod batch;
mod partitioner;
mod request_size;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use futures::future::{join_all, try_join};
use kafka_protocol::{
    ResponseError,
    messages::{
        InitProducerIdRequest, ProduceRequest, ProduceResponse,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
};
use milena_records::{BatchBuilder, Codec, HEADER_LEN, increment_sequence};
use serde::Serialize;
use tokio::time::sleep_until;

use crate::{Cluster, Error, Header, KafkaError, Resource, Result, Topic, cluster::Backoff};
use batch::{Batch, max_record_bytes};
pub use partitioner::Partitioner;
use request_size::{Distribution, MAX_REQUEST_BYTES, max_request_bytes};

/// The last Produce version that identifies topics by name instead of id.
const PRODUCE_VERSION: i16 = 12;
/// Size at which a batch or a request is full, in bytes. It is below the default `max.message.bytes` of about 1 MiB.
const FULL_BATCH_BYTES: usize = 1_000_000;
/// Number of bytes that a round may always send. The link must carry them within the response timeout.
const MIN_ROUND_BYTES: usize = 64 << 10;
/// Minimum size of a partition's share of a round, in bytes, so that batch headers do not fill a slow link.
const MIN_SHARE_BYTES: usize = 4 << 10;
/// Number of rounds that fit in the response timeout at the measured rate, as a margin for a link that slows down.
const ROUNDS_PER_TIMEOUT: u32 = 3;
/// Number of buffered bytes that triggers a send.
const FULL_BUFFER_BYTES: usize = 8 << 20;
/// Number of buffered bytes after which records without a key go to the next partition.
const TURN_BYTES: usize = 128 << 10;
/// Maximum number of unacknowledged batches per partition. Brokers recognize duplicates of the last 5 batches.
const MAX_BATCHES_IN_FLIGHT: usize = 5;
/// Broker-side timeout for replication, in milliseconds. It is shorter than the default response timeout.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;
/// Longest throttle time that a writer waits for, in milliseconds, so that a raised quota takes effect.
const MAX_THROTTLE_MS: i32 = 300_000;

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// The partition, or `None` to let the writer's [`Partitioner`] choose it.
    pub partition: Option<i32>,
    /// The timestamp in milliseconds since the Unix epoch, or `None` for the current time.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<Header>,
}

impl NewRecord {
    /// Returns whether an uncompressed batch with only this record has at most `max_bytes`.
    #[must_use]
    pub fn fits_in_batch(&self, max_bytes: usize) -> bool {
        HEADER_LEN + max_record_bytes(self) <= max_bytes
            || batch::encode(BatchBuilder::new(0), [self]).is_ok_and(|batch| batch.len() <= max_bytes)
    }
}

/// Options for a [`Writer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether to use `acks=1` instead of `acks=all`.
    pub leader_only: bool,
    /// The compression codec.
    pub codec: Codec,
    /// The rule for records that name no partition.
    pub partitioner: Partitioner,
    /// Whether to send little until the first response and keep requests small, because the link to the brokers may be slow.
    pub slow_start: bool,
}

/// A range of records that was written to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Written {
    /// The partition number.
    pub partition: i32,
    /// The offset of the first record.
    pub offset: i64,
    /// The number of records.
    pub records: i32,
}

/// The position and time with which a record was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The partition number.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The broker's timestamp in milliseconds since the Unix epoch, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<i64>,
}

/// A producer for one topic. It sends records on [`Writer::flush`], or earlier if its buffer fills. Do not reuse
/// it after a call has failed or was canceled, because its sequence numbers may then be wrong.
pub struct Writer {
    cluster: Cluster,
    topic: String,
    options: Options,
    /// The leader of each partition.
    leaders: BTreeMap<i32, Option<i32>>,
    /// The idempotent producer's id and epoch. With them, brokers discard duplicates, so a batch can be
    /// resent after a lost response.
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<i32, Sequence>,
    /// The topic's limit for a batch, as far as it is known.
    max_batch_bytes: usize,
    /// Number of uncompressed bytes that a round may send to all leaders together, because they share the link.
    round_bytes: usize,
    throttled_until: Option<Instant>,
    buffer: Vec<NewRecord>,
    bytes: usize,
    /// How the buffered records spread over the partitions.
    distribution: Distribution,
    /// The round-robin counter that selects the partition for records without a key. It advances with each
    /// send, and after every [`TURN_BYTES`] in the buffer.
    turn: usize,
    written: Vec<Written>,
}

/// The idempotent producer's state in one partition.
#[derive(Clone, Copy, Default)]
struct Sequence {
    epoch_bumps: i16,
    next: i32,
}

/// The unacknowledged batches of each partition, in order.
type Queues<'a> = BTreeMap<i32, VecDeque<Batch<'a>>>;
/// A batch with the delivery of its first record.
type Outcome<'a> = (Batch<'a>, Result<Delivery>);
/// The requests of one round, by leader.
type Round<'a> = BTreeMap<Option<i32>, Vec<PendingRequest<'a>>>;

/// The batches of a Produce request that is not sent yet.
#[derive(Default)]
struct PendingRequest<'a> {
    batches: Vec<Batch<'a>>,
    data: Vec<PartitionProduceData>,
    bytes: usize,
}

/// What happens to the remaining records after a batch has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnError {
    Stop,
    Continue,
}

impl Writer {
    /// Creates a writer, and requests a producer id unless `leader_only` is set.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the user may not access it.
    pub async fn new(cluster: &Cluster, topic: &str, options: Options) -> Result<Writer> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(PRODUCE_TIMEOUT_MS);
        let producer = async {
            if options.leader_only {
                return Ok(None);
            }
            let response = cluster.retry(async || {
                let response = cluster.ask_any(&request, i16::MAX).await?;
                Error::check(response.error_code, None, || Resource::Topic(topic.to_string()))
                    .map(|()| response)
            });
            // If the user may not get a producer id, continue without one. Records are still written, but are
            // not resent after a lost response.
            Ok(response.await.ok().map(|response| (response.producer_id.0, response.producer_epoch)))
        };
        let (found, producer) = try_join(cluster.topic(topic), producer).await?;
        Ok(Writer {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            options,
            leaders: leaders(&found),
            producer,
            sequences: BTreeMap::new(),
            max_batch_bytes: usize::MAX,
            round_bytes: if options.slow_start { MIN_ROUND_BYTES } else { usize::MAX },
            throttled_until: None,
            buffer: Vec::new(),
            bytes: 0,
            distribution: Distribution::default(),
            turn: 0,
            written: Vec::new(),
        })
    }

    /// Replaces the client with another client of the same cluster, for example to renew the credentials.
    pub fn set_cluster(&mut self, cluster: &Cluster) {
        self.cluster = cluster.clone();
    }

    /// Sets the topic's size limit for a batch. Without it, the writer splits the batches that brokers reject.
    pub fn set_max_batch_bytes(&mut self, bytes: usize) {
        self.max_batch_bytes = bytes;
    }

    /// Returns the end of the latest throttle time that a broker has imposed (KIP-219).
    #[must_use]
    pub fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until
    }

    /// Returns true if the next [`Writer::add`] would send the buffer.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes >= FULL_BUFFER_BYTES
    }

    /// Buffers a record, and first sends the buffer if it is full.
    ///
    /// # Errors
    /// Fails if the partition does not exist, or earlier records are rejected.
    pub async fn add(&mut self, record: &NewRecord) -> Result<()> {
        let partition = self.partition(record)?;
        if self.is_full() {
            self.send_buffer().await?;
        }
        let timestamp = Some(record.timestamp.unwrap_or_else(now));
        self.buffer.push(NewRecord { partition: Some(partition), timestamp, ..record.clone() });
        let length = max_record_bytes(record);
        let has_fixed_partition = record.partition.is_some() || record.key.is_some();
        self.distribution.add(has_fixed_partition.then_some(partition), length);
        let bytes = self.bytes + length;
        self.turn = self.turn.wrapping_add(usize::from(bytes / TURN_BYTES > self.bytes / TURN_BYTES));
        self.bytes = bytes;
        Ok(())
    }

    /// Sends the buffered records. Returns the offsets of all records written since the last flush.
    ///
    /// # Errors
    /// Fails if records are rejected or their outcome is unknown. Other partitions may have accepted their
    /// records.
    pub async fn flush(&mut self) -> Result<Vec<Written>> {
        self.send_buffer().await?;
        Ok(std::mem::take(&mut self.written))
    }

    /// Sends `records` without buffering them, and returns their deliveries in the same order.
    ///
    /// # Errors
    /// Stops at the first failure, like [`Writer::flush`].
    pub async fn send_all(&mut self, records: &[NewRecord]) -> Result<Vec<Delivery>> {
        batch::results_by_record(self.send(records, MAX_REQUEST_BYTES, OnError::Stop).await?).collect()
    }

    /// Like [`Writer::send_all`], but returns a result for each record. An invalid record does not fail others.
    ///
    /// # Errors
    /// Sends nothing if a record names a partition that does not exist.
    pub async fn send_each(&mut self, records: &[NewRecord]) -> Result<Vec<Result<Delivery>>> {
        Ok(batch::results_by_record(self.send(records, MAX_REQUEST_BYTES, OnError::Continue).await?)
            .collect())
    }

    async fn send_buffer(&mut self) -> Result<()> {
        let records = std::mem::take(&mut self.buffer);
        let window = std::mem::take(&mut self.distribution).window();
        self.bytes = 0;
        for (batch, result) in self.send(&records, window, OnError::Stop).await? {
            self.written.push(Written {
                partition: batch.partition,
                offset: result?.offset,
                records: batch.count(),
            });
        }
        Ok(())
    }

    /// Sends records in rounds, and keeps them in order within each partition.
    async fn send<'a>(
        &mut self,
        records: &'a [NewRecord],
        window: usize,
        on_error: OnError,
    ) -> Result<Vec<Outcome<'a>>> {
        let (mut queues, mut outcomes) = (self.queue_batches(records)?, Vec::new());
        self.turn = self.turn.wrapping_add(1);
        let cluster = self.cluster.clone();
        // The time for retries starts at the first failure, because a round can take longer than that time.
        let mut backoff = None;
        // The partitions whose last batch was just acknowledged. Only their leaders are known to reject a batch
        // that follows a failed one, because Kafka accepts any sequence number from a producer that it does not know.
        let mut pipelined = BTreeSet::new();
        let may_pipeline = self.producer.is_some() && on_error == OnError::Stop;
        while !queues.is_empty() {
            // The first failed batch of each partition, and the outcomes of the batches that followed it.
            let (mut failures, mut followers) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
            for (batch, result) in self.send_round(&mut queues, &pipelined, window).await {
                match (followers.get_mut(&batch.partition), result) {
                    (Some(followers), result) => followers.push((batch, result)),
                    (None, Ok(delivery)) => {
                        let sequence = self.sequences.entry(batch.partition).or_default();
                        sequence.next = increment_sequence(sequence.next, batch.count());
                        pipelined.extend(may_pipeline.then_some(batch.partition));
                        outcomes.push((batch, Ok(delivery)));
                    }
                    (None, Err(error)) => {
                        pipelined.remove(&batch.partition);
                        followers.insert(batch.partition, Vec::new());
                        failures.push((batch, error));
                    }
                }
            }
            let retriable =
                failures.iter().map(|(_, error)| error).find(|error| self.can_resend(error)).cloned();
            let mut may_retry = false;
            match retriable {
                Some(error) => {
                    let backoff = backoff.get_or_insert_with(|| cluster.backoff());
                    may_retry = self.prepare_retry(backoff, error).await;
                }
                None => backoff = None,
            }
            for (batch, error) in failures {
                let queue = queues.entry(batch.partition).or_default();
                let mut is_overtaken = false;
                for (follower, result) in followers.remove(&batch.partition).into_iter().flatten().rev() {
                    is_overtaken |= result.is_ok();
                    queue.push_front(Batch { is_retry: true, ..follower });
                }
                if may_retry && self.can_resend(&error) {
                    queue.push_front(Batch { is_retry: true, ..batch });
                    continue;
                }
                // Splitting the batch would write its records after those that the leader has accepted since.
                if is_overtaken {
                    return Err(error);
                }
                let failed = self.split_or_fail(batch, &error, queue, on_error);
                if on_error == OnError::Stop && !failed.is_empty() {
                    return Err(error);
                }
                outcomes.extend(failed.into_iter().map(|batch| (batch, Err(error.clone()))));
            }
            queues.retain(|_, queue| !queue.is_empty());
        }
        Ok(outcomes)
    }

    fn queue_batches<'a>(&self, records: &'a [NewRecord]) -> Result<Queues<'a>> {
        let (mut queues, limit) = (Queues::new(), self.max_batch_bytes.min(FULL_BATCH_BYTES));
        for (index, record) in records.iter().enumerate() {
            let partition = self.partition(record)?;
            let queue = queues.entry(partition).or_default();
            if !queue.back_mut().is_some_and(|batch| batch.try_push(index, record, limit)) {
                queue.push_back(Batch::new(partition, vec![(index, record)]));
            }
        }
        Ok(queues)
    }

    /// Handles a batch that cannot be resent as it is. Returns the batches that have failed permanently.
    fn split_or_fail<'a>(
        &mut self,
        batch: Batch<'a>,
        error: &Error,
        queue: &mut VecDeque<Batch<'a>>,
        on_error: OnError,
    ) -> Vec<Batch<'a>> {
        let is = |code| error.kafka().is_some_and(|error| error.is(code));
        let is_too_large = is(ResponseError::MessageTooLarge) || is(ResponseError::RecordListTooLarge);
        let is_rejected =
            is_too_large || is(ResponseError::InvalidRecord) || is(ResponseError::InvalidTimestamp);
        // The leader may have stored this batch. It would then acknowledge other records with the same sequence
        // numbers as duplicates without storing them, so start a new epoch (KIP-360).
        if batch.is_retry || !is_rejected {
            let sequence = self.sequences.entry(batch.partition).or_default();
            *sequence = Sequence { epoch_bumps: sequence.epoch_bumps.wrapping_add(1), next: 0 };
        }
        if !is_rejected {
            return [batch].into_iter().chain(queue.drain(..)).collect();
        }
        if batch.count() == 1 || (!is_too_large && on_error == OnError::Stop) {
            return vec![batch];
        }
        if is_too_large {
            self.max_batch_bytes = self.max_batch_bytes.min(batch.max_bytes / 2);
        }
        batch.halve().into_iter().rev().for_each(|half| queue.push_front(half));
        Vec::new()
    }

    /// Returns whether a batch can be resent. After a lost response, it may already be written, so it needs a
    /// producer id and sequence numbers to prevent duplicates.
    fn can_resend(&self, error: &Error) -> bool {
        error.is_retriable() || (error.is_transient() && self.producer.is_some())
    }

    /// Waits and refreshes the leaders. Returns false if the time is up or the topic is gone.
    async fn prepare_retry(&mut self, backoff: &mut Backoff<'_>, error: Error) -> bool {
        backoff.pause(error).await.is_ok()
            && self.find_leaders().await.err().is_none_or(|error| error.is_transient())
    }

    /// Takes the next batch from `queue`. Splits it first if it exceeds `limit` or the topic's limit.
    fn take_batch<'a>(&self, queue: &mut VecDeque<Batch<'a>>, limit: usize) -> Option<Batch<'a>> {
        let (batch, limit) = (queue.pop_front()?, self.max_batch_bytes.min(limit));
        if batch.max_bytes <= limit.max(min_split_bytes(&batch)) {
            return Some(batch);
        }
        let mut records = batch.records.into_iter().peekable();
        let mut first = Batch::new(batch.partition, records.next().into_iter().collect());
        while records.next_if(|&(index, record)| first.try_push(index, record, limit)).is_some() {}
        queue.push_front(Batch::new(batch.partition, records.collect()));
        Some(first)
    }

    /// Returns the size limit for the batches of a round. If not everything fits, the partitions share the round.
    fn share_of_round(&self, queues: &Queues<'_>) -> usize {
        let queued: usize = queues.values().flatten().map(|batch| batch.max_bytes).sum();
        let shares = if queued > self.round_bytes { queues.len().max(1) } else { 1 };
        (self.round_bytes / shares).max(MIN_SHARE_BYTES)
    }

    /// Returns the size limit for the requests to each leader. The map is empty without [`Options::slow_start`].
    fn request_limits(&self, queues: &Queues<'_>, window: usize) -> BTreeMap<Option<i32>, usize> {
        let mut queued = BTreeMap::<_, usize>::new();
        for batch in queues.values().flatten().filter(|_| self.options.slow_start) {
            *queued.entry(self.leader_of(batch.partition)).or_default() += batch.max_bytes;
        }
        let total = queued.values().sum();
        let limit = |bytes| max_request_bytes(window, bytes, total).max(MIN_SHARE_BYTES);
        queued.into_iter().map(|(leader, bytes)| (leader, limit(bytes))).collect()
    }

    fn leader_of(&self, partition: i32) -> Option<i32> {
        self.leaders.get(&partition).copied().flatten()
    }

    /// Adapts the size of the next round to the rate at which the batches of the last round were acknowledged.
    fn resize_round(&mut self, outcomes: &[Outcome<'_>], elapsed: Duration) {
        let acknowledged = outcomes.iter().filter(|(_, result)| result.is_ok());
        let bytes: usize = acknowledged.map(|(batch, _)| batch.max_bytes).sum();
        let target = self.cluster.config().answer / ROUNDS_PER_TIMEOUT;
        let estimate = (bytes as u128).saturating_mul(target.as_micros()) / elapsed.as_micros().max(1);
        // A small round measures only the latency, so a round that ends in time never lowers the limit.
        let floor = if elapsed <= target { self.round_bytes } else { MIN_ROUND_BYTES };
        self.round_bytes = usize::try_from(estimate).unwrap_or(usize::MAX).max(floor);
    }

    /// Sends the first batch of each partition, or the first few of the partitions in `pipelined`, to all leaders
    /// concurrently. Batches that do not fit in the round stay queued. The outcomes of each partition are in order.
    async fn send_round<'a>(
        &mut self,
        queues: &mut Queues<'a>,
        pipelined: &BTreeSet<i32>,
        window: usize,
    ) -> Vec<Outcome<'a>> {
        if let Some(end) = self.throttled_until.take() {
            sleep_until(end.into()).await;
        }
        let limits = self.request_limits(queues, window);
        let (share, mut sent, mut waiting) = (self.share_of_round(queues), 0, 0);
        let (mut round, mut malformed) = (Round::new(), Vec::new());
        // The longest queues go first, so that no leader is left to receive its records alone at the end.
        let mut longest_first: Vec<_> = queues.iter_mut().collect();
        longest_first
            .sort_by_cached_key(|(_, queue)| Reverse(queue.iter().map(|it| it.max_bytes).sum::<usize>()));
        for (partition, queue) in longest_first {
            let leader = self.leader_of(*partition);
            // A single record can exceed a leader's part of the window, so some leaders may have to wait. A round
            // may always include two leaders, because the largest records would otherwise take a round trip each.
            let is_full = self.options.slow_start && waiting >= window && round.len() >= 2;
            if is_full && !round.contains_key(&leader) {
                continue;
            }
            let request_bytes = limits.get(&leader).copied().unwrap_or(FULL_BATCH_BYTES);
            let mut sequence = self.sequences.get(partition).copied().unwrap_or_default();
            // A request can have only one batch of a partition.
            let mut first_request = 0;
            for _ in 0..if pipelined.contains(partition) { MAX_BATCHES_IN_FLIGHT } else { 1 } {
                let space = self.round_bytes.saturating_sub(sent);
                // A round sends at least one record, however large it is.
                if sent > 0 && queue.front().is_some_and(|batch| min_split_bytes(batch) > space) {
                    break;
                }
                let Some(batch) = self.take_batch(queue, share.min(space).min(request_bytes)) else { break };
                sent += batch.max_bytes;
                let mut builder = BatchBuilder::new(0).compression(self.options.codec);
                if let Some((id, epoch)) = self.producer {
                    builder = builder.producer(id, epoch.wrapping_add(sequence.epoch_bumps), sequence.next);
                }
                sequence.next = increment_sequence(sequence.next, batch.count());
                match batch::encode(builder, batch.records.iter().map(|(_, record)| *record)) {
                    Ok(bytes) => {
                        let requests = round.entry(leader).or_default();
                        waiting += if requests.is_empty() { bytes.len() } else { 0 };
                        first_request =
                            add_to_request(requests, first_request, request_bytes, batch, bytes) + 1;
                    }
                    Err(error) => {
                        malformed.push((batch, Err(error)));
                        break;
                    }
                }
            }
        }
        let (start, mut responses, mut outcomes) = (Instant::now(), Vec::new(), Vec::new());
        for (leader, requests) in round {
            responses.push(self.produce(leader, requests));
        }
        for (results, throttled_until) in join_all(responses).await {
            outcomes.extend(results);
            self.throttled_until = self.throttled_until.max(throttled_until);
        }
        self.resize_round(&outcomes, start.elapsed());
        // Callers report the first error of a round, so undo the order by queue length. Batches keep their order.
        outcomes.sort_by_key(|(batch, _)| (self.leader_of(batch.partition), batch.partition));
        outcomes.extend(malformed);
        outcomes
    }

    /// Sends requests to one leader, without waiting for responses in between. Returns the outcomes of their batches
    /// and the end of the throttle time.
    async fn produce<'a>(
        &self,
        leader: Option<i32>,
        requests: Vec<PendingRequest<'a>>,
    ) -> (Vec<Outcome<'a>>, Option<Instant>) {
        let connection = match leader {
            Some(leader) => self.cluster.broker(leader).await,
            None => Err(Error::leaderless(Resource::Topic(self.topic.to_string()))),
        };
        let mut in_flight = Vec::new();
        for PendingRequest { batches, data, .. } in requests {
            let topic = StrBytes::from_string(self.topic.clone());
            let topic = TopicProduceData::default().with_name(topic.into()).with_partition_data(data);
            let request = ProduceRequest::default()
                .with_acks(if self.options.leader_only { 1 } else { -1 })
                .with_timeout_ms(PRODUCE_TIMEOUT_MS)
                .with_topic_data(vec![topic]);
            let pending = match &connection {
                Ok(connection) => connection.send(&request, PRODUCE_VERSION).await,
                Err(error) => Err(error.clone()),
            };
            in_flight.push((batches, pending));
        }
        let (mut outcomes, mut throttle, mut throttled_until) = (Vec::new(), Duration::ZERO, None);
        for (batches, pending) in in_flight {
            // A request's timeout starts with the previous response, and excludes that response's throttle time.
            let response = match pending {
                Ok(pending) => pending.response_within(self.cluster.config().answer + throttle).await,
                Err(error) => Err(error),
            };
            match response {
                Ok(response) => {
                    let throttle_ms = response.throttle_time_ms.clamp(0, MAX_THROTTLE_MS).unsigned_abs();
                    throttle = Duration::from_millis(throttle_ms.into());
                    throttled_until =
                        throttled_until.max((throttle_ms > 0).then(|| Instant::now() + throttle));
                    outcomes.extend(self.read_outcomes(batches, &response));
                }
                Err(error) => outcomes.extend(batches.into_iter().map(|batch| (batch, Err(error.clone())))),
            }
        }
        (outcomes, throttled_until)
    }

    fn read_outcomes<'a>(&self, batches: Vec<Batch<'a>>, response: &ProduceResponse) -> Vec<Outcome<'a>> {
        let responses = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let responses: BTreeMap<i32, _> = responses.map(|reply| (reply.index, reply)).collect();
        let outcome = |batch: Batch<'a>| {
            let what = || Resource::Partition(self.topic.to_string(), batch.partition);
            let outcome = match responses.get(&batch.partition) {
                None => Err(Error::Missing(Resource::Other(format!("response for {}", what())))),
                Some(reply) => match KafkaError::new(reply.error_code, reply.error_message.as_deref()) {
                    Some(error) if !error.is(ResponseError::DuplicateSequenceNumber) => {
                        Err(Error::Refused { resource: what(), error })
                    }
                    _ => Ok(Delivery {
                        partition: batch.partition,
                        offset: reply.base_offset,
                        log_append_time: Some(reply.log_append_time_ms).filter(|time| *time >= 0),
                    }),
                },
            };
            (batch, outcome)
        };
        batches.into_iter().map(outcome).collect()
    }

    /// Returns the partition to which [`Writer::add`] would add the record.
    ///
    /// # Errors
    /// Fails if the record names a partition that does not exist.
    pub fn partition(&self, record: &NewRecord) -> Result<i32> {
        let hash = match record.partition {
            Some(partition) if self.leaders.contains_key(&partition) => return Ok(partition),
            Some(partition) => {
                return Err(Error::Missing(Resource::UnknownPartition(self.topic.to_string(), partition)));
            }
            None => self.options.partitioner.hash(record.key.as_deref()).unwrap_or(self.turn),
        };
        let place = hash.checked_rem(self.leaders.len()).unwrap_or_default();
        let missing = || Error::Missing(Resource::Other(format!("partition in topic {}", self.topic)));
        self.leaders.keys().nth(place).copied().ok_or_else(missing)
    }

    /// Refreshes the topic's partitions and their leaders.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the cluster is unreachable.
    pub async fn find_leaders(&mut self) -> Result<()> {
        self.leaders = leaders(&self.cluster.topic(&self.topic).await?);
        Ok(())
    }
}

/// Returns the size of the smallest batch that can be taken from the start of `batch`.
fn min_split_bytes(batch: &Batch<'_>) -> usize {
    // A broker recognizes a duplicate only if it has the same records.
    if batch.is_retry {
        return batch.max_bytes;
    }
    Batch::new(batch.partition, batch.records.iter().take(1).copied().collect()).max_bytes
}

/// Adds an encoded batch to the first request from index `from` that stays within `limit` bytes, or to a new request.
/// Returns that request's index.
fn add_to_request<'a>(
    requests: &mut Vec<PendingRequest<'a>>,
    from: usize,
    limit: usize,
    batch: Batch<'a>,
    bytes: Bytes,
) -> usize {
    let has_space = requests.iter().skip(from).position(|it| it.bytes + bytes.len() <= limit);
    let index = has_space.map_or(requests.len(), |position| from + position);
    requests.extend(has_space.is_none().then(PendingRequest::default));
    if let Some(request) = requests.get_mut(index) {
        request.bytes += bytes.len();
        request
            .data
            .push(PartitionProduceData::default().with_index(batch.partition).with_records(Some(bytes)));
        request.batches.push(batch);
    }
    index
}

fn leaders(topic: &Topic) -> BTreeMap<i32, Option<i32>> {
    topic.partitions.iter().map(|it| (it.partition, it.leader)).collect()
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
