use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assignment::{
    Partitions, decode_target, encode_target, put_partitions, read_partitions, versioned_reader,
};
use super::codec::{
    DecodeError, EncodeError, Reader, put_compact_length, put_compact_nullable_string, put_compact_string,
    put_i16, put_i32, put_i64, put_string, put_varint,
};
use super::consumer_group::{GroupEpoch, TargetEpoch};

/// A record of a share group. A `None` value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareRecord {
    /// The group epoch.
    Epoch(Option<GroupEpoch>),
    /// A member's metadata.
    Member(Arc<str>, Option<ShareMember>),
    /// The target assignment epoch.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Partitions>),
    /// A member's current assignment.
    Current(Arc<str>, Option<ShareAssignment>),
    /// The partitions that have state in `__share_group_state`.
    StatePartitions(Option<StatePartitions>),
}

/// The metadata of a share group member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareMember {
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The client's id.
    pub client_id: String,
    /// The client's address, as Kafka prints it.
    pub client_host: String,
    /// The subscribed topics. Members with equal subscriptions share one set.
    pub topics: Arc<BTreeSet<String>>,
}

/// The current assignment and epoch of a share group member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareAssignment {
    /// The member epoch.
    pub epoch: i32,
    /// The previous member epoch, which the member still uses if it missed a response.
    pub previous_epoch: i32,
    /// The partitions that the member may consume.
    pub assigned: Partitions,
}

/// The topic partitions for which a share group has, or may have, delivery state in `__share_group_state`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatePartitions {
    /// Partitions whose initialization in `__share_group_state` has begun. They may have state there, which
    /// must be deleted with the group.
    pub initializing: NamedPartitions,
    /// Partitions whose state is initialized in `__share_group_state`. Only these are assigned to members.
    pub initialized: NamedPartitions,
    /// The ids and names of topics whose state in `__share_group_state` is being deleted and may still exist.
    pub deleting: BTreeMap<Uuid, String>,
}

/// Name and partitions of topics, by id.
pub type NamedPartitions = BTreeMap<Uuid, (String, BTreeSet<i32>)>;

const MEMBER: i16 = 10;
const EPOCH: i16 = 11;
const TARGET_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const STATE_PARTITIONS: i16 = 15;

const VERSION: i16 = 0;
/// The only member state, because share group members never revoke partitions.
const STABLE: u8 = 0;
const NO_TAGGED_FIELDS: u32 = 0;

impl ShareRecord {
    /// Appends the record's encoded key to `key`, and returns the encoded value (`None` for a tombstone).
    pub(super) fn encode(&self, group_id: &str, key: &mut Vec<u8>) -> Result<Option<Vec<u8>>, EncodeError> {
        let (version, member_id, value) = match self {
            Self::Epoch(value) => (EPOCH, None, value.map(|epoch| Ok(encode_epoch(epoch)))),
            Self::Member(id, value) => (MEMBER, Some(id), value.as_ref().map(ShareMember::encode)),
            Self::TargetEpoch(value) => (TARGET_EPOCH, None, value.as_ref().map(TargetEpoch::encode)),
            Self::Target(id, value) => (TARGET, Some(id), value.as_ref().map(encode_target)),
            Self::Current(id, value) => (CURRENT, Some(id), value.as_ref().map(ShareAssignment::encode)),
            Self::StatePartitions(value) => {
                (STATE_PARTITIONS, None, value.as_ref().map(StatePartitions::encode))
            }
        };
        put_i16(key, version);
        put_string(key, group_id)?;
        if let Some(member_id) = member_id {
            put_string(key, member_id)?;
        }
        value.transpose()
    }

