//! Dead-letter topics (KIP-1191): for each record that a share group gives up on, one record with its origin
//! and the cause.
//!
//! The pending dead letter is persisted in the share coordinator first, so the next leader resumes after a
//! crash. A dead letter may then be written twice, but the record is not redelivered. While the topic is
//! unavailable, the record stays in flight.

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        ProduceRequest, TopicName,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
};
use milena_config::TopicConfig;
use milena_control::{Refusal, Scope, cluster::Topic};
use milena_coordinators::share_partition::Cause;
use milena_crds::configs::Config;
use milena_node::topics::{self, TopicRequest};
use milena_records::{Batch, BatchBuilder, HEADER_LEN, Header};
use milena_replicas::{Acks, Append, PartitionError, ProduceVersion, Reach, clock};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    Queues, Settings,
    metrics::records_in,
    queue::{Queue, not_leader},
    read::{fetch_from, read_batches},
};

/// Delays between attempts while the dead-letter topic is unavailable.
const RETRY_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(2))
    .with_jitter()
    .without_max_times();
/// Timeout for replicating one append, in milliseconds.
const REPLICATION_TIMEOUT_MS: u16 = 10_000;
/// Timeout and poll interval for reading a failed record from tiered storage, to copy it to the dead-letter
/// topic.
const BUCKET_WAITS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(20));
const PRODUCE_VERSION: i16 = 9;
/// Maximum size of a batch of dead letters, in bytes.
const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// Maximum decompressed size of a batch whose records are copied, in bytes.
const MAX_DECOMPRESSED_BYTES: usize = 64 * 1024 * 1024;
/// Maximum encoding overhead of a record and of a header, in bytes.
const OVERHEADS: (usize, usize) = (32, 4);

/// A range of records with the same delivery count and cause of failure.
struct FailedRange {
    offsets: Range<i64>,
    deliveries: i16,
    cause: Cause,
}

/// Writes a share partition's dead letters as they occur, until this broker stops serving it.
pub(super) async fn write_all(queues: &Queues, queue: &Queue) {
    loop {
        queue.failed.notified().await;
        let (mut delays, mut is_reported) = (RETRY_DELAYS.build(), false);
        // The future is boxed, because it is large and most share partitions never need it.
        while let Err(why) = Box::pin(write_waiting(queues, queue)).await {
            if queue.why_ended().is_some() {
                return;
            }
            if !std::mem::replace(&mut is_reported, true) {
                let (group, partition) = (&*queue.key.group_id, queue.replica.name());
                warn!(group, partition, %why, "cannot write dead letters; their records stay in flight until a retry succeeds");
            }
            sleep(delays.next().unwrap_or_default()).await;
        }
    }
}

/// Makes one attempt to write the share partition's failed records to the dead-letter topic. If the
/// configuration does not allow that, nothing is written. As in Kafka, the records still move to the Archived
/// state and are never delivered again.
async fn write_waiting(queues: &Queues, queue: &Queue) -> Result<(), Refusal> {
    let (mut all, mut version) = (Vec::new(), 0);
    queue.with_records(&mut |records| {
        version = records.version();
        let letters = records.dead_letters();
        all.extend(letters.map(|(run, cause)| FailedRange {
            offsets: run.offsets.clone(),
            deliveries: run.deliveries,
            cause,
        }));
    });
    let (Some(first), Some(last)) = (all.first(), all.last()) else { return Ok(()) };
    let (first_offset, end_offset) = (first.offsets.start, last.offsets.end);
    queue.until_written(version).await?;
    match find_destination(queues, queue).await {
        Ok(destination) => write(queues, queue, &all, destination).await,
        Err(why) if why.code == ResponseError::InvalidConfig => {
            let offsets: Vec<_> = all.into_iter().map(|letters| letters.offsets).collect();
            let records: u64 = offsets.iter().map(records_in).sum();
            let (group, partition) = (&*queue.key.group_id, queue.replica.name());
            warn!(
                group, partition, records, first_offset, end_offset, %why,
                "dead-letter topic is misconfigured; failed records are archived without dead letters"
            );
            queues.metrics.lost_dead_letters.inc_by(records);
            archive(queues, queue, &offsets);
            Ok(())
        }
        Err(why) => Err(why),
    }
}

fn archive(queues: &Queues, queue: &Queue, offsets: &[Range<i64>]) {
    let settings = queues.settings(&queue.key.group_id);
    queue.change(&settings, |records| records.archive_dead_letters(offsets));
    queue.wake_next(&settings);
}

