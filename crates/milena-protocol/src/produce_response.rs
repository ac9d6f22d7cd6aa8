//! Encodes Produce responses of all versions directly into a reusable buffer.

use bytes::BufMut;
use uuid::Uuid;

use crate::codec::EncodeError;
use crate::encoding::{Encoding, LeaderEndpoint, current_leader, leader_endpoints, varint};
use crate::frame::LENGTH_BYTES;

/// First version with `throttle_time_ms`.
const THROTTLE: i16 = 1;
/// First version with the log append time.
const APPEND_TIME: i16 = 2;
/// First version with the log start offset (KIP-107).
const LOG_START: i16 = 5;
/// First version with per-record errors and an error message (KIP-467).
const MESSAGES: i16 = 8;
/// First version with compact types and tagged fields (KIP-482).
const FLEXIBLE: i16 = 9;
/// First version with the current leader (KIP-951).
const LEADERS: i16 = 10;
/// First version with topic IDs instead of names (KIP-516).
const TOPIC_IDS: i16 = 13;

/// The result for one partition in a Produce response.
#[derive(Clone, Copy, Debug)]
pub struct ProducePartitionResult<'a> {
    /// Partition index.
    pub index: i32,
    /// Error code, or 0.
    pub error_code: i16,
    /// Offset of the first record, or -1.
    pub base_offset: i64,
    /// Append time in milliseconds if the topic uses `LogAppendTime`, otherwise -1.
    pub log_append_time_ms: i64,
    /// Log start offset, or -1.
    pub log_start_offset: i64,
    /// Rejected records, as (index in the batch, error message).
    pub refused_records: &'a [(i32, String)],
    /// Error message for the whole batch.
    pub error_message: Option<&'a str>,
    /// ID and epoch of the current leader, to redirect the client.
    pub leader: Option<(i32, i32)>,
}

/// Writes a Produce response frame incrementally: each topic, followed by its partitions.
#[derive(Debug)]
pub struct ProduceResponseWriter<'a> {
    version: i16,
    encoding: Encoding,
    out: &'a mut Vec<u8>,
    /// Number of partitions that remain to be written for the current topic.
    partitions: usize,
}

impl<'a> ProduceResponseWriter<'a> {
    /// Clears `out` and starts a response with `topics` topics.
    pub fn begin(
        out: &'a mut Vec<u8>,
        version: i16,
        correlation_id: i32,
        topics: usize,
    ) -> ProduceResponseWriter<'a> {
        let encoding = Encoding { flexible: version >= FLEXIBLE };
        out.clear();
        out.put_bytes(0, LENGTH_BYTES);
        out.put_i32(correlation_id);
        encoding.no_tags(out);
        encoding.array(out, topics);
        ProduceResponseWriter { version, encoding, out, partitions: 0 }
    }

    /// Starts a topic, identified as in the request. Exactly `partitions` partitions must follow.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] for a name of 32 KiB or more.
    pub fn topic(&mut self, name: &[u8], id: Uuid, partitions: usize) -> Result<(), EncodeError> {
        if self.version >= TOPIC_IDS {
            self.out.put_slice(id.as_bytes());
        } else {
            self.encoding.string(self.out, name)?;
        }
        self.encoding.array(self.out, partitions);
        self.partitions = partitions;
        if partitions == 0 {
            self.encoding.no_tags(self.out);
        }
        Ok(())
    }

    /// Writes the next partition of the current topic.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] for an error message of 32 KiB or more.
    pub fn partition(&mut self, partition: &ProducePartitionResult<'_>) -> Result<(), EncodeError> {
        self.out.put_i32(partition.index);
        self.out.put_i16(partition.error_code);
        self.out.put_i64(partition.base_offset);
        if self.version >= APPEND_TIME {
            self.out.put_i64(partition.log_append_time_ms);
        }
        if self.version >= LOG_START {
            self.out.put_i64(partition.log_start_offset);
        }
        if self.version >= MESSAGES {
            self.messages(partition)?;
        }
        match partition.leader.filter(|_| self.version >= LEADERS) {
            Some(leader) => {
                varint(self.out, 1);
                current_leader(self.out, 0, leader);
            }
            None => self.encoding.no_tags(self.out),
        }
        self.partitions = self.partitions.saturating_sub(1);
        if self.partitions == 0 {
            self.encoding.no_tags(self.out);
        }
        Ok(())
    }

    fn messages(&mut self, partition: &ProducePartitionResult<'_>) -> Result<(), EncodeError> {
        self.encoding.array(self.out, partition.refused_records.len());
        for (index, why) in partition.refused_records {
            self.out.put_i32(*index);
            self.encoding.nullable_string(self.out, Some(why))?;
            self.encoding.no_tags(self.out);
        }
        self.encoding.nullable_string(self.out, partition.error_message)
    }

    /// Writes the throttle time and the endpoints of the leaders that partitions refer to, and fills in the
    /// length prefix.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLarge`] if the response does not fit in a frame.
    pub fn end(self, endpoints: &[LeaderEndpoint], throttle_time_ms: i32) -> Result<(), EncodeError> {
        if self.version >= THROTTLE {
            self.out.put_i32(throttle_time_ms);
        }
        if self.version >= LEADERS {
            leader_endpoints(self.out, endpoints)?;
        } else {
            self.encoding.no_tags(self.out);
        }
        let length = self.out.len().saturating_sub(LENGTH_BYTES);
        let announced = i32::try_from(length).map_err(|_| EncodeError::TooLarge { length })?;
        if let Some(room) = self.out.first_chunk_mut::<LENGTH_BYTES>() {
            *room = announced.to_be_bytes();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
