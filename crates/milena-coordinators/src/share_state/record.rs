//! The records of `__share_group_state`, in Kafka's format. Each share partition has a snapshot followed by
//! updates, until the next snapshot. A snapshot without a value is a tombstone.

use std::collections::BTreeMap;

use super::{SharePartitionKey, State, StateBatch, Summary, merge_batches};
use crate::{
    LogRecord,
    groups::log::{
        DecodeError, EncodeError,
        codec::{Reader, put_compact_length, put_i16, put_i32, put_i64, put_string, put_tagged_field},
    },
};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VALUE_VERSION: i16 = 0;
const DELIVERY_COMPLETE_COUNT_TAG: u32 = 0;

/// The state of one share partition after applying its records.
#[derive(Debug, Clone, Default)]
pub(super) struct Stored {
    pub(super) state: State,
    pub(super) snapshot_epoch: i32,
    /// When the state in the last snapshot was captured, in milliseconds since the Unix epoch.
    pub(super) created_ms: i64,
    /// Updates since the last snapshot.
    pub(super) updates: u32,
}

impl Stored {
    /// Applies an update. A leader epoch or start offset of -1 leaves the field unchanged.
    pub(super) fn apply(&mut self, update: &State) {
        let State { summary, batches } = &mut self.state;
        if update.summary.leader_epoch != -1 {
            summary.leader_epoch = update.summary.leader_epoch;
        }
        if update.summary.start_offset != -1 {
            summary.start_offset = update.summary.start_offset;
        }
        summary.delivery_complete_count = update.summary.delivery_complete_count;
        batches.extend_from_slice(&update.batches);
        *batches = merge_batches(batches, summary.start_offset);
        self.updates = self.updates.saturating_add(1);
    }

    pub(super) fn snapshot(
        &self,
        key: &SharePartitionKey,
        written_ms: i64,
    ) -> Result<LogRecord, EncodeError> {
        let mut value = Vec::new();
        put_i16(&mut value, VALUE_VERSION);
        put_i32(&mut value, self.snapshot_epoch);
        put_i32(&mut value, self.state.summary.state_epoch);
        put_i32(&mut value, self.state.summary.leader_epoch);
        put_i64(&mut value, self.state.summary.start_offset);
        put_i64(&mut value, self.created_ms);
        put_i64(&mut value, written_ms);
        put_batches_and_count(&mut value, &self.state)?;
        record(SNAPSHOT, key, Some(value))
    }

    pub(super) fn update(&self, key: &SharePartitionKey, update: &State) -> Result<LogRecord, EncodeError> {
        let mut value = Vec::new();
        put_i16(&mut value, VALUE_VERSION);
        put_i32(&mut value, self.snapshot_epoch);
        put_i32(&mut value, update.summary.leader_epoch);
        put_i64(&mut value, update.summary.start_offset);
        put_batches_and_count(&mut value, update)?;
        record(UPDATE, key, Some(value))
    }
}

pub(super) fn tombstone(key: &SharePartitionKey) -> Result<LogRecord, EncodeError> {
    record(SNAPSHOT, key, None)
}

fn record(kind: i16, of: &SharePartitionKey, value: Option<Vec<u8>>) -> Result<LogRecord, EncodeError> {
    let mut key = Vec::new();
    put_i16(&mut key, kind);
    put_string(&mut key, &of.group_id)?;
    key.extend_from_slice(of.topic_id.as_bytes());
    put_i32(&mut key, of.partition);
    Ok(LogRecord { key: key.into(), value: value.map(Into::into) })
}

fn put_batches_and_count(out: &mut Vec<u8>, state: &State) -> Result<(), EncodeError> {
    put_compact_length(out, state.batches.len())?;
    for batch in &state.batches {
        put_i64(out, batch.first_offset);
        put_i64(out, batch.last_offset);
        out.extend_from_slice(&batch.delivery_state.to_be_bytes());
        put_i16(out, batch.delivery_count);
        put_tagged_field(out, None)?;
    }
    let count = state.summary.delivery_complete_count;
    let bytes = count.to_be_bytes();
    put_tagged_field(out, (count != -1).then_some((DELIVERY_COMPLETE_COUNT_TAG, bytes.as_slice())))
}

fn read_value(kind: i16, value: &[u8]) -> Result<Stored, DecodeError> {
    let mut value = Reader::new(value);
    match value.i16()? {
        VALUE_VERSION => {}
        version => return Err(DecodeError::Version(version)),
    }
    let snapshot_epoch = value.i32()?;
    let state_epoch = if kind == SNAPSHOT { value.i32()? } else { 0 };
    let (leader_epoch, start_offset) = (value.i32()?, value.i64()?);
    let (created_ms, _written_ms) = if kind == SNAPSHOT { (value.i64()?, value.i64()?) } else { (0, 0) };
    let mut batches = Vec::new();
    for _ in 0..value.compact_list_length()? {
        let (first_offset, last_offset) = (value.i64()?, value.i64()?);
        let (delivery_state, delivery_count) = (value.i8()?, value.i16()?);
        value.tagged_fields(|_, _| Ok(()))?;
        batches.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count });
    }
    let mut delivery_complete_count = -1;
    value.tagged_fields(|tag, field| {
        if tag == DELIVERY_COMPLETE_COUNT_TAG {
            delivery_complete_count = field.i32()?;
        }
        Ok(())
    })?;
    let summary = Summary { state_epoch, leader_epoch, start_offset, delivery_complete_count };
    Ok(Stored { state: State { summary, batches }, snapshot_epoch, created_ms, updates: 0 })
}

/// The state replayed from a partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct Replay {
    pub(super) partitions: BTreeMap<SharePartitionKey, Stored>,
    /// The log offset of each share partition's last snapshot.
    pub(super) snapshot_offsets: BTreeMap<SharePartitionKey, i64>,
    /// The offset after the last record.
    pub(super) end_offset: i64,
}

impl crate::Replay for Replay {
    type Error = DecodeError;

    fn record(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let mut key = Reader::new(key);
        let kind = key.i16()?;
        if ![SNAPSHOT, UPDATE].contains(&kind) {
            // Skip record types from later releases, as Kafka does.
            return Ok(());
        }
        let key = SharePartitionKey {
            group_id: key.string()?.into(),
            topic_id: key.uuid()?,
            partition: key.i32()?,
        };
        match (kind, value.map(|value| read_value(kind, value)).transpose()?) {
            (SNAPSHOT, Some(snapshot)) => {
                self.snapshot_offsets.insert(key.clone(), offset);
                self.partitions.insert(key, snapshot);
            }
            (SNAPSHOT, None) => {
                self.snapshot_offsets.remove(&key);
                self.partitions.remove(&key);
            }
            // Skip an update if no snapshot of its share partition has been replayed yet. The snapshot that
            // it builds on was deleted from the log, which happens only if a newer snapshot follows.
            (_, update) => {
                if let Some((stored, update)) = self.partitions.get_mut(&key).zip(update) {
                    stored.apply(&update.state);
                }
            }
        }
        self.end_offset = offset.saturating_add(1);
        Ok(())
    }

    /// Does nothing. `__share_group_state` has no transactional records, because producers cannot write to
    /// it.
    fn record_in_transaction(
        &mut self,
        _: i64,
        _: i64,
        _: &[u8],
        _: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        Ok(())
    }

    fn end_transaction(&mut self, _: i64, _: bool) {}
}