async fn write(
    queues: &Queues,
    queue: &Queue,
    all: &[FailedRange],
    destination: Destination,
) -> Result<(), Refusal> {
    let Destination { settings, index, max_bytes } = destination;
    let name = settings.group.dead_letter_topic.as_str();
    let (mut batch, mut causes, mut bytes) = (BatchBuilder::new(0), Vec::new(), HEADER_LEN);
    let mut originals = Originals::default();
    for letters in all {
        for offset in letters.offsets.clone() {
            let texts = header_texts(queue, letters, offset);
            let headers = texts
                .each_ref()
                .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
            let bare = OVERHEADS.0
                + texts.iter().map(|(key, value)| OVERHEADS.1 + key.len() + value.len()).sum::<usize>();
            let original = if settings.group.dead_letter_copy_record {
                originals.take(queue, offset).await?
            } else {
                None
            };
            // If a copy of the failed record would be too large for the dead-letter topic, write only the
            // headers.
            let original = original.filter(|original| HEADER_LEN + bare + original.len() <= max_bytes);
            let original = original.unwrap_or_default();
            let size = bare + original.len();
            if !causes.is_empty() && bytes + size > max_bytes.min(MAX_BATCH_BYTES) {
                let full = std::mem::replace(&mut batch, BatchBuilder::new(0));
                send(queues, queue, (name, index), full, std::mem::take(&mut causes)).await?;
                bytes = HEADER_LEN;
            }
            batch
                .append(clock::now_ms(), original.key.as_deref(), original.value.as_deref(), &headers)
                .map_err(|error| invalid_config(&error))?;
            causes.push((offset, letters.cause));
            bytes += size;
        }
    }
    send(queues, queue, (name, index), batch, causes).await
}

/// Writes a batch of dead letters, and then moves the failed records to the Archived state, so that a retry
/// does not write their dead letters again. `causes` has the offset and cause of failure of each record.
async fn send(
    queues: &Queues,
    queue: &Queue,
    (name, index): (&str, i32),
    batch: BatchBuilder,
    causes: Vec<(i64, Cause)>,
) -> Result<(), Refusal> {
    produce(queues, name, index, batch.build().map_err(|error| invalid_config(&error))?).await?;
    let mut written: Vec<Range<i64>> = Vec::new();
    for (offset, cause) in causes {
        queues.metrics.count_dead_letter(cause);
        match written.last_mut() {
            Some(last) if last.end == offset => last.end += 1,
            _ => written.push(offset..offset + 1),
        }
    }
    archive(queues, queue, &written);
    Ok(())
}

