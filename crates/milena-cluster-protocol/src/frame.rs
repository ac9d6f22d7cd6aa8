//! The frame format: a length prefix, an API key, a version and one JSON object.

use milena_crds::partition::PartitionKey;
use serde::{Deserialize, Serialize};

/// Version of all frames.
const VERSION: i16 = 1;
/// Maximum size of a request or response, in bytes.
pub const MAX_FRAME: usize = 1024 * 1024;
/// Size of the API key and the version, in bytes.
const HEADER_SIZE: usize = 4;

/// The error for a malformed frame or annotation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid message from a broker or the operator: {0}")]
pub struct DecodeError(pub(crate) String);

/// Returns the API key of a frame without its length prefix.
pub(crate) fn api_key(frame: &[u8]) -> Option<i16> {
    frame.first_chunk().map(|key| i16::from_be_bytes(*key))
}

/// Encodes `body` as a frame with its length prefix.
pub(crate) fn encode(key: i16, body: &impl Serialize) -> Vec<u8> {
    // Serializing maps of strings and numbers cannot fail.
    let json = serde_json::to_vec(body).unwrap_or_default();
    let length = u32::try_from(json.len().saturating_add(HEADER_SIZE)).unwrap_or(u32::MAX);
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend_from_slice(&key.to_be_bytes());
    frame.extend_from_slice(&VERSION.to_be_bytes());
    frame.extend_from_slice(&json);
    frame
}

/// Decodes a frame without its length prefix. The frame must have the API key `key`.
pub(crate) fn decode<'a, T: Deserialize<'a>>(key: i16, frame: &'a [u8]) -> Result<T, DecodeError> {
    let (head, json) = frame
        .split_at_checked(HEADER_SIZE)
        .ok_or_else(|| DecodeError("the frame is truncated".to_owned()))?;
    if head != [key.to_be_bytes(), VERSION.to_be_bytes()].concat() {
        return Err(DecodeError(format!(
            "unexpected API key or version (header bytes {head:?}); the peer may run a different release"
        )));
    }
    serde_json::from_slice(json).map_err(|error| DecodeError(error.to_string()))
}

/// Implements `encode` and `decode` for types that serialize directly to the frame's JSON.
macro_rules! plain_frames {
    ($key:expr, $($kind:ty),+) => {$(
        impl $kind {
            /// Encodes the message as a frame with its length prefix.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                crate::frame::encode($key, self)
            }

            /// Decodes the message from a frame without its length prefix.
            ///
            /// # Errors
            /// Fails if the frame is malformed or has another API key or version.
            pub fn decode(frame: &[u8]) -> Result<Self, crate::DecodeError> {
                crate::frame::decode($key, frame)
            }
        }
    )+};
}
pub(crate) use plain_frames;

/// Parses a partition key.
pub(crate) fn partition(text: &str) -> Result<PartitionKey, DecodeError> {
    text.parse().map_err(|_| malformed(text))
}

/// Returns an error that quotes the first 64 characters of the malformed text.
pub(crate) fn malformed(text: &str) -> DecodeError {
    DecodeError(text.chars().take(64).collect())
}
