//! Hands a leader's ISR changes to the operator, which stores them (safety rule 1).
//!
//! The operator asks for changes by sending an empty [`Report`]. Until the connection closes, the broker then sends
//! [`Proposals`] and the operator sends reports, and neither waits for the other.
//!
//! After a broker has died, a report also asks for a [`Confirmation`] (safety rule 7).

use milena_crds::partition::{Generation, MAX_TEXT, PartitionKey, PartitionState};
use serde::{Deserialize, Serialize};

use crate::frame::{self, plain_frames};

const KEY: i16 = 0x4d51;
/// Maximum number of proposals or outcomes in one frame.
pub const MAX_PER_FRAME: usize = 1000;
/// Maximum size of a frame of proposals, in bytes.
pub const MAX_PROPOSALS_BYTES: usize = MAX_PER_FRAME * 3 * MAX_TEXT;

/// A compare-and-swap of one partition's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The number that identifies this proposal on its connection.
    pub id: u64,
    /// The partition.
    #[serde(with = "text")]
    pub key: PartitionKey,
    /// The state on which the leader decided.
    #[serde(with = "text")]
    pub old: PartitionState,
    /// The state to store.
    #[serde(with = "text")]
    pub new: PartitionState,
}

impl Proposal {
    /// Proposes to replace `old` with `new`.
    #[must_use]
    pub fn new(id: u64, key: PartitionKey, old: PartitionState, new: PartitionState) -> Self {
        Self { id, key, old, new }
    }
}

/// A broker's evidence that it was running after the operator's request, and with which log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The sequence number of the request.
    pub sequence: u64,
    /// The broker's current log generation.
    #[serde(with = "text")]
    pub generation: Generation,
}

impl Confirmation {
    /// Returns the message that responds to the request with this sequence number.
    #[must_use]
    pub fn message(sequence: u64, generation: Generation) -> Proposals {
        Proposals { changes: Vec::new(), confirmation: Some(Self { sequence, generation }) }
    }
}

/// A broker's message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposals {
    /// The new proposals.
    pub changes: Vec<Proposal>,
    /// The response to [`Report::confirm`].
    pub confirmation: Option<Confirmation>,
}

/// The operator's message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Whether the operator has stored a write or read an expired Lease, and none of this broker's proposals is stuck.
    pub progress: bool,
    /// The IDs of proposals, each with true if it was stored, or false if it conflicts.
    pub outcomes: Vec<(u64, bool)>,
    /// The sequence number of a request for a [`Confirmation`].
    pub confirm: Option<u64>,
}

plain_frames!(KEY, Proposals, Report);

/// Returns whether a frame from the operator, without its length prefix, asks for ISR changes.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

/// Serializes a value in the text form that KafkaPartitions objects use.
mod text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(value: &impl Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>, T: FromStr<Err: Display>>(
        from: D,
    ) -> Result<T, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}
