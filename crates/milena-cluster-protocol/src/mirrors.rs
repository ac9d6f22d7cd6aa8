//! The request with which the operator asks a broker for the progress of its mirrors. The operator uses the
//! response for the KafkaMirrors' status, and to advance a cutover to its next phase (safety rule 15).
//!
//! The request is `{}`. The response is `{"broker": 1, "mirrors": [{"name": "old-kafka", "phase": "Holding",
//! "round": 2, …}]}`.

use milena_crds::mirror::MirrorReport;
use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d4f;
/// Maximum size of a response, in bytes. A response lists every ready partition and the lag of every topic.
pub const MAX_RESPONSE: usize = 32 * 1024 * 1024;

/// A request for the progress of all mirrors on a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {}

/// The progress of a broker's mirrors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
    /// One report for each mirror that the broker runs.
    pub mirrors: Vec<MirrorReport>,
}

frame::plain_frames!(KEY, Request, Response);
