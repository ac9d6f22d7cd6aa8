use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::codec::{
    DecodeError, EncodeError, Reader, put_compact_length, put_i16, put_i32, put_tagged_field, put_varint,
};

/// Partitions by topic id.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// Partitions by topic id, each with the epoch in which it was assigned to the member.
pub type HeldPartitions = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// A member's reconciliation state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MemberState {
    /// The member has its full target assignment for its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions first.
    UnrevokedPartitions,
    /// The member waits for other members to release partitions.
    UnreleasedPartitions,
    /// A state that Milena does not know, written by a newer version of Kafka.
    Unknown,
}

impl MemberState {
    fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::UnrevokedPartitions => 1,
            Self::UnreleasedPartitions => 2,
            Self::Unknown => 127,
        }
    }

    fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}

/// A member's current assignment and epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CurrentAssignment {
    /// The member epoch. It is -2 while a static member has left temporarily.
    pub epoch: i32,
    /// The previous member epoch, which the member still uses if it missed a response.
    pub previous_epoch: i32,
    /// The reconciliation state.
    pub state: MemberState,
    /// The partitions that the member may consume.
    pub assigned: HeldPartitions,
    /// The partitions pending revocation.
    pub revoking: HeldPartitions,
}

const VERSION: i16 = 0;
const EPOCHS_TAG: u32 = 0;

impl CurrentAssignment {
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(64);
        put_i16(&mut out, VERSION);
        put_i32(&mut out, self.epoch);
        put_i32(&mut out, self.previous_epoch);
        out.extend_from_slice(&self.state.code().to_be_bytes());
        put_held(&mut out, &self.assigned)?;
        put_held(&mut out, &self.revoking)?;
        put_tagged_field(&mut out, None)?;
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = versioned_reader(bytes, VERSION)?;
        let epoch = reader.i32()?;
        let previous_epoch = reader.i32()?;
        let state = MemberState::from_code(reader.i8()?);
        let assigned = read_held(&mut reader, epoch)?;
        let revoking = read_held(&mut reader, epoch)?;
        reader.tagged_fields(|_, _| Ok(()))?;
        Ok(Self { epoch, previous_epoch, state, assigned, revoking })
    }
}

/// Checks that the version at the start of a record's value is at most `latest`, and returns a reader for the
/// rest of the value.
pub(super) fn versioned_reader(bytes: &[u8], latest: i16) -> Result<Reader<'_>, DecodeError> {
    let mut reader = Reader::new(bytes);
    match reader.i16()? {
        version if (0..=latest).contains(&version) => Ok(reader),
        version => Err(DecodeError::Version(version)),
    }
}

fn put_held(out: &mut Vec<u8>, topics: &HeldPartitions) -> Result<(), EncodeError> {
    put_compact_length(out, topics.len())?;
    for (topic_id, partitions) in topics {
        out.extend_from_slice(topic_id.as_bytes());
        put_compact_length(out, partitions.len())?;
        partitions.keys().for_each(|partition| put_i32(out, *partition));
        let mut epochs = Vec::with_capacity(partitions.len() * 4 + 5);
        put_compact_length(&mut epochs, partitions.len())?;
        partitions.values().for_each(|epoch| put_i32(&mut epochs, *epoch));
        put_tagged_field(out, (!partitions.is_empty()).then_some((EPOCHS_TAG, &epochs)))?;
    }
    Ok(())
}

/// Reads assigned partitions. Records before Kafka 4.3 have no per-partition epochs, so the member epoch is
/// used.
fn read_held(reader: &mut Reader<'_>, member_epoch: i32) -> Result<HeldPartitions, DecodeError> {
    let mut topics = HeldPartitions::new();
    for _ in 0..reader.compact_list_length()? {
        let topic_id = reader.uuid()?;
        let partitions = read_list(reader)?;
        let mut epochs = Vec::new();
        reader.tagged_fields(|tag, field| {
            if tag == EPOCHS_TAG {
                epochs = read_list(field)?;
            }
            Ok(())
        })?;
        let epochs = epochs.into_iter().chain(std::iter::repeat(member_epoch));
        topics.entry(topic_id).or_default().extend(partitions.into_iter().zip(epochs));
    }
    Ok(topics)
}

fn read_list(reader: &mut Reader<'_>) -> Result<Vec<i32>, DecodeError> {
    let mut list = Vec::new();
    for _ in 0..reader.compact_length()?.unwrap_or(0) {
        list.push(reader.i32()?);
    }
    Ok(list)
}

/// Encodes a member's target assignment.
pub(super) fn encode_target(topics: &Partitions) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::with_capacity(64);
    put_i16(&mut out, VERSION);
    put_partitions(&mut out, topics)?;
    put_varint(&mut out, 0);
    Ok(out)
}

pub(super) fn decode_target(bytes: &[u8]) -> Result<Partitions, DecodeError> {
    let mut reader = versioned_reader(bytes, VERSION)?;
    let topics = read_partitions(&mut reader)?;
    reader.tagged_fields(|_, _| Ok(()))?;
    Ok(topics)
}

pub(super) fn put_partitions(out: &mut Vec<u8>, topics: &Partitions) -> Result<(), EncodeError> {
    put_compact_length(out, topics.len())?;
    for (topic_id, partitions) in topics {
        out.extend_from_slice(topic_id.as_bytes());
        put_compact_length(out, partitions.len())?;
        partitions.iter().for_each(|partition| put_i32(out, *partition));
        put_varint(out, 0);
    }
    Ok(())
}

pub(super) fn read_partitions(reader: &mut Reader<'_>) -> Result<Partitions, DecodeError> {
    let mut topics = Partitions::new();
    for _ in 0..reader.compact_list_length()? {
        let topic_id = reader.uuid()?;
        topics.entry(topic_id).or_default().extend(read_list(reader)?);
        reader.tagged_fields(|_, _| Ok(()))?;
    }
    Ok(topics)
}
