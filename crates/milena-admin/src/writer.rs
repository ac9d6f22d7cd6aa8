//! Produces records to a topic, in batches that go to all leaders concurrently.

mod partitioner;

use std::{collections::BTreeMap, time::SystemTime};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        InitProducerIdRequest, ProduceRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
};
use milena_records::{BatchBuilder, Codec, increment_sequence};
use serde::Serialize;

use crate::{Cluster, Error, Header, KafkaError, Result};

/// The last Produce version that identifies topics by name instead of id.
const PRODUCE_VERSION: i16 = 12;
/// Size at which a batch is full, in bytes. It stays below the default `max.message.bytes` of about 1 MiB.
const FULL_BATCH_BYTES: usize = 512 << 10;
/// Number of buffered bytes that triggers a send.
const FULL_REQUEST_BYTES: usize = 8 << 20;
/// Broker-side timeout for replication, in milliseconds. It is shorter than the default response timeout.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// The partition, or `None` to choose it by key as the Java client does.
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

/// Options for a [`Writer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether to use `acks=1` instead of `acks=all`.
    pub leader_only: bool,
    /// The compression codec.
    pub codec: Codec,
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

/// A producer for one topic. It sends records on [`Writer::flush`], or earlier if its buffer fills.
pub struct Writer {
    cluster: Cluster,
    topic: String,
    options: Options,
    /// The leader of each partition.
    leaders: BTreeMap<i32, Option<i32>>,
    /// The idempotent producer's id and epoch. With them, brokers discard duplicates, so a batch can be
    /// resent after a lost response.
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    batches: BTreeMap<i32, BatchBuilder>,
    bytes: usize,
    /// The round-robin counter that selects the partition for records without a key. It advances with each
    /// send.
    turn: usize,
    written: Vec<Written>,
}

/// An encoded record batch that is ready to send.
#[derive(Clone)]
struct Batch {
    partition: i32,
    bytes: Bytes,
    records: i32,
}

impl Writer {
    /// Creates a writer, and requests a producer id unless `leader_only` is set.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the user may not access it.
    pub async fn new(cluster: &Cluster, topic: &str, options: Options) -> Result<Writer> {
        let mut writer = Writer {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            options,
            leaders: BTreeMap::new(),
            producer: None,
            sequences: BTreeMap::new(),
            batches: BTreeMap::new(),
            bytes: 0,
            turn: 0,
            written: Vec::new(),
        };
        writer.find_leaders().await?;
        if !options.leader_only {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_transaction_timeout_ms(PRODUCE_TIMEOUT_MS);
            let response = cluster.retry(async || {
                let response = cluster.ask_any(&request, i16::MAX).await?;
                Error::check(response.error_code, None, || format!("topic {topic}")).map(|()| response)
            });
            // If the user may not get a producer id, continue without one. Records are still written, but are
            // not resent after a lost response.
            if let Ok(response) = response.await {
                writer.producer = Some((response.producer_id.0, response.producer_epoch));
            }
        }
        Ok(writer)
    }

    /// Buffers a record, and first sends the buffer if it is full.
    ///
    /// # Errors
    /// Fails if the partition does not exist, or earlier records are rejected.
    pub async fn add(&mut self, record: &NewRecord) -> Result<()> {
        let partition = self.partition(record)?;
        let headers = record.headers.iter().map(|header| milena_records::Header {
            key: header.key.as_bytes(),
            value: header.value.as_deref(),
        });
        let headers: Vec<_> = headers.collect();
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let length = size(&record.key) + size(&record.value);
        let full = |batch: &BatchBuilder| batch.uncompressed_len() + length > FULL_BATCH_BYTES;
        if self.bytes + length > FULL_REQUEST_BYTES || self.batches.get(&partition).is_some_and(full) {
            self.send().await?;
        }
        let sequence = self.sequences.get(&partition).copied().unwrap_or_default();
        let batch = self.batches.entry(partition).or_insert_with(|| {
            let batch = BatchBuilder::new(0).compression(self.options.codec);
            match self.producer {
                Some((id, epoch)) => batch.producer(id, epoch, sequence),
                None => batch,
            }
        });
        let timestamp = record.timestamp.unwrap_or_else(now);
        batch
            .append(timestamp, record.key.as_deref(), record.value.as_deref(), &headers)
            .map_err(|error| Error::Malformed { what: "a record".to_owned(), reason: error.to_string() })?;
        self.bytes += length;
        Ok(())
    }

