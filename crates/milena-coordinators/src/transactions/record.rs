//! The records of `__transaction_state`, as Kafka writes them.
//!
//! The key is version 0 followed by the transactional id. The value is `TransactionLogValue`, version 0 or 1.
//! Milena writes version 1, which Kafka 3.8 and later can read, and adds tagged fields of its own to
//! Kafka's.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use super::{Anchor, Generation, Producer, Receipt, State, Topics, Transaction, safeguards::Safeguards};
use crate::{
    LogRecord,
    groups::log::{
        DecodeError, EncodeError,
        codec::{Reader, put_compact_string, put_i16, put_i32, put_i64, put_string, put_varint},
    },
};

const KEY: i16 = 0;
const VALUE: i16 = 1;

const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const GENERATION: u32 = 2;
/// Numbers of the tagged fields that Milena adds for [`Transaction::marker_epoch`] and
/// [`Transaction::last_epoch`]. Kafka skips these fields.
const MARKER_EPOCH: u32 = 0x4d49;
const LAST_EPOCH: u32 = 0x4d4a;
/// Number of the empty tagged field that is present if [`Transaction::is_in_doubt`] is set. Earlier Milena
/// versions skip it.
const IN_DOUBT: u32 = 0x4d4b;
/// Number of the tagged field for [`Transaction::anchor`], which identifies the transaction at a mirror's
/// source. It holds a start time, topic, partition and offset. The topic is empty if the anchor has no
/// position. Earlier Milena versions skip the field.
const ANCHOR: u32 = 0x4d4c;
/// Number of the tagged field with the receipts that have arrived since the previous record, 8 bytes each.
/// Earlier Milena versions skip it.
const RECEIPTS: u32 = 0x4d4d;
/// Numbers of the tagged field for [`Safeguards::first_epoch`], and of the empty one that is present if
/// [`Safeguards::has_lost_records`] is set. Earlier Milena versions skip them.
const FIRST_EPOCH: u32 = 0x4d4e;
const LOST_RECORDS: u32 = 0x4d4f;

/// The first `transaction.version` in which each transaction has its own epoch.
const EPOCH_PER_TRANSACTION: i16 = 2;

/// Encodes a record. `None` produces a tombstone.
pub(super) fn encode(
    id: &str,
    transaction: Option<&Transaction>,
    receipts: &[Receipt],
    safeguards: Safeguards,
) -> Result<LogRecord, EncodeError> {
    let mut key = Vec::new();
    put_i16(&mut key, KEY);
    put_string(&mut key, id)?;
    let value = transaction.map(|transaction| value(transaction, receipts, safeguards)).transpose()?;
    Ok(LogRecord { key: Bytes::from(key), value: value.map(Bytes::from) })
}

fn value(
    transaction: &Transaction,
    receipts: &[Receipt],
    safeguards: Safeguards,
) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::new();
    put_i16(&mut out, VALUE);
    put_i64(&mut out, transaction.producer.id);
    put_i16(&mut out, transaction.producer.epoch);
    put_i32(&mut out, transaction.timeout_ms);
    out.extend((transaction.state as i8).to_be_bytes());
    match transaction.state {
        State::Empty => put_varint(&mut out, 0),
        _ => put_topics(&mut out, &transaction.partitions)?,
    }
    put_i64(&mut out, transaction.updated_ms);
    put_i64(&mut out, transaction.started_ms);
    let id = |id: i64| (id != -1).then(|| id.to_be_bytes().to_vec());
    let generation = (transaction.generation == Generation::EpochPerTransaction)
        .then(|| EPOCH_PER_TRANSACTION.to_be_bytes().to_vec());
    let marker_epoch =
        (transaction.marker_epoch >= 0).then(|| transaction.marker_epoch.to_be_bytes().to_vec());
    let last_epoch = (transaction.last_epoch >= 0).then(|| transaction.last_epoch.to_be_bytes().to_vec());
    let fields = [
        (PREVIOUS_ID, id(transaction.previous_id)),
        (NEXT_ID, id(transaction.next_id)),
        (GENERATION, generation),
        (MARKER_EPOCH, marker_epoch),
        (LAST_EPOCH, last_epoch),
        (IN_DOUBT, transaction.is_in_doubt.then(Vec::new)),
        (ANCHOR, transaction.anchor.as_deref().map(encode_anchor).transpose()?),
        (RECEIPTS, (!receipts.is_empty()).then(|| receipts.iter().flat_map(|it| it.to_be_bytes()).collect())),
        (FIRST_EPOCH, safeguards.first_epoch.map(|epoch| epoch.to_be_bytes().to_vec())),
        (LOST_RECORDS, safeguards.has_lost_records.then(Vec::new)),
    ];
    let fields: Vec<(u32, Vec<u8>)> =
        fields.into_iter().filter_map(|(tag, field)| Some((tag, field?))).collect();
    put_varint(&mut out, count(fields.len())?);
    for (tag, field) in fields {
        put_varint(&mut out, tag);
        put_varint(&mut out, count(field.len())?);
        out.extend(field);
    }
    Ok(out)
}

