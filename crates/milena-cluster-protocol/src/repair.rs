//! The request with which a broker fetches good copies of damaged records from another replica (safety rule 26).

use std::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{DecodeError, frame};

/// API key of the request, far above Kafka's range.
const KEY: i16 = 0x4d90;

/// Asks for the first part of a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The topic ID.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
    /// The requested offsets.
    pub offsets: Range<i64>,
    /// The CRC-32C of the requester's own batches, if it only compares them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_crc: Option<u32>,
}

/// The header of a response. The response's frame contains this frame, followed by record batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Response {
    /// The batches are verified, and are all that the replica has in the part.
    Records {
        /// The offset at which the part ends.
        end: i64,
        /// The leader epoch that wrote the part's last offset.
        written_in: Option<i32>,
        /// The current leader epoch, if the replica is in sync and knows that the part is committed.
        committed_in: Option<i32>,
    },
    /// The replica has no good copy of the part that ends at this offset.
    Missing(i64),
    /// The replica cannot tell yet.
    Retry,
    /// The batches have the CRC that the request names.
    Same,
}

impl Request {
    /// Creates a request.
    #[must_use]
    pub fn new(topic_id: Uuid, partition: i32, offsets: Range<i64>) -> Request {
        Request { topic_id, partition, offsets, known_crc: None }
    }
}

impl Response {
    /// Splits a response's frame, without its length prefix, into the header and the record batches.
    ///
    /// # Errors
    /// Fails if the header is malformed.
    pub fn split(frame: &[u8]) -> Result<(Response, &[u8]), DecodeError> {
        let (header, batches) = frame
            .split_first_chunk()
            .and_then(|(length, rest)| {
                rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
            })
            .ok_or_else(|| frame::malformed("the frame is truncated"))?;
        Ok((Response::decode(header)?, batches))
    }
}

/// Returns whether a frame without its length prefix is a repair request.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);
