//! Encodes Fetch responses of all versions, with records that may be in files.
//!
//! The `kafka-protocol` crate always holds records in memory. Here they become pieces of the frame: in-memory
//! records are referenced, and file ranges are left to the code that writes the frame to the socket. Encoding
//! a partition allocates nothing but its encoded bytes.

use bytes::{BufMut, Bytes};
use uuid::Uuid;

use crate::codec::EncodeError;
use crate::encoding::{Encoding, LeaderEndpoint, current_leader, leader_endpoints, varint};
use crate::gather::{FileRange, FrameWriter, ResponseFrame, SHARE_THRESHOLD};

/// First version with `throttle_time_ms`.
const THROTTLE: i16 = 1;
/// First version with the last stable offset and aborted transactions (KIP-98).
const TRANSACTIONS: i16 = 4;
/// First version with the log start offset (KIP-107).
const LOG_START: i16 = 5;
/// First version with fetch sessions (KIP-227).
const SESSIONS: i16 = 7;
/// First version with a preferred read replica (KIP-392).
const PREFERRED_REPLICA: i16 = 11;
/// First version with compact types and tagged fields (KIP-482).
const FLEXIBLE: i16 = 12;
/// First version with topic IDs instead of names (KIP-516).
const TOPIC_IDS: i16 = 13;
/// First version with leader endpoints (KIP-951).
const NODE_ENDPOINTS: i16 = 16;

/// Maximum encoded size in bytes of a partition that has only its offsets.
const EMPTY_PARTITION_BYTES: usize = 42;

/// Zero or more complete record batches.
#[derive(Debug, Clone)]
pub enum Records {
    /// Batches in memory.
    Memory(Bytes),
    /// Batches in a file.
    File(FileRange),
}

impl Records {
    /// No records.
    pub const NONE: Records = Records::Memory(Bytes::new());

    /// Returns the size in bytes.
    pub fn len(&self) -> usize {
        match self {
            Records::Memory(bytes) => bytes.len(),
            Records::File(range) => range.len(),
        }
    }

    /// Returns whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of bytes that encoding copies into the frame's buffer.
    fn copied_len(&self) -> usize {
        match self {
            Records::Memory(bytes) if bytes.len() < SHARE_THRESHOLD => bytes.len(),
            _ => 0,
        }
    }
}

/// The contents of a Fetch response.
#[derive(Debug, Clone, Default)]
pub struct FetchResponseData {
    /// Top-level error code, or 0.
    pub error_code: i16,
    /// Fetch session ID, or 0.
    pub session_id: i32,
    /// Results by topic.
    pub topics: Vec<FetchedTopic>,
    /// Endpoints of the leaders that the partitions refer to.
    pub endpoints: Vec<LeaderEndpoint>,
}

/// One topic in a Fetch response.
#[derive(Debug, Clone)]
pub struct FetchedTopic {
    /// Topic name. Sent before version 13.
    pub name: std::sync::Arc<str>,
    /// Topic ID. Sent since version 13.
    pub id: Uuid,
    /// Results by partition.
    pub partitions: Vec<FetchedPartition>,
}

/// One partition in a Fetch response.
#[derive(Debug, Clone)]
pub struct FetchedPartition {
    /// Partition index.
    pub index: i32,
    /// Error code, or 0.
    pub error_code: i16,
    /// High watermark, or -1.
    pub high_watermark: i64,
    /// Last stable offset, or -1.
    pub last_stable_offset: i64,
    /// Log start offset, or -1.
    pub log_start_offset: i64,
    /// Epoch and end offset at which the fetcher's log diverges from this log (KIP-595).
    pub diverging: Option<(i32, i64)>,
    /// ID and epoch of the current leader, to redirect the client (KIP-951).
    pub leader: Option<(i32, i32)>,
    /// Replica to read from instead, or -1 (KIP-392).
    pub preferred_read_replica: i32,
    /// Aborted transactions in `records`, as (producer ID, first offset).
    pub aborted: Vec<(i64, i64)>,
    /// The fetched records.
    pub records: Records,
}

