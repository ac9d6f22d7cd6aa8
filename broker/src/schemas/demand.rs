//! Topics that demand schemas. Only the id is checked, as Confluent's broker does: the payload is not decoded.

use std::{sync::atomic::Ordering, time::Duration};

use kafka_protocol::ResponseError;
use milena_config::{SchemaValidation, SubjectStrategy};
use milena_node::node::Node;
use milena_records::{Batch, Record, RecordFault, RecordsError, RefusedRecords};
use milena_registry::{SchemaId, Strategy};
use milena_replicas::{Partition, PartitionError, clock::steady_ms};
use milena_schemas::wire;
use tokio::time::timeout;

use super::Schemas;

/// So long after a look at the registry, a schema that was deleted at another broker may still be taken.
const TRUST_MS: i64 = 1000;
/// How long a producer waits for that look.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// What the records of a batch may decompress to.
const MAX_DECOMPRESSED_BYTES: usize = 100 << 20;
/// So many schemas of a batch are remembered, so that each is looked up once.
const REMEMBERED: usize = 64;

/// How new the snapshot is for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Nobody has looked at the topic for it. Where that would help, its batch is diverted.
    Unchecked,
    /// It has all that was registered before the request came.
    Current,
    /// The topic could not be read.
    Old,
}

impl Schemas {
    /// Reads what is new in the registry for a producer whose batch was diverted.
    pub async fn refresh_for_producer(&self) -> Freshness {
        // Before the look: other producers do not wait, too, while the leader is slow.
        self.node.schemas.trusted_until_ms.store(steady_ms() + TRUST_MS, Ordering::Relaxed);
        match timeout(LOOK_TIMEOUT, self.catch_up()).await {
            Ok(Ok(_)) => Freshness::Current,
            _ => Freshness::Old,
        }
    }
}

/// Refuses a batch with a key or a value whose subject does not know its schema. Null is always taken.
///
/// # Errors
/// INVALID_RECORD; or that the registry has to be read first, or cannot be.
pub fn check_records(
    node: &Node,
    replica: &Partition,
    demands: SchemaValidation,
    batch: &Batch<'_>,
    freshness: Freshness,
) -> Result<(), PartitionError> {
    let (index, shared) = (replica.index, &node.schemas);
    if freshness == Freshness::Unchecked && steady_ms() >= shared.trusted_until_ms.load(Ordering::Relaxed) {
        return Err(PartitionError::diverted(index));
    }
    let unreadable = |error: RecordsError| PartitionError::records(index, &error);
    let (snapshot, records) =
        (shared.snapshot.load(), batch.records(MAX_DECOMPRESSED_BYTES).map_err(unreadable)?);
    let (mut refused, mut may_be_new) = (RefusedRecords::default(), false);
    let mut verdicts: Vec<(bool, SchemaId, bool)> = Vec::new();
    for (place, record) in (0..).zip(&records) {
        let record = record.map_err(unreadable)?;
        for (is_key, bytes, demand) in [(true, record.key, demands.key), (false, record.value, demands.value)]
        {
            let (Some(bytes), Some(strategy)) = (bytes, demand) else { continue };
            let part = if is_key { "key" } else { "value" };
            let Some(id) = schema_id(&record, is_key, bytes) else {
                refused.add(place, RecordFault::NoSchema { part });
                break;
            };
            let remembered = verdicts.iter().find(|(of_key, own, _)| (*of_key, *own) == (is_key, id));
            let is_known = remembered.map(|(.., is_known)| *is_known).unwrap_or_else(|| {
                let registry = snapshot.as_ref().map(|snapshot| &snapshot.registry);
                let is_known =
                    registry.is_some_and(|it| it.knows(id, &replica.topic, part, convert(strategy)));
                verdicts.truncate(REMEMBERED);
                verdicts.push((is_key, id, is_known));
                is_known
            });
            if !is_known {
                may_be_new = true;
                refused.add(place, RecordFault::UnknownSchema { part });
                break;
            }
        }
    }
    match freshness {
        Freshness::Unchecked if may_be_new => Err(PartitionError::diverted(index)),
        Freshness::Old if may_be_new => {
            let message = "the topic demands schemas, and the topic _schemas cannot be read now";
            Err(PartitionError::new(index, ResponseError::NotEnoughReplicas, message))
        }
        _ if refused.named().is_empty() => Ok(()),
        _ => Err(unreadable(RecordsError::Refused(refused))),
    }
}

fn schema_id(record: &Record<'_>, is_key: bool, bytes: &[u8]) -> Option<SchemaId> {
    let name = if is_key { wire::KEY_HEADER } else { wire::VALUE_HEADER };
    // Deserialisers go by the last such header, and by the prefix only without one.
    let header = record.headers.filter(|header| header.key == name.as_bytes()).last();
    let named = header.and_then(|header| header.value).unwrap_or(bytes);
    let by_id = wire::split(named).map(|(id, _)| SchemaId::Id(id));
    by_id.or_else(|| wire::split_guid(named).map(|(guid, _)| SchemaId::Guid(guid)))
}

fn convert(strategy: SubjectStrategy) -> Strategy {
    match strategy {
        SubjectStrategy::TopicName => Strategy::TopicName,
        SubjectStrategy::RecordName => Strategy::RecordName,
        SubjectStrategy::TopicRecordName => Strategy::TopicRecordName,
    }
}
