//! Frames: a length, an API key, a version, and one JSON object.

use milena_crds::partition::PartitionKey;
use serde::{Deserialize, Serialize};

/// Version of all frames.
const VERSION: i16 = 1;
/// Longest question or answer, in bytes.
pub const MAX_FRAME: usize = 1024 * 1024;
/// Key and version.
const HEAD: usize = 4;

/// A frame that cannot be understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("what a broker or an operator says is not understood: {0}")]
pub struct Unreadable(pub(crate) String);

/// The API key of a frame without its length.
pub(crate) fn api_key(frame: &[u8]) -> Option<i16> {
    frame.first_chunk().map(|key| i16::from_be_bytes(*key))
}

/// A frame of that API key, with its length.
pub(crate) fn encode(key: i16, body: &impl Serialize) -> Vec<u8> {
    // Maps of texts and numbers can always be written.
    let json = serde_json::to_vec(body).unwrap_or_default();
    let length = u32::try_from(json.len().saturating_add(HEAD)).unwrap_or(u32::MAX);
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend_from_slice(&key.to_be_bytes());
    frame.extend_from_slice(&VERSION.to_be_bytes());
    frame.extend_from_slice(&json);
    frame
}

/// What is in a frame of that API key, without its length.
pub(crate) fn decode<'a, T: Deserialize<'a>>(key: i16, frame: &'a [u8]) -> Result<T, Unreadable> {
    let (head, json) =
        frame.split_at_checked(HEAD).ok_or_else(|| Unreadable("it is cut short".to_owned()))?;
    if head != [key.to_be_bytes(), VERSION.to_be_bytes()].concat() {
        return Err(Unreadable(format!("it begins with {head:?}; is the other side of another version?")));
    }
    serde_json::from_slice(json).map_err(|error| Unreadable(error.to_string()))
}

/// Gives `encode` and `decode` to types whose JSON is all that their frames have.
macro_rules! plain_frames {
    ($key:expr, $($kind:ty),+) => {$(
        impl $kind {
            /// The frame, with its length.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                crate::frame::encode($key, self)
            }

            /// What is in a frame without its length.
            ///
            /// # Errors
            /// It is something else, or of another version.
            pub fn decode(frame: &[u8]) -> Result<Self, crate::Unreadable> {
                crate::frame::decode($key, frame)
            }
        }
    )+};
}
pub(crate) use plain_frames;

/// The partition of that text.
pub(crate) fn partition(text: &str) -> Result<PartitionKey, Unreadable> {
    text.parse().map_err(|_| unreadable(text))
}

/// A text that is not what it should be, as far as it is worth showing.
pub(crate) fn unreadable(text: &str) -> Unreadable {
    Unreadable(text.chars().take(64).collect())
}