    /// Sends the buffered records. Returns the offsets of all records written since the last flush.
    ///
    /// # Errors
    /// Fails if records are rejected or their outcome is unknown. Other partitions may have accepted their
    /// records.
    pub async fn flush(&mut self) -> Result<Vec<Written>> {
        self.send().await?;
        Ok(std::mem::take(&mut self.written))
    }

    async fn send(&mut self) -> Result<()> {
        self.turn = self.turn.wrapping_add(1);
        self.bytes = 0;
        let mut left = Vec::new();
        for (partition, batch) in std::mem::take(&mut self.batches) {
            let records = batch.record_count();
            let bytes = batch.build().map_err(|error| Error::Malformed {
                what: "a batch".to_owned(),
                reason: error.to_string(),
            })?;
            left.push(Batch { partition, bytes, records });
        }
        let cluster = self.cluster.clone();
        let mut backoff = cluster.backoff();
        while !left.is_empty() {
            let mut shares: BTreeMap<Option<i32>, Vec<Batch>> = BTreeMap::new();
            for batch in left.drain(..) {
                let leader = self.leaders.get(&batch.partition).copied().flatten();
                shares.entry(leader).or_default().push(batch);
            }
            let send = |(leader, share)| self.produce(leader, share);
            let mut failed = None;
            for (batch, outcome) in join_all(shares.into_iter().map(send)).await.into_iter().flatten() {
                let Batch { partition, records, .. } = batch;
                match outcome {
                    Ok(offset) => {
                        let sequence = self.sequences.entry(partition).or_default();
                        *sequence = increment_sequence(*sequence, records);
                        self.written.push(Written { partition, offset, records });
                    }
                    // After a lost response, the batch may already be written. Resending is safe if it has a
                    // producer id, because sequence numbers prevent duplicates.
                    Err(error)
                        if error.is_retriable() || (error.is_transient() && self.producer.is_some()) =>
                    {
                        left.push(batch);
                        failed = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            if let Some(error) = failed {
                backoff.pause(error).await?;
                match self.find_leaders().await {
                    Err(error) if error.is_transient() => backoff.pause(error).await?,
                    found => found?,
                }
            }
        }
        Ok(())
    }

    /// Sends batches to one leader, and returns the base offset or the error of each.
    async fn produce(&self, leader: Option<i32>, batches: Vec<Batch>) -> Vec<(Batch, Result<i64>)> {
        let data = batches.iter().map(|batch| {
            PartitionProduceData::default()
                .with_index(batch.partition)
                .with_records(Some(batch.bytes.clone()))
        });
        let topic = StrBytes::from_string(self.topic.clone());
        let topic = TopicProduceData::default().with_name(topic.into()).with_partition_data(data.collect());
        let request = ProduceRequest::default()
            .with_acks(if self.options.leader_only { 1 } else { -1 })
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let answered = match leader {
            Some(leader) => self.cluster.ask(leader, &request, PRODUCE_VERSION).await,
            None => Err(Error::leaderless(&format!("topic {}", self.topic))),
        };
        let response = match answered {
            Ok(response) => response,
            Err(error) => return batches.into_iter().map(|batch| (batch, Err(error.clone()))).collect(),
        };
        let answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let answers: BTreeMap<i32, _> = answers.map(|answer| (answer.index, answer)).collect();
        let outcome = |batch: Batch| {
            let what = format!("partition {} of topic {}", batch.partition, self.topic);
            let outcome = match answers.get(&batch.partition) {
                None => Err(Error::Missing(format!("response for {what}"))),
                Some(answer) => match KafkaError::new(answer.error_code, answer.error_message.as_deref()) {
                    Some(error) if !error.is(ResponseError::DuplicateSequenceNumber) => {
                        Err(Error::Refused { what, error })
                    }
                    _ => Ok(answer.base_offset),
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
        let count = self.leaders.len();
        let place = match (record.partition, &record.key) {
            (Some(partition), _) if self.leaders.contains_key(&partition) => return Ok(partition),
            (Some(partition), _) => {
                return Err(Error::Missing(format!("partition {partition} in topic {}", self.topic)));
            }
            (None, Some(key)) => partitioner::partition_for_key(key, count),
            (None, None) => self.turn.checked_rem(count).unwrap_or_default(),
        };
        let missing = || Error::Missing(format!("partition in topic {}", self.topic));
        self.leaders.keys().nth(place).copied().ok_or_else(missing)
    }

    /// Refreshes the topic's partitions and their leaders.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the cluster is unreachable.
    pub async fn find_leaders(&mut self) -> Result<()> {
        let topic = self.cluster.topic(&self.topic).await?;
        self.leaders = topic.partitions.iter().map(|it| (it.partition, it.leader)).collect();
        Ok(())
    }
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
