//! The Produce request, in all versions, read where it lies: nothing is reserved for it, and records are not copied.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use uuid::Uuid;

use crate::codec::{DecodeError, malformed};
use crate::head::{skip_tagged_fields, varint};
use crate::shape;

/// First version with a transactional id (KIP-98).
const TRANSACTIONS: i16 = 3;
/// First version with compact types and tagged fields (KIP-482).
const FLEXIBLE: i16 = 9;
/// First version with topic ids instead of names (KIP-516).
const TOPIC_IDS: i16 = 13;

/// A request, without its topics: those are read from [`ProduceRequest::topics`].
#[derive(Clone, Debug)]
pub struct ProduceRequest {
    /// Whose transaction the records are part of; empty for none.
    pub transactional_id: Bytes,
    /// The replicas that have to have the records before they are acknowledged: 0 none, 1 the leader, -1 all in sync.
    pub acks: i16,
    /// How long the client waits for that, in milliseconds.
    pub timeout_ms: i32,
    /// Number of topics.
    pub topic_count: usize,
    /// Estimated memory for the outcomes of its partitions and for the response, in bytes.
    pub memory_bytes: usize,
    version: i16,
    topics: Bytes,
}

/// A topic of a request. So many partitions are read before the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducedTopic {
    /// Its name as the client sent it, UTF-8 or not; empty from version 13 on.
    pub name: Bytes,
    /// Its id; nil before version 13.
    pub id: Uuid,
    /// Number of its partitions.
    pub partition_count: usize,
}

/// A partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducedPartition {
    /// Its number.
    pub index: i32,
    /// What is to be appended; empty where the client sent null.
    pub records: Bytes,
}

/// The topics of a request, one partition after the other.
#[derive(Debug)]
pub struct ProducedTopics {
    version: i16,
    rest: Bytes,
    topics: usize,
    partitions: usize,
}

impl ProduceRequest {
    /// Reads the body of a request (what [`crate::RequestHead::parse`] left).
    ///
    /// # Errors
    /// [`DecodeError`] where any part of it is malformed: reading the topics meets no error.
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

    /// Its topics, from the first one on.
    pub fn topics(&self) -> ProducedTopics {
        ProducedTopics {
            version: self.version,
            rest: self.topics.clone(),
            topics: self.topic_count,
            partitions: 0,
        }
    }
}

impl ProducedTopics {
    /// The next topic; what was not read of the one before is passed over.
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

    /// The next partition of the topic that was read last.
    pub fn partition(&mut self) -> Option<ProducedPartition> {
        self.partitions = self.partitions.checked_sub(1)?;
        let mut fields = self.fields();
        let index = fields.rest.try_get_i32().unwrap_or_default();
        let length = fields.length();
        let records = fields.take_bytes(length);
        fields.skip_tags();
        if self.partitions == 0 {
            // Those of the topic.
            fields.skip_tags();
        }
        self.rest = fields.rest;
        Some(ProducedPartition { index, records })
    }

    fn fields(&mut self) -> Fields {
        Fields { version: self.version, rest: std::mem::take(&mut self.rest) }
    }
}

/// Fields of a body whose shape was checked: all that is announced is there.
struct Fields {
    version: i16,
    rest: Bytes,
}

impl Fields {
    /// A length in bytes or elements; 0 for null.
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
            // No tagged field of a Produce request is known.
            let _ = skip_tagged_fields(&mut self.rest);
        }
    }
}

#[cfg(test)]
mod tests;
