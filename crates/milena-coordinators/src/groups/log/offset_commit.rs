use std::sync::Arc;

use uuid::Uuid;

use super::codec::{
    DecodeError, EncodeError, Reader, put_compact_string, put_i16, put_i32, put_i64, put_string, put_varint,
};

/// The key of a committed offset.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OffsetKey {
    /// The group id.
    pub group_id: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
}

impl OffsetKey {
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        put_string(out, &self.group_id)?;
        put_string(out, &self.topic)?;
        put_i32(out, self.partition);
        Ok(())
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            group_id: reader.string()?.into(),
            topic: reader.string()?.into(),
            partition: reader.i32()?,
        })
    }
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetValue {
    /// The next offset that the group will consume.
    pub offset: i64,
    /// The leader epoch of the last consumed record (KIP-320), or -1 if the client sent none.
    pub leader_epoch: i32,
    /// The client's metadata string.
    pub metadata: String,
    /// When the offset was committed, in milliseconds since the Unix epoch.
    pub commit_timestamp_ms: i64,
    /// The expiry time, if the client set its own retention (OffsetCommit v2 to v4).
    pub expire_timestamp_ms: Option<i64>,
    /// The topic's id, if it was known (KIP-848, OffsetCommit 10).
    pub topic_id: Option<Uuid>,
    /// The topic's partition count, as far as the coordinator has accounted for it. Later partitions were added
    /// after this commit. Kafka and earlier releases ignore the field, and do not write it.
    pub partition_count: Option<i32>,
}

/// The only version of `OffsetCommitValue` with an expiry timestamp. It has no leader epoch or tagged fields.
const WITH_EXPIRY: i16 = 1;
const LATEST: i16 = 4;
const TOPIC_ID_TAG: u32 = 0;
const TOPIC_ID_BYTES: u32 = 16;
/// Milena's own tagged field. Kafka numbers its fields from 0.
const PARTITION_COUNT_TAG: u32 = 0x2d01;
const PARTITION_COUNT_BYTES: u32 = 4;

impl OffsetValue {
    /// Encodes version 4, or version 1 if the offset has an expiry timestamp, as Kafka 4.3 does.
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(56);
        if let Some(expire_timestamp_ms) = self.expire_timestamp_ms {
            put_i16(&mut out, WITH_EXPIRY);
            put_i64(&mut out, self.offset);
            put_string(&mut out, &self.metadata)?;
            put_i64(&mut out, self.commit_timestamp_ms);
            put_i64(&mut out, expire_timestamp_ms);
            return Ok(out);
        }
        put_i16(&mut out, LATEST);
        put_i64(&mut out, self.offset);
        put_i32(&mut out, self.leader_epoch);
        put_compact_string(&mut out, &self.metadata)?;
        put_i64(&mut out, self.commit_timestamp_ms);
        let topic_id = self.topic_id.filter(|id| !id.is_nil());
        put_varint(&mut out, u32::from(topic_id.is_some()) + u32::from(self.partition_count.is_some()));
        if let Some(topic_id) = topic_id {
            put_varint(&mut out, TOPIC_ID_TAG);
            put_varint(&mut out, TOPIC_ID_BYTES);
            out.extend_from_slice(topic_id.as_bytes());
        }
        if let Some(count) = self.partition_count {
            put_varint(&mut out, PARTITION_COUNT_TAG);
            put_varint(&mut out, PARTITION_COUNT_BYTES);
            put_i32(&mut out, count);
        }
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let version = reader.i16()?;
        if !(0..=LATEST).contains(&version) {
            return Err(DecodeError::Version(version));
        }
        let offset = reader.i64()?;
        let leader_epoch = if version >= 3 { reader.i32()? } else { -1 };
        let metadata = if version >= 4 {
            reader.compact_nullable_string()?.ok_or(DecodeError::NegativeLength)?
        } else {
            reader.string()?
        };
        let commit_timestamp_ms = reader.i64()?;
        let expire_timestamp_ms =
            if version == WITH_EXPIRY { Some(reader.i64()?).filter(|at| *at != -1) } else { None };
        let mut topic_id = None;
        let mut partition_count = None;
        if version >= 4 {
            reader.tagged_fields(|tag, field| {
                match tag {
                    TOPIC_ID_TAG => topic_id = Some(field.uuid()?).filter(|id| !id.is_nil()),
                    PARTITION_COUNT_TAG => partition_count = Some(field.i32()?).filter(|count| *count > 0),
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(Self {
            offset,
            leader_epoch,
            metadata: metadata.to_owned(),
            commit_timestamp_ms,
            expire_timestamp_ms,
            topic_id,
            partition_count,
        })
    }
}
