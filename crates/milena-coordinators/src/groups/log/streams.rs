//! The records of a Streams group, in Kafka's `StreamsGroup…` schemas.

mod member;
mod tasks;
mod topology;

use std::sync::Arc;

pub use member::{Endpoint, MemberMetadata};
pub use tasks::{CurrentTasks, HeldTasks, MemberState, Role, Task, Tasks, by_subtopology};
pub use topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

use super::TargetEpoch;
use super::assignment::versioned_reader;
use super::codec::{
    DecodeError, EncodeError, Reader, put_compact_length, put_compact_string, put_i16, put_i32, put_i64,
    put_string, put_varint,
};

/// A record of a Streams group. A `None` value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamsRecord {
    /// The group epoch.
    Epoch(Option<GroupEpoch>),
    /// The application's topology.
    Topology(Option<Arc<Topology>>),
    /// A member's metadata.
    Member(Arc<str>, Option<Box<MemberMetadata>>),
    /// The target assignment epoch.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Tasks>),
    /// A member's current assignment.
    Current(Arc<str>, Option<CurrentTasks>),
}

/// Key-value pairs.
pub type Pairs = Vec<(String, String)>;

/// The epoch of a Streams group, with the topic metadata and config that it is based on. A change to either
/// bumps the epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEpoch {
    /// The epoch, which is bumped whenever tasks must be reassigned.
    pub epoch: i32,
    /// A hash that detects changes to the topology's topics.
    pub metadata_hash: i64,
    /// The epoch of the Streams topology if it passed validation: all of its topics exist and have consistent
    /// partition counts. Otherwise `None`.
    pub validated_topology: Option<i32>,
    /// The assignor's configuration.
    pub settings: Pairs,
}

const EPOCH: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

const VERSION: i16 = 0;

const VALIDATED_TAG: u32 = 0;
const SETTINGS_TAG: u32 = 1;

impl StreamsRecord {
    /// Appends the record's encoded key to `key`, and returns the encoded value (`None` for a tombstone).
    pub(super) fn encode(&self, group_id: &str, key: &mut Vec<u8>) -> Result<Option<Vec<u8>>, EncodeError> {
        let (version, member_id, value) = match self {
            Self::Epoch(value) => (EPOCH, None, value.as_ref().map(GroupEpoch::encode)),
            Self::Topology(value) => (TOPOLOGY, None, value.as_deref().map(Topology::encode)),
            Self::Member(id, value) => (MEMBER, Some(id), value.as_deref().map(MemberMetadata::encode)),
            Self::TargetEpoch(value) => (TARGET_EPOCH, None, value.as_ref().map(TargetEpoch::encode)),
            Self::Target(id, value) => (TARGET, Some(id), value.as_ref().map(tasks::encode_target)),
            Self::Current(id, value) => (CURRENT, Some(id), value.as_ref().map(CurrentTasks::encode)),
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
        if key_version != EPOCH && !(MEMBER..=TOPOLOGY).contains(&key_version) {
            return Ok(None);
        }
        let group_id: Arc<str> = key.string()?.into();
        let record = match key_version {
            EPOCH => Self::Epoch(value.map(GroupEpoch::decode).transpose()?),
            TOPOLOGY => Self::Topology(value.map(Topology::decode).transpose()?.map(Arc::new)),
            MEMBER => Self::Member(
                key.string()?.into(),
                value.map(MemberMetadata::decode).transpose()?.map(Box::new),
            ),
            TARGET_EPOCH => Self::TargetEpoch(value.map(TargetEpoch::decode).transpose()?),
            TARGET => Self::Target(key.string()?.into(), value.map(tasks::decode_target).transpose()?),
            _ => Self::Current(key.string()?.into(), value.map(CurrentTasks::decode).transpose()?),
        };
        Ok(Some((group_id, record)))
    }
}

impl GroupEpoch {
    fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = begin_value();
        put_i32(&mut out, self.epoch);
        put_i64(&mut out, self.metadata_hash);
        put_varint(&mut out, 1 + u32::from(self.validated_topology.is_some()));
        if let Some(epoch) = self.validated_topology {
            put_tag(&mut out, VALIDATED_TAG, &epoch.to_be_bytes())?;
        }
        let mut settings = Vec::new();
        put_pairs(&mut settings, &self.settings)?;
        put_tag(&mut out, SETTINGS_TAG, &settings)?;
        Ok(out)
    }

    /// Decodes the record's value. Ignores the tagged fields that Kafka writes for its topology description
    /// plugin, because Milena has no such plugin.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let (epoch, metadata_hash) = (reader.i32()?, reader.i64()?);
        let (mut validated_topology, mut settings) = (None, Pairs::new());
        reader.tagged_fields(|tag, field| {
            match tag {
                VALIDATED_TAG => validated_topology = Some(field.i32()?).filter(|epoch| *epoch != -1),
                SETTINGS_TAG => settings = read_pairs(field)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self { epoch, metadata_hash, validated_topology, settings })
    }
}

fn begin_value() -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    put_i16(&mut out, VERSION);
    out
}

/// Ends a struct that has no tagged fields.
fn end_struct(out: &mut Vec<u8>) {
    put_varint(out, 0);
}

fn skip_tags(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    reader.tagged_fields(|_, _| Ok(()))
}

fn put_tag(out: &mut Vec<u8>, tag: u32, value: &[u8]) -> Result<(), EncodeError> {
    put_varint(out, tag);
    put_varint(out, u32::try_from(value.len()).map_err(|_| EncodeError)?);
    out.extend_from_slice(value);
    Ok(())
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: &[T],
    put: fn(&mut Vec<u8>, &T) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    put_compact_length(out, items.len())?;
    items.iter().try_for_each(|item| put(out, item))
}

/// Reads a list, treating null as empty.
fn read_list<T>(
    reader: &mut Reader<'_>,
    read: fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut items = Vec::new();
    for _ in 0..reader.compact_length()?.unwrap_or(0) {
        items.push(read(reader)?);
    }
    Ok(items)
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    reader.compact_string().map(str::to_owned)
}

fn put_pairs(out: &mut Vec<u8>, pairs: &[(String, String)]) -> Result<(), EncodeError> {
    put_list(out, pairs, |out, (key, value)| {
        put_compact_string(out, key)?;
        put_compact_string(out, value)?;
        end_struct(out);
        Ok(())
    })
}

fn read_pairs(reader: &mut Reader<'_>) -> Result<Pairs, DecodeError> {
    read_list(reader, |reader| {
        let pair = (read_text(reader)?, read_text(reader)?);
        skip_tags(reader)?;
        Ok(pair)
    })
}
