//! Decodes Produce requests of all versions in place, without allocating or copying records.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use uuid::Uuid;

use crate::codec::{DecodeError, malformed};
use crate::head::{skip_tagged_fields, varint};
use crate::shape;

/// First version with a transactional ID (KIP-98).
const TRANSACTIONS: i16 = 3;
/// First version with compact types and tagged fields (KIP-482).
const FLEXIBLE: i16 = 9;
/// First version with topic IDs instead of names (KIP-516).
const TOPIC_IDS: i16 = 13;

/// A Produce request. Its topics are decoded lazily by [`ProduceRequest::topics`].
#[derive(Clone, Debug)]
pub struct ProduceRequest {
    /// The transactional ID, or empty if the producer is not transactional.
    pub transactional_id: Bytes,
    /// Required acknowledgments: 0 for none, 1 for the leader, -1 for all in-sync replicas.
    pub acks: i16,
    /// Maximum time to wait for the acknowledgments, in milliseconds.
    pub timeout_ms: i32,
    /// Number of topics.
    pub topic_count: usize,
    /// Estimated memory for the per-partition results and the response, in bytes.
    pub memory_bytes: usize,
    version: i16,
    topics: Bytes,
}

/// One topic in a Produce request. Its partitions are read with [`ProducedTopics::partition`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducedTopic {
    /// Topic name as the client sent it, which may be invalid UTF-8. Empty since version 13.
    pub name: Bytes,
    /// Topic ID. Nil before version 13.
    pub id: Uuid,
    /// Number of partitions that follow.
    pub partition_count: usize,
}

/// One partition in a Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducedPartition {
    /// Partition index.
    pub index: i32,
    /// The records to append. Empty if the client sent null.
    pub records: Bytes,
}

/// A cursor over the topics and partitions of a Produce request.
#[derive(Debug)]
pub struct ProducedTopics {
    version: i16,
    rest: Bytes,
    topics: usize,
    partitions: usize,
}

impl ProduceRequest {
    /// Decodes a request body, which is what remains of the frame after [`crate::RequestHead::parse`].
    ///
    /// # Errors
    /// Fails if the version is unsupported or any part of the body is malformed. Reading the topics afterward
    /// cannot fail.
    pub fn read(version: i16, body: Bytes) -> Result<ProduceRequest, DecodeError> {
        const KEY: i16 = ApiKey::Produce as i16;
        if !(0..=TOPIC_IDS).contains(&version) {
            return Err(DecodeError::UnsupportedVersion { api_key: KEY, api_version: version });
        }
        let measured = shape::measure(KEY, version, &body).unwrap_or(Ok(0));
        let memory_bytes = measured.map_err(|error| malformed(KEY, version, &error))?;
        let mut fields = Fields { version, rest: body };
        let transactional_id = if version >= TRANSACTIONS { fields.text() } else { Bytes::new() };
        let acks = fields.rest.try_get_i16().unwrap_or_default();
        let timeout_ms = fields.rest.try_get_i32().unwrap_or_default();
        let topic_count = fields.length();
        Ok(ProduceRequest {
            transactional_id,
            acks,
            timeout_ms,
            topic_count,
            memory_bytes,
            version,
            topics: fields.rest,
        })
    }

    /// Returns a cursor positioned before the first topic.
    pub fn topics(&self) -> ProducedTopics {
        ProducedTopics {
            version: self.version,
            rest: self.topics.clone(),
            topics: self.topic_count,
            partitions: 0,
        }
    }

    /// Removes the topics and the transactional ID, which keep the request's frame in memory.
    pub fn release_frame(&mut self) {
        (self.transactional_id, self.topics, self.topic_count) = Default::default();
    }
}

impl ProducedTopics {
    /// Returns the next topic, skipping any unread partitions of the current topic.
    pub fn topic(&mut self) -> Option<ProducedTopic> {
        while self.partition().is_some() {}
        self.topics = self.topics.checked_sub(1)?;
        let mut fields = self.fields();
        let (name, id) = if fields.version >= TOPIC_IDS {
            (Bytes::new(), Uuid::from_u128(fields.rest.try_get_u128().unwrap_or_default()))
        } else {
            (fields.text(), Uuid::nil())
        };
        let partition_count = fields.length();
        if partition_count == 0 {
            fields.skip_tags();
        }
        self.rest = fields.rest;
        self.partitions = partition_count;
        Some(ProducedTopic { name, id, partition_count })
    }

    /// Returns the next partition of the current topic.
    pub fn partition(&mut self) -> Option<ProducedPartition> {
        self.partitions = self.partitions.checked_sub(1)?;
        let mut fields = self.fields();
        let index = fields.rest.try_get_i32().unwrap_or_default();
        let length = fields.length();
        let records = fields.take_bytes(length);
        fields.skip_tags();
        if self.partitions == 0 {
            // The topic's tagged fields follow its last partition.
            fields.skip_tags();
        }
        self.rest = fields.rest;
        Some(ProducedPartition { index, records })
    }

    fn fields(&mut self) -> Fields {
        Fields { version: self.version, rest: std::mem::take(&mut self.rest) }
    }
}

/// Reads fields from a body whose lengths and counts were already checked, so every declared length is
/// available.
struct Fields {
    version: i16,
    rest: Bytes,
}

impl Fields {
    /// Reads a length in bytes or elements. Returns 0 for null.
    fn length(&mut self) -> usize {
        if self.version >= FLEXIBLE {
            return self.compact_length();
        }
        usize::try_from(self.rest.try_get_i32().unwrap_or_default()).unwrap_or_default()
    }

    fn text(&mut self) -> Bytes {
        let length = if self.version >= FLEXIBLE {
            self.compact_length()
        } else {
            usize::try_from(self.rest.try_get_i16().unwrap_or_default()).unwrap_or_default()
        };
        self.take_bytes(length)
    }

    fn compact_length(&mut self) -> usize {
        let one_more = varint(&mut self.rest, "a length").unwrap_or_default();
        usize::try_from(one_more.saturating_sub(1)).unwrap_or_default()
    }

    fn take_bytes(&mut self, length: usize) -> Bytes {
        self.rest.split_to(length.min(self.rest.len()))
    }

    fn skip_tags(&mut self) {
        if self.version >= FLEXIBLE {
            // Produce requests have no known tagged fields.
            let _ = skip_tagged_fields(&mut self.rest);
        }
    }
}

#[cfg(test)]
mod tests;