fn encode_anchor(anchor: &Anchor) -> Result<Vec<u8>, EncodeError> {
    let (topic, index, offset) = anchor.position.clone().unwrap_or_else(|| ("".into(), -1, -1));
    let mut out = Vec::new();
    put_i64(&mut out, anchor.started_ms);
    put_compact_string(&mut out, &topic)?;
    put_i32(&mut out, index);
    put_i64(&mut out, offset);
    Ok(out)
}

fn decode_anchor(reader: &mut Reader<'_>) -> Result<Anchor, DecodeError> {
    let (started_ms, topic) = (reader.i64()?, reader.compact_string()?);
    let (index, offset) = (reader.i32()?, reader.i64()?);
    Ok(Anchor { started_ms, position: (!topic.is_empty()).then(|| (topic.into(), index, offset)) })
}

fn count(length: usize) -> Result<u32, EncodeError> {
    u32::try_from(length).map_err(|_| EncodeError)
}

fn put_topics(out: &mut Vec<u8>, topics: &Topics) -> Result<(), EncodeError> {
    put_varint(out, count(topics.len())?.saturating_add(1));
    for (topic, partitions) in topics {
        put_compact_string(out, topic)?;
        put_varint(out, count(partitions.len())?.saturating_add(1));
        partitions.iter().for_each(|partition| put_i32(out, *partition));
        put_varint(out, 0);
    }
    Ok(())
}

/// Returns the transactional id in a key, or `None` for other record types.
pub(super) fn decode_key(key: &[u8]) -> Result<Option<Arc<str>>, DecodeError> {
    let mut reader = Reader::new(key);
    match reader.i16()? {
        KEY => Ok(Some(reader.string()?.into())),
        _ => Ok(None),
    }
}

/// Reads a value of any version that Kafka writes, with its receipts and safeguards.
pub(super) fn decode(value: &[u8]) -> Result<(Transaction, Vec<Receipt>, Safeguards), DecodeError> {
    let (mut reader, mut receipts, mut safeguards) = (Reader::new(value), Vec::new(), Safeguards::default());
    let version = reader.i16()?;
    if !(0..=VALUE).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let producer = Producer { id: reader.i64()?, epoch: reader.i16()? };
    let mut read = Transaction::new(producer.id, reader.i32()?);
    read.producer = producer;
    let state = reader.i8()?;
    let known = State::ALL.into_iter().find(|known| *known as i8 == state);
    read.state = known.ok_or(DecodeError::Version(state.into()))?;
    read.partitions = if version == 0 { topics(&mut reader)? } else { compact_topics(&mut reader)? };
    read.updated_ms = reader.i64()?;
    read.started_ms = reader.i64()?;
    if version == 0 {
        return Ok((read, receipts, safeguards));
    }
    reader.tagged_fields(|tag, field| {
        match tag {
            PREVIOUS_ID => read.previous_id = field.i64()?,
            NEXT_ID => read.next_id = field.i64()?,
            GENERATION if field.i16()? >= EPOCH_PER_TRANSACTION => {
                read.generation = Generation::EpochPerTransaction;
            }
            MARKER_EPOCH => read.marker_epoch = field.i32()?,
            LAST_EPOCH => read.last_epoch = field.i16()?,
            IN_DOUBT => read.is_in_doubt = true,
            ANCHOR => read.anchor = Some(Box::new(decode_anchor(field)?)),
            RECEIPTS => receipts.extend(std::iter::from_fn(|| field.i64().ok())),
            FIRST_EPOCH => safeguards.first_epoch = Some(field.i32()?),
            LOST_RECORDS => safeguards.has_lost_records = true,
            _ => {}
        }
        Ok(())
    })?;
    Ok((read, receipts, safeguards))
}

fn topics(reader: &mut Reader<'_>) -> Result<Topics, DecodeError> {
    let mut topics = Topics::new();
    // A null list has length -1 and reads as empty.
    for _ in 0..reader.i32()? {
        let topic = reader.string()?.into();
        let count = reader.i32()?;
        topics.insert(topic, partitions(reader, i64::from(count))?);
    }
    Ok(topics)
}

fn compact_topics(reader: &mut Reader<'_>) -> Result<Topics, DecodeError> {
    let mut topics = Topics::new();
    for _ in 0..reader.compact_length()?.unwrap_or(0) {
        let topic = reader.compact_string()?.into();
        let count = reader.compact_list_length()?;
        topics.insert(topic, partitions(reader, i64::try_from(count).unwrap_or(i64::MAX))?);
        reader.tagged_fields(|_, _| Ok(()))?;
    }
    Ok(topics)
}

fn partitions(reader: &mut Reader<'_>, count: i64) -> Result<BTreeSet<i32>, DecodeError> {
    let mut partitions = BTreeSet::new();
    for _ in 0..count {
        partitions.insert(reader.i32()?);
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests;
