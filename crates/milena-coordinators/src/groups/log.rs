//! The records of `__consumer_offsets`, in Kafka's formats. A committed offset has one additional tagged field.
//!
//! A key starts with a 16-bit version that identifies the record type: 0 and 1 for a committed offset, 2 for
//! a classic group, 3 to 8 and 16 for a consumer-protocol group, 10 to 15 for a share group, and 17 and above
//! for a Streams group. A value starts with its own format version. A record without a value is a tombstone.
//!
//! The formats are Kafka's schemas `OffsetCommitKey`, `OffsetCommitValue`, `GroupMetadataKey`,
//! `GroupMetadataValue`, `ConsumerGroup…`, `ShareGroup…` and `StreamsGroup…`.

mod assignment;
pub(crate) mod codec;
mod consumer_group;
mod consumer_member;
mod group_metadata;
mod offset_commit;
mod share_group;
pub mod streams;

use std::sync::Arc;

use bytes::Bytes;

use codec::{Reader, put_i16, put_string};
use streams::StreamsRecord;

pub use assignment::{CurrentAssignment, HeldPartitions, MemberState, Partitions};
pub use codec::{DecodeError, EncodeError};
pub use consumer_group::{ConsumerRecord, GroupEpoch, ResolvedRegex, TargetEpoch};
pub use consumer_member::{ClassicMember, MemberMetadata, Subscription};
pub use group_metadata::{GroupValue, MemberValue};
pub use offset_commit::{OffsetKey, OffsetValue};
pub use share_group::{NamedPartitions, ShareAssignment, ShareMember, ShareRecord, StatePartitions};

use crate::LogRecord;

const OFFSET_KEY_OLD: i16 = 0;
const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;

/// One record of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A committed offset or its tombstone.
    Offset {
        /// The group, topic and partition.
        key: OffsetKey,
        /// The offset, or `None` for a tombstone.
        value: Option<OffsetValue>,
    },
    /// A generation of a classic group, or its tombstone.
    Group {
        /// The group id.
        group_id: Arc<str>,
        /// The generation, or `None` for a tombstone.
        value: Option<GroupValue>,
    },
    /// A record of a consumer-protocol group.
    Consumer {
        /// The group id.
        group_id: Arc<str>,
        /// The decoded record.
        record: ConsumerRecord,
    },
    /// A record of a share group.
    Share {
        /// The group id.
        group_id: Arc<str>,
        /// The decoded record.
        record: ShareRecord,
    },
    /// A record of a Streams group.
    Streams {
        /// The group id.
        group_id: Arc<str>,
        /// The decoded record.
        record: StreamsRecord,
    },
    /// A record of an unknown type, which the coordinator ignores.
    Unknown {
        /// The version in the record's key, which identifies the record type.
        key_version: i16,
    },
}

impl Record {
    /// Encodes the record.
    ///
    /// # Errors
    /// A string, list or byte field is longer than its format can hold, or the record is unknown.
    pub fn encode(&self) -> Result<LogRecord, EncodeError> {
        let mut key = Vec::new();
        let value = match self {
            Self::Offset { key: offset_key, value } => {
                put_i16(&mut key, OFFSET_KEY);
                offset_key.encode(&mut key)?;
                value.as_ref().map(OffsetValue::encode).transpose()?
            }
            Self::Group { group_id, value } => {
                put_i16(&mut key, GROUP_KEY);
                put_string(&mut key, group_id)?;
                value.as_ref().map(GroupValue::encode).transpose()?
            }
            Self::Consumer { group_id, record } => record.encode(group_id, &mut key)?,
            Self::Share { group_id, record } => record.encode(group_id, &mut key)?,
            Self::Streams { group_id, record } => record.encode(group_id, &mut key)?,
            Self::Unknown { .. } => return Err(EncodeError),
        };
        Ok(LogRecord { key: Bytes::from(key), value: value.map(Bytes::from) })
    }

    /// Reads a record of the log.
    ///
    /// # Errors
    /// The key or value is truncated, has invalid UTF-8, or has an unsupported value version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(key);
        match reader.i16()? {
            OFFSET_KEY_OLD | OFFSET_KEY => Ok(Self::Offset {
                key: OffsetKey::decode(&mut reader)?,
                value: value.map(OffsetValue::decode).transpose()?,
            }),
            GROUP_KEY => Ok(Self::Group {
                group_id: reader.string()?.into(),
                value: value.map(GroupValue::decode).transpose()?,
            }),
            key_version => {
                if let Some((group_id, record)) = ConsumerRecord::decode(key_version, &mut reader, value)? {
                    return Ok(Self::Consumer { group_id, record });
                }
                if let Some((group_id, record)) = ShareRecord::decode(key_version, &mut reader, value)? {
                    return Ok(Self::Share { group_id, record });
                }
                if let Some((group_id, record)) = StreamsRecord::decode(key_version, &mut reader, value)? {
                    return Ok(Self::Streams { group_id, record });
                }
                Ok(Self::Unknown { key_version })
            }
        }
    }
}

#[cfg(test)]
mod tests;
