//! Rebuilds a coordinator's state by replaying its partition.

use std::sync::Arc;

use milena_coordinators::Replay;
use milena_records::{Batch, Batches};
use milena_replicas::Waiter;
use milena_storage::LogReader;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{EffectsOf, HostedMachine, clock, shard::Shard};

/// Bytes that are read at a time.
const READ_BYTES: usize = 1024 * 1024;
/// Maximum decompressed size of a batch, in bytes. This broker itself writes uncompressed batches.
const MAX_DECOMPRESSED_BYTES: usize = 64 * 1024 * 1024;

/// Replays the log of a coordinator's partition. Returns `None` if this broker loses leadership meanwhile.
///
/// # Errors
/// The log cannot be read.
pub(crate) async fn load<M: HostedMachine>(
    shard: &Shard<M>,
    config: Arc<M::Config>,
) -> Result<Option<(M, EffectsOf<M>)>, String> {
    let reader = shard.partition.reader().clone();
    let end = reader.log_end_offset();
    let replay: M::Replay = spawn_blocking(move || read(Default::default(), &reader, end))
        .await
        .map_err(|error| error.to_string())??;
    if !committed(shard, end).await {
        return Ok(None);
    }
    let mut effects = EffectsOf::<M>::default();
    let machine = M::start(replay, config, shard.leader_epoch, clock::now_ms(), &mut effects);
    Ok(Some((machine, effects)))
}

/// Waits until the high watermark reaches `end`, because clients must not see state that could be lost with
/// this leader. Returns false if the leader epoch changes first.
async fn committed<M: HostedMachine>(shard: &Shard<M>, end: i64) -> bool {
    loop {
        let waiter = Arc::new(Waiter::default());
        // Register the waiter before reading the high watermark, so that it cannot miss an increase in
        // between.
        shard.partition.wake_on_advance(&waiter);
        let is_reached = shard.partition.high_watermark() >= end;
        // Check leadership after reading the high watermark, not before. If this broker lost leadership
        // between the check and the read, the high watermark could count the next leader's records, not the
        // records that this broker replayed.
        if !shard.is_current() {
            return false;
        }
        if is_reached {
            return true;
        }
        waiter.woken().await;
    }
}

/// Passes the records below offset `end` to `replay`.
pub(super) fn read<R: Replay>(mut replay: R, reader: &LogReader, end: i64) -> Result<R, String> {
    let mut offset = reader.log_start_offset();
    while offset < end {
        let slice = reader.read(offset, READ_BYTES, end, true).map_err(|error| error.to_string())?;
        let before = offset;
        for batch in Batches::new(&slice.bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            offset = batch.header.next_offset();
            take_batch(&mut replay, &batch)?;
        }
        if offset <= before {
            return Err(format!(
                "found no record batch at offset {offset}, although the log ends at offset {end}"
            ));
        }
    }
    Ok(replay)
}

fn take_batch(replay: &mut impl Replay, batch: &Batch<'_>) -> Result<(), String> {
    let header = &batch.header;
    let records = batch.records(MAX_DECOMPRESSED_BYTES).map_err(|error| error.to_string())?;
    for record in &records {
        let record = record.map_err(|error| error.to_string())?;
        let Some(key) = record.key else { continue };
        if header.is_control() {
            if let Some(is_committed) = is_commit(key) {
                replay.end_transaction(header.producer_id, is_committed);
            }
            continue;
        }
        let taken = match header.is_transactional() {
            true => replay.record_in_transaction(header.producer_id, record.offset, key, record.value),
            false => replay.record(record.offset, key, record.value),
        };
        // Skip an invalid record instead of losing all the others.
        if let Err(error) = taken {
            warn!(offset = record.offset, %error, "skipping an invalid coordinator record");
        }
    }
    Ok(())
}

/// Returns true for the key of a commit marker, false for an abort marker, and `None` for other control
/// records.
fn is_commit(key: &[u8]) -> Option<bool> {
    let (_version, kind) = key.split_first_chunk::<2>()?;
    match i16::from_be_bytes(*kind.first_chunk()?) {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use milena_coordinators::groups::{
        Config, Effects, Replay,
        log::{OffsetKey, OffsetValue, Record},
    };
    use milena_records::BatchBuilder;

    use super::*;

    fn commit_of(offset: i64) -> Record {
        let key = OffsetKey { group_id: "g".into(), topic: "sample".into(), partition: 0 };
        let value = OffsetValue {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            topic_id: None,
            partition_count: None,
        };
        Record::Offset { key, value: Some(value) }
    }

    /// Replays a log and returns the group's resulting committed offset. The log contains, in order:
    /// - a commit of offset 5
    /// - a commit of offset 9 in a transaction
    /// - a commit of offset `later`, if given
    /// - the transaction marker `marker`, if given
    fn committed(marker: Option<u8>, later: Option<i64>) -> i64 {
        let mut replay = Replay::default();
        let mut take = |builder: BatchBuilder, key: &[u8], value: Option<&[u8]>| {
            let mut builder = builder;
            builder.append(0, Some(key), value, &[]).unwrap();
            let bytes = builder.build().unwrap();
            take_batch(&mut replay, &Batch::parse(&bytes).unwrap()).unwrap();
        };
        let first = commit_of(5).encode().unwrap();
        take(BatchBuilder::new(0), &first.key, first.value.as_deref());
        let second = commit_of(9).encode().unwrap();
        let in_transaction = |offset| BatchBuilder::new(offset).producer(7, 0, 0).transactional();
        take(in_transaction(1), &second.key, second.value.as_deref());
        if let Some(later) = later {
            let later = commit_of(later).encode().unwrap();
            take(BatchBuilder::new(2), &later.key, later.value.as_deref());
        }
        if let Some(marker) = marker {
            take(in_transaction(3).control(), &[0, 0, 0, marker], Some(&[0; 6]));
        }
        let mut effects = Effects::<()>::default();
        let coordinator = replay.finish(Arc::new(Config::default()), 0, &mut effects);
        coordinator.fetch_all("g", false, &|_, _| false)[0].partitions[0].offset
    }

    #[test]
    fn offsets_of_a_transaction_count_once_it_is_committed() {
        assert_eq!(committed(None, None), 5);
        assert_eq!(committed(Some(0), None), 5);
        assert_eq!(committed(Some(1), None), 9);
        assert_eq!(committed(Some(1), Some(7)), 7, "the newest record counts");
    }
}
