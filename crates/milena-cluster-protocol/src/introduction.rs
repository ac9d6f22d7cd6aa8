//! The handshake between two processes of a cluster: the first request and response inside TLS.
//!
//! By then, both peers have proven possession of a key. The cluster's [`members`] determine whether that key
//! belongs to the identity that the peer claims.
//!
//! The client sends `{"from": "broker-1", "to": 2, "encrypt": false}`, or `"from": "operator"`. The response
//! is `{"broker": 2, "encrypt": false}` or `{"broker": 2, "refused": "…"}`. After the response, both peers
//! continue in plaintext unless it sets `encrypt`.

pub mod members;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::DecodeError;
use crate::frame::{self, malformed};

/// API key of the request and the response, far above Kafka's range.
const KEY: i16 = 0x4d4d;
/// Maximum size of a handshake frame, in bytes. It is small because the sender is not authenticated yet.
pub const MAX_INTRODUCTION: usize = 1024;

/// The identity of a process in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Member {
    /// The active operator.
    Operator,
    /// A broker, by its id.
    Broker(i32),
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator => f.write_str("operator"),
            Self::Broker(id) => write!(f, "broker-{id}"),
        }
    }
}

impl FromStr for Member {
    type Err = DecodeError;

    fn from_str(text: &str) -> Result<Self, DecodeError> {
        if text == "operator" {
            return Ok(Self::Operator);
        }
        let id = text.strip_prefix("broker-").and_then(|id| id.parse().ok()).filter(|id: &i32| *id >= 0);
        id.map(Self::Broker).ok_or_else(|| malformed(text))
    }
}

/// The handshake request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The identity that the client claims.
    pub from: Member,
    /// Id of the broker that the client expects to reach.
    pub to: i32,
    /// Whether the client wants the rest of the connection to be encrypted.
    pub encrypt: bool,
}

/// The handshake response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntroductionResponse {
    /// Id of the responding broker.
    pub broker: i32,
    /// Whether the rest of the connection is encrypted. True if either peer wants encryption.
    #[serde(default)]
    pub encrypt: bool,
    /// The reason, if the broker rejects the connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct IntroductionJson {
    from: String,
    to: i32,
    #[serde(default)]
    encrypt: bool,
}

impl Introduction {
    /// Encodes the request as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { from, to, encrypt } = *self;
        frame::encode(KEY, &IntroductionJson { from: from.to_string(), to, encrypt })
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let IntroductionJson { from, to, encrypt } = frame::decode(KEY, frame)?;
        Ok(Self { from: from.parse()?, to, encrypt })
    }
}

impl IntroductionResponse {
    /// Encodes the response as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(KEY, self)
    }

    /// Decodes a response from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        frame::decode(KEY, frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_round_trips() {
        for from in [Member::Operator, Member::Broker(0), Member::Broker(17)] {
            let introduction = Introduction { from, to: 2, encrypt: true };
            let frame = introduction.encode();
            assert_eq!(Introduction::decode(&frame[4..]), Ok(introduction));
            assert!(frame.len() < MAX_INTRODUCTION);
        }
        for refused in [None, Some("no".to_owned())] {
            let reception = IntroductionResponse { broker: 2, encrypt: false, refused };
            assert_eq!(IntroductionResponse::decode(&reception.encode()[4..]), Ok(reception));
        }
    }

    #[test]
    fn malformed_input_is_rejected() {
        let frame = Introduction { from: Member::Broker(1), to: 2, encrypt: false }.encode();
        for end in 4..frame.len() {
            assert!(Introduction::decode(&frame[4..end]).is_err());
        }
        for from in ["", "broker-", "broker--1", "broker-99999999999", "Operator", "operator "] {
            assert!(from.parse::<Member>().is_err(), "{from}");
        }
    }
}
