//! Encodes coordinator writes as record batches and appends them.

use std::collections::VecDeque;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_coordinators::{Guard, InTransaction, Write};
use milena_records::{BatchBuilder, RecordsError};
use milena_replicas::{Partition, PartitionError, Produced};

/// Approximate maximum size of a batch that combines pending writes, in bytes.
const MAX_BATCH_BYTES: usize = 256 * 1024;

/// Base sequence that marks a batch as having no sequence numbers. Coordinators write their transactional
/// batches with it.
const NO_SEQUENCE: i32 = -1;

/// Takes the writes for the next batch, if any are pending. A transactional write gets a batch of its own.
pub(crate) fn take(outbox: &mut VecDeque<Write>) -> Option<Vec<Write>> {
    let mut taken = vec![outbox.pop_front()?];
    let mut bytes = size(taken.first()?);
    while let Some(next) = outbox.front()
        && next.transaction.is_none()
        && taken.iter().all(|write| write.transaction.is_none())
    {
        bytes = bytes.saturating_add(size(next));
        if bytes > MAX_BATCH_BYTES {
            break;
        }
        taken.extend(outbox.pop_front());
    }
    Some(taken)
}

fn size(write: &Write) -> usize {
    let bytes = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    write.records.iter().map(|record| record.key.len() + bytes(&record.value)).sum()
}

/// Appends a coordinator's pending writes to its partition as one record batch.
///
/// # Errors
/// Fails like [`Partition::write_coordinator_batch`], or with NOT_LEADER_OR_FOLLOWER if the partition is no
/// longer in `leader_epoch`.
pub(crate) fn write_records(
    partition: &Partition,
    leader_epoch: i32,
    writes: &[Write],
) -> Result<Produced, PartitionError> {
    if partition.state().leader_epoch != leader_epoch {
        let message = "the partition's leader epoch has changed since the coordinator was loaded";
        return Err(PartitionError::new(partition.index, ResponseError::NotLeaderOrFollower, message));
    }
    let batch = build(writes).map_err(|error| PartitionError::records(partition.index, &error))?;
    let transaction = writes.first().and_then(|write| write.transaction);
    partition
        .write_coordinator_batch(&batch, transaction.map_or(Guard::Epoch, |transaction| transaction.guard))
}

fn build(writes: &[Write]) -> Result<Bytes, RecordsError> {
    let mut builder = BatchBuilder::new(0);
    if let Some(InTransaction { producer, is_marker, .. }) =
        writes.first().and_then(|write| write.transaction)
    {
        builder = builder.producer(producer.id, producer.epoch, NO_SEQUENCE).transactional();
        builder = if is_marker { builder.control() } else { builder };
    }
    for write in writes {
        for record in &write.records {
            builder.append(write.timestamp_ms, Some(&record.key), record.value.as_deref(), &[])?;
        }
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_coordinators::groups::{
        Config, Effects, Replay,
        offsets::{CommitPartition, CommitRequest, CommitTopic},
    };
    use milena_replicas::testing::{PRODUCER, end_transaction, leads};

    use super::*;

    /// Returns the writes of a transactional offset commit.
    fn commit(guard: Guard) -> Vec<Write> {
        let mut effects = Effects::default();
        let mut coordinator = Replay::default().finish(Arc::new(Config::default()), 5, &mut effects);
        let partition = CommitPartition {
            partition: 0,
            offset: 9,
            leader_epoch: -1,
            metadata: None,
            commit_timestamp_ms: None,
        };
        let request = CommitRequest {
            group_id: "g".to_owned(),
            generation_id: -1,
            member_id: String::new(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_group_id_not_found: false,
            topics: vec![CommitTopic { name: "a".to_owned(), topic_id: None, partitions: vec![partition] }],
        };
        coordinator.commit_in_transaction(request, PRODUCER, guard, (), 0, &mut effects);
        effects.writes
    }

    #[test]
    fn offset_commit_after_transaction_marker_is_rejected() {
        let partition = leads(4);
        let guard = partition.guard(PRODUCER).unwrap();
        end_transaction(&partition);
        let refused = write_records(&partition, 5, &commit(guard)).map(drop).map_err(|error| error.code);
        assert_eq!(refused, Err(ResponseError::NotLeaderOrFollower));
        write_records(&partition, 5, &commit(partition.guard(PRODUCER).unwrap())).unwrap();
    }
}