impl FetchResponseData {
    /// Encodes the response in the given version.
    ///
    /// # Errors
    /// Fails if a value is too long for its length field.
    pub fn into_frame(self, version: i16, correlation_id: i32) -> Result<ResponseFrame, EncodeError> {
        let encoding = Encoding { flexible: version >= FLEXIBLE };
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        let bytes = partitions.map(|partition| EMPTY_PARTITION_BYTES + partition.records.copied_len()).sum();
        let mut out = Encoder { version, encoding, frame: FrameWriter::with_extra_capacity(bytes) };
        out.frame.tail().put_i32(correlation_id);
        out.no_tags();
        if version >= THROTTLE {
            out.frame.tail().put_i32(0);
        }
        if version >= SESSIONS {
            out.frame.tail().put_i16(self.error_code);
            out.frame.tail().put_i32(self.session_id);
        }
        out.array(self.topics.len());
        for topic in self.topics {
            out.topic(topic)?;
        }
        if version >= NODE_ENDPOINTS {
            leader_endpoints(out.frame.tail(), &self.endpoints)?;
        } else {
            out.no_tags();
        }
        out.frame.into_frame()
    }
}

struct Encoder {
    version: i16,
    encoding: Encoding,
    frame: FrameWriter,
}

impl Encoder {
    fn topic(&mut self, topic: FetchedTopic) -> Result<(), EncodeError> {
        if self.version >= TOPIC_IDS {
            self.frame.tail().put_slice(topic.id.as_bytes());
        } else {
            self.encoding.string(self.frame.tail(), topic.name.as_bytes())?;
        }
        self.array(topic.partitions.len());
        for partition in topic.partitions {
            self.partition(partition)?;
        }
        self.no_tags();
        Ok(())
    }

    fn partition(&mut self, partition: FetchedPartition) -> Result<(), EncodeError> {
        let tail = self.frame.tail();
        tail.put_i32(partition.index);
        tail.put_i16(partition.error_code);
        tail.put_i64(partition.high_watermark);
        if self.version >= TRANSACTIONS {
            tail.put_i64(partition.last_stable_offset);
        }
        if self.version >= LOG_START {
            tail.put_i64(partition.log_start_offset);
        }
        if self.version >= TRANSACTIONS {
            self.array(partition.aborted.len());
            for (producer_id, first_offset) in &partition.aborted {
                self.frame.tail().put_i64(*producer_id);
                self.frame.tail().put_i64(*first_offset);
                self.no_tags();
            }
        }
        if self.version >= PREFERRED_REPLICA {
            self.frame.tail().put_i32(partition.preferred_read_replica);
        }
        self.records(partition.records)?;
        if self.encoding.flexible {
            self.partition_tags(partition.diverging, partition.leader);
        }
        Ok(())
    }

    fn records(&mut self, records: Records) -> Result<(), EncodeError> {
        let length = records.len();
        match i32::try_from(length) {
            Ok(_) if self.encoding.flexible => varint(self.frame.tail(), length + 1),
            Ok(fits) => self.frame.tail().put_i32(fits),
            Err(_) => return Err(EncodeError::TooLarge { length }),
        }
        match records {
            Records::Memory(bytes) => self.frame.put_memory(bytes),
            Records::File(range) => self.frame.put_file(range),
        }
        Ok(())
    }

    /// Writes a partition's tagged fields: their count, then the tag, size and value of each in ascending tag
    /// order.
    fn partition_tags(&mut self, diverging: Option<(i32, i64)>, leader: Option<(i32, i32)>) {
        let tail = self.frame.tail();
        varint(tail, usize::from(diverging.is_some()) + usize::from(leader.is_some()));
        if let Some((epoch, end_offset)) = diverging {
            tail.put_slice(&[0, 13]);
            tail.put_i32(epoch);
            tail.put_i64(end_offset);
            tail.put_u8(0);
        }
        if let Some(leader) = leader {
            current_leader(tail, 1, leader);
        }
    }

    fn array(&mut self, count: usize) {
        self.encoding.array(self.frame.tail(), count);
    }

    fn no_tags(&mut self) {
        self.encoding.no_tags(self.frame.tail());
    }
}

#[cfg(test)]
mod tests;