fn header_texts(queue: &Queue, letters: &FailedRange, offset: i64) -> [(&'static str, String); 6] {
    let message = match letters.cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    [
        ("__dlq.errors.topic", queue.replica.topic.to_string()),
        ("__dlq.errors.partition", queue.key.partition.to_string()),
        ("__dlq.errors.offset", offset.to_string()),
        ("__dlq.errors.group", queue.key.group_id.to_string()),
        ("__dlq.errors.delivery.count", letters.deliveries.to_string()),
        ("__dlq.errors.message", message.to_owned()),
    ]
}

fn invalid_config(why: &dyn std::fmt::Display) -> Refusal {
    Refusal::new(ResponseError::InvalidConfig, why.to_string())
}

/// The partition of the dead-letter topic that receives a share partition's dead letters.
struct Destination {
    /// The share group's config, which names the dead-letter topic.
    settings: Arc<Settings>,
    /// The partition of the dead-letter topic.
    index: i32,
    /// Maximum size of a batch, in bytes.
    max_bytes: usize,
}

/// Finds the dead-letter topic's partition. After a failure, refreshes the metadata and tries again, because
/// the topic may just have been created or configured through another broker.
async fn find_destination(queues: &Queues, queue: &Queue) -> Result<Destination, Refusal> {
    if let Ok(found) = find_in_view(queues, queue).await {
        return Ok(found);
    }
    queues.node.catch_up(Scope::ClusterConfig).await?;
    let settings = queues.settings(&queue.key.group_id);
    queues.node.catch_up(Scope::TopicConfig(&settings.group.dead_letter_topic)).await?;
    find_in_view(queues, queue).await
}

async fn find_in_view(queues: &Queues, queue: &Queue) -> Result<Destination, Refusal> {
    let (node, config) = (&queues.node, queues.node.config());
    let settings = queues.settings(&queue.key.group_id);
    let name = settings.group.dead_letter_topic.as_str();
    let prefix = &config.dead_letter_topic_prefix;
    if name.is_empty() || name.starts_with("__") || !name.starts_with(prefix.as_str()) {
        let why = format!(
            "the dead-letter topic '{name}' must begin with '{prefix}' (errors.deadletterqueue.topic.name.prefix)"
        );
        return Err(invalid_config(&why));
    }
    let known: Option<Arc<Topic>> = node.view().image.topic(name).cloned();
    let topic = match known {
        Some(topic) => topic,
        None if config.dead_letter_auto_create_topics => {
            let config = Config::from([
                ("errors.deadletterqueue.group.enable".to_owned(), "true".into()),
                ("message.timestamp.type".to_owned(), "CreateTime".into()),
            ]);
            let request = TopicRequest { name: name.to_owned(), config, ..TopicRequest::default() };
            topics::create(node, topics::check_new(node, request)?, topics::AUTO_CREATE_TIMEOUT).await?
        }
        None => {
            let why = format!(
                "the dead-letter topic '{name}' does not exist: create it, or set errors.deadletterqueue.auto.create.topics.enable"
            );
            return Err(invalid_config(&why));
        }
    };
    let topic_config = TopicConfig::resolve(&config, &topic.config);
    if !topic_config.takes_dead_letters {
        return Err(invalid_config(&format!(
            "the dead-letter topic '{name}' needs errors.deadletterqueue.group.enable=true"
        )));
    }
    let index = queue.key.partition.checked_rem(topic.partition_count()).unwrap_or(0);
    Ok(Destination { settings, index, max_bytes: topic_config.max_message_bytes })
}

/// Appends a batch, locally or through its leader, and waits until all in-sync replicas have it.
async fn produce(queues: &Queues, name: &str, index: i32, records: Bytes) -> Result<(), Refusal> {
    let late = |why: String| Refusal::new(ResponseError::RequestTimedOut, why);
    let patience = Duration::from_millis(REPLICATION_TIMEOUT_MS.into());
    let leader = queues.node.view().image.leader(name, index);
    let leader = leader.ok_or_else(|| late(format!("{name}-{index} has no leader")))?;
    if leader == queues.node.id {
        let refusal = |error: PartitionError| Refusal::new(error.code, error.message);
        let replica = queues.node.partition(name, index).ok_or_else(not_leader)?;
        let produced = replica
            .append(Append::new(records, Acks::All, ProduceVersion(PRODUCE_VERSION)))
            .map_err(refusal)?;
        let replicated = timeout(patience, replica.replicated(&produced)).await;
        return replicated
            .map_err(|_| late(format!("the write to {name}-{index} was not replicated in time")))?
            .map_err(refusal);
    }
    let partition = PartitionProduceData::default().with_index(index).with_records(Some(records));
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_partition_data(vec![partition]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(REPLICATION_TIMEOUT_MS.into())
        .with_topic_data(vec![topic]);
    let response = queues.coordinators.peers().ask(leader, PRODUCE_VERSION, &request, 2 * patience).await;
    let response = response.map_err(|why| late(format!("broker {leader}: {why}")))?;
    let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
    let result = result.ok_or_else(|| late(format!("broker {leader} sent an empty response")))?;
    match ResponseError::try_from_code(result.error_code) {
        None => Ok(()),
        Some(code) => Err(Refusal::new(code, format!("{name}-{index}: {code}"))),
    }
}

/// A record as its producer wrote it.
#[derive(Default)]
struct Original {
    offset: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

impl Original {
    fn len(&self) -> usize {
        self.key.iter().chain(&self.value).map(Vec::len).sum()
    }
}

/// A cursor over the source partition's log, from which failed records are copied into their dead letters. It
/// buffers the remaining records of the last batch that it read.
#[derive(Default)]
struct Originals {
    records: VecDeque<Original>,
    /// The offset after the last batch that was read.
    end: i64,
}

impl Originals {
    /// Returns the record at `offset` if the log still has it. Offsets must increase from call to call.
    async fn take(&mut self, queue: &Queue, offset: i64) -> Result<Option<Original>, Refusal> {
        let began = Instant::now();
        while offset >= self.end {
            let Ok((bytes, _)) = read_batches(&queue.replica, fetch_from(offset, Reach::HighWatermark), 1)
            else {
                return Ok(None);
            };
            if !bytes.is_empty() {
                self.take_batch(&bytes, offset);
                break;
            }
            if began.elapsed() > BUCKET_WAITS.0 {
                let why =
                    format!("timed out reading offset {offset} from object storage for its dead letter");
                return Err(Refusal::new(ResponseError::RequestTimedOut, why));
            }
            sleep(BUCKET_WAITS.1).await;
        }
        while self.records.front().is_some_and(|record| record.offset < offset) {
            self.records.pop_front();
        }
        let is_there = self.records.front().is_some_and(|record| record.offset == offset);
        Ok(is_there.then(|| self.records.pop_front()).flatten())
    }

    fn take_batch(&mut self, bytes: &[u8], from: i64) -> Option<()> {
        let batch = Batch::parse(bytes).ok()?;
        (self.end, self.records) = (batch.header.next_offset(), VecDeque::new());
        let records = batch.records(MAX_DECOMPRESSED_BYTES).ok()?;
        for record in records.iter().map_while(Result::ok).filter(|record| record.offset >= from) {
            let (key, value) = (record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec));
            self.records.push_back(Original { offset: record.offset, key, value });
        }
        Some(())
    }
}