    /// Decodes the group id and record, or returns `None` for another record type.
    pub(super) fn decode(
        key_version: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<(Arc<str>, Self)>, DecodeError> {
        if !(MEMBER..=STATE_PARTITIONS).contains(&key_version) {
            return Ok(None);
        }
        let group_id: Arc<str> = key.string()?.into();
        let record = match key_version {
            MEMBER => Self::Member(key.string()?.into(), value.map(ShareMember::decode).transpose()?),
            EPOCH => Self::Epoch(value.map(decode_epoch).transpose()?),
            TARGET_EPOCH => Self::TargetEpoch(value.map(TargetEpoch::decode).transpose()?),
            TARGET => Self::Target(key.string()?.into(), value.map(decode_target).transpose()?),
            CURRENT => Self::Current(key.string()?.into(), value.map(ShareAssignment::decode).transpose()?),
            _ => Self::StatePartitions(value.map(StatePartitions::decode).transpose()?),
        };
        Ok(Some((group_id, record)))
    }
}

/// Encodes the group epoch and the metadata hash. Unlike in a consumer group record, the hash is not a tagged
/// field.
fn encode_epoch(epoch: GroupEpoch) -> Vec<u8> {
    let mut out = Vec::with_capacity(15);
    put_i16(&mut out, VERSION);
    put_i32(&mut out, epoch.epoch);
    put_i64(&mut out, epoch.metadata_hash);
    put_varint(&mut out, NO_TAGGED_FIELDS);
    out
}

fn decode_epoch(bytes: &[u8]) -> Result<GroupEpoch, DecodeError> {
    let mut reader = versioned_reader(bytes, VERSION)?;
    let epoch = GroupEpoch { epoch: reader.i32()?, metadata_hash: reader.i64()? };
    reader.tagged_fields(|_, _| Ok(()))?;
    Ok(epoch)
}

impl ShareMember {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(96);
        put_i16(&mut out, VERSION);
        put_compact_nullable_string(&mut out, self.rack_id.as_deref())?;
        put_compact_string(&mut out, &self.client_id)?;
        put_compact_string(&mut out, &self.client_host)?;
        put_compact_length(&mut out, self.topics.len())?;
        for topic in self.topics.iter() {
            put_compact_string(&mut out, topic)?;
        }
        put_varint(&mut out, NO_TAGGED_FIELDS);
        Ok(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let rack_id = reader.compact_nullable_string()?.map(str::to_owned);
        let client_id = reader.compact_string()?.to_owned();
        let client_host = reader.compact_string()?.to_owned();
        let mut topics = BTreeSet::new();
        for _ in 0..reader.compact_list_length()? {
            topics.insert(reader.compact_string()?.to_owned());
        }
        reader.tagged_fields(|_, _| Ok(()))?;
        Ok(Self { rack_id, client_id, client_host, topics: Arc::new(topics) })
    }
}

impl ShareAssignment {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(48);
        put_i16(&mut out, VERSION);
        put_i32(&mut out, self.epoch);
        put_i32(&mut out, self.previous_epoch);
        out.push(STABLE);
        put_partitions(&mut out, &self.assigned)?;
        put_varint(&mut out, NO_TAGGED_FIELDS);
        Ok(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let (epoch, previous_epoch, _state) = (reader.i32()?, reader.i32()?, reader.i8()?);
        let assigned = read_partitions(&mut reader)?;
        reader.tagged_fields(|_, _| Ok(()))?;
        Ok(Self { epoch, previous_epoch, assigned })
    }
}

impl StatePartitions {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(96);
        put_i16(&mut out, VERSION);
        for topics in [&self.initializing, &self.initialized] {
            put_compact_length(&mut out, topics.len())?;
            for (topic_id, (name, partitions)) in topics {
                out.extend_from_slice(topic_id.as_bytes());
                put_compact_string(&mut out, name)?;
                put_compact_length(&mut out, partitions.len())?;
                partitions.iter().for_each(|partition| put_i32(&mut out, *partition));
                put_varint(&mut out, NO_TAGGED_FIELDS);
            }
        }
        put_compact_length(&mut out, self.deleting.len())?;
        for (topic_id, name) in &self.deleting {
            out.extend_from_slice(topic_id.as_bytes());
            put_compact_string(&mut out, name)?;
            put_varint(&mut out, NO_TAGGED_FIELDS);
        }
        put_varint(&mut out, NO_TAGGED_FIELDS);
        Ok(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let mut read = Self::default();
        for topics in [&mut read.initializing, &mut read.initialized] {
            for _ in 0..reader.compact_list_length()? {
                let (topic_id, name) = (reader.uuid()?, reader.compact_string()?.to_owned());
                let mut partitions = BTreeSet::new();
                for _ in 0..reader.compact_list_length()? {
                    partitions.insert(reader.i32()?);
                }
                reader.tagged_fields(|_, _| Ok(()))?;
                topics.insert(topic_id, (name, partitions));
            }
        }
        for _ in 0..reader.compact_list_length()? {
            read.deleting.insert(reader.uuid()?, reader.compact_string()?.to_owned());
            reader.tagged_fields(|_, _| Ok(()))?;
        }
        reader.tagged_fields(|_, _| Ok(()))?;
        Ok(read)
    }
}
