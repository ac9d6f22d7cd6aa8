//! The request with which the operator announces planned elections to a leader (safety rule 11). The leader pauses
//! its appends to these partitions, and responds when it has committed the earlier ones.
//!
//! The request is `{"<topic id>/<partition>": 3, …}`, with the leader epochs. The response is `{"broker": 1}`.

use std::{collections::BTreeMap, time::Duration};

use milena_crds::partition::PartitionKey;
use serde::{Deserialize, Serialize};

use crate::{DecodeError, frame};

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d52;
/// Maximum number of partitions that are being handed over at once. Their elections must be stored within the pause.
pub const MAX_PARTITIONS: usize = 1000;
/// Maximum time for which an election waits for the leader.
pub const MAX_WAIT: Duration = Duration::from_secs(1);

/// A request to prepare for elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The partitions, each with the leader epoch that the election will end.
    pub partitions: BTreeMap<PartitionKey, i32>,
}

/// The confirmation that the elections may take place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
}

frame::plain_frames!(KEY, Response);

impl Request {
    /// Encodes the request as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let epochs: BTreeMap<String, i32> =
            self.partitions.iter().map(|(key, epoch)| (key.to_string(), *epoch)).collect();
        frame::encode(KEY, &epochs)
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed, or has another API key or version.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let epochs: BTreeMap<String, i32> = frame::decode(KEY, frame)?;
        let partitions = epochs.into_iter().map(|(key, epoch)| Ok((frame::partition(&key)?, epoch)));
        Ok(Self { partitions: partitions.collect::<Result<_, DecodeError>>()? })
    }
}
