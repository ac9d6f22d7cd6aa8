//! Carries a schema registry REST request. The operator sends it for a KafkaSchema, and a broker sends it to
//! forward a write. No ACLs are checked.
//!
//! The request is `{"method": "POST", "target": "/subjects/a-value/versions", "body": "{…}"}`. The response
//! is `{"status": 200, "body": "{\"id\":1}"}`.

use serde::{Deserialize, Serialize};

use crate::frame;

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d50;
/// Maximum size of a response, in bytes.
pub const MAX_RESPONSE: usize = 32 * 1024 * 1024;

/// A schema registry request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// Path and query, percent-encoded.
    pub target: String,
    /// The JSON body, or an empty string.
    #[serde(default)]
    pub body: String,
}

/// A schema registry response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The HTTP status code. Codes of 500 and above are retriable.
    pub status: u16,
    /// The JSON body. For an error: `{"error_code": 409, "message": "…"}`.
    pub body: String,
}

/// Returns whether a frame without its length prefix is a schema registry request.
#[must_use]
pub fn is_request(frame: &[u8]) -> bool {
    frame::api_key(frame) == Some(KEY)
}

frame::plain_frames!(KEY, Request, Response);
