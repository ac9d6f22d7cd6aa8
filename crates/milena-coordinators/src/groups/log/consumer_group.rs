use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignment::{CurrentAssignment, Partitions, decode_target, encode_target, versioned_reader};
use super::codec::{
    DecodeError, EncodeError, Reader, put_compact_length, put_compact_string, put_i16, put_i32, put_i64,
    put_string, put_tagged_field,
};
use super::consumer_member::MemberMetadata;

/// A record of a consumer-protocol group. A `None` value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerRecord {
    /// The group epoch.
    Epoch(Option<GroupEpoch>),
    /// Partition metadata written by Kafka 4.0. It is never read, only deleted.
    PartitionMetadata {
        /// Whether the record is a tombstone.
        is_gone: bool,
    },
    /// A member's metadata.
    Member(Arc<str>, Option<MemberMetadata>),
    /// The target assignment epoch.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Partitions>),
    /// A member's current assignment.
    Current(Arc<str>, Option<CurrentAssignment>),
    /// The topics that match a subscribed regular expression.
    Regex(Arc<str>, Option<ResolvedRegex>),
}

/// The epoch of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupEpoch {
    /// The epoch, which is bumped whenever partitions must be reassigned.
    pub epoch: i32,
    /// A hash that detects changes to the subscribed topics. 0 for no topics.
    pub metadata_hash: i64,
}

/// The epoch of a target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetEpoch {
    /// The group epoch for which the assignment was computed.
    pub epoch: i32,
    /// When the target assignment was computed, in milliseconds since the Unix epoch. 0 if unknown.
    pub timestamp_ms: i64,
}

/// The topics that a regular expression matches.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResolvedRegex {
    /// The topic names.
    pub topics: BTreeSet<String>,
    /// The metadata version that the expression was resolved against.
    pub version: i64,
    /// When the regular expression was resolved, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

const EPOCH: i16 = 3;
const PARTITION_METADATA: i16 = 4;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

const VERSION: i16 = 0;

impl ConsumerRecord {
    /// Appends the record's encoded key to `key`, and returns the encoded value (`None` for a tombstone).
    pub(super) fn encode(&self, group_id: &str, key: &mut Vec<u8>) -> Result<Option<Vec<u8>>, EncodeError> {
        let (version, name, value) = match self {
            Self::Epoch(value) => (EPOCH, None, value.as_ref().map(GroupEpoch::encode)),
            Self::PartitionMetadata { is_gone: true } => (PARTITION_METADATA, None, None),
            Self::PartitionMetadata { is_gone: false } => return Err(EncodeError),
            Self::Member(id, value) => (MEMBER, Some(id), value.as_ref().map(MemberMetadata::encode)),
            Self::TargetEpoch(value) => (TARGET_EPOCH, None, value.as_ref().map(TargetEpoch::encode)),
            Self::Target(id, value) => (TARGET, Some(id), value.as_ref().map(encode_target)),
            Self::Current(id, value) => (CURRENT, Some(id), value.as_ref().map(CurrentAssignment::encode)),
            Self::Regex(regex, value) => (REGEX, Some(regex), value.as_ref().map(ResolvedRegex::encode)),
        };
        put_i16(key, version);
        put_string(key, group_id)?;
        if let Some(name) = name {
            put_string(key, name)?;
        }
        value.transpose()
    }

    /// Decodes the group id and record, or returns `None` for another record type.
    pub(super) fn decode(
        key_version: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<(Arc<str>, Self)>, DecodeError> {
        if !(EPOCH..=CURRENT).contains(&key_version) && key_version != REGEX {
            return Ok(None);
        }
        let group_id: Arc<str> = key.string()?.into();
        let record = match key_version {
            EPOCH => Self::Epoch(value.map(GroupEpoch::decode).transpose()?),
            PARTITION_METADATA => Self::PartitionMetadata { is_gone: value.is_none() },
            MEMBER => Self::Member(key.string()?.into(), value.map(MemberMetadata::decode).transpose()?),
            TARGET_EPOCH => Self::TargetEpoch(value.map(TargetEpoch::decode).transpose()?),
            TARGET => Self::Target(key.string()?.into(), value.map(decode_target).transpose()?),
            CURRENT => Self::Current(key.string()?.into(), value.map(CurrentAssignment::decode).transpose()?),
            _ => Self::Regex(key.string()?.into(), value.map(ResolvedRegex::decode).transpose()?),
        };
        Ok(Some((group_id, record)))
    }
}

impl GroupEpoch {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        encode_epoch(self.epoch, self.metadata_hash)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (epoch, metadata_hash) = decode_epoch(bytes)?;
        Ok(Self { epoch, metadata_hash })
    }
}

impl TargetEpoch {
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        encode_epoch(self.epoch, self.timestamp_ms)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (epoch, timestamp_ms) = decode_epoch(bytes)?;
        Ok(Self { epoch, timestamp_ms })
    }
}

/// The tag of the metadata hash in a group epoch record, and of the timestamp in a target epoch record. The
/// tagged field is omitted if its value is 0.
const HASH_OR_TIMESTAMP_TAG: u32 = 0;

fn encode_epoch(epoch: i32, number: i64) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::with_capacity(17);
    put_i16(&mut out, VERSION);
    put_i32(&mut out, epoch);
    let bytes = number.to_be_bytes();
    put_tagged_field(&mut out, (number != 0).then_some((HASH_OR_TIMESTAMP_TAG, &bytes)))?;
    Ok(out)
}

fn decode_epoch(bytes: &[u8]) -> Result<(i32, i64), DecodeError> {
    let mut reader = versioned_reader(bytes, VERSION)?;
    let epoch = reader.i32()?;
    let mut number = 0;
    reader.tagged_fields(|tag, field| {
        if tag == HASH_OR_TIMESTAMP_TAG {
            number = field.i64()?;
        }
        Ok(())
    })?;
    Ok((epoch, number))
}

impl ResolvedRegex {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(64);
        put_i16(&mut out, VERSION);
        put_compact_length(&mut out, self.topics.len())?;
        for topic in &self.topics {
            put_compact_string(&mut out, topic)?;
        }
        put_i64(&mut out, self.version);
        put_i64(&mut out, self.timestamp_ms);
        put_tagged_field(&mut out, None)?;
        Ok(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let mut topics = BTreeSet::new();
        for _ in 0..reader.compact_list_length()? {
            topics.insert(reader.compact_string()?.to_owned());
        }
        let resolved = Self { topics, version: reader.i64()?, timestamp_ms: reader.i64()? };
        reader.tagged_fields(|_, _| Ok(()))?;
        Ok(resolved)
    }
}
