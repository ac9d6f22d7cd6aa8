//! Who is there? The first frame of a connection between two processes of a cluster, inside TLS, and its answer. Both ends
//! have shown a key by then; whether it is that of whom they claim to be, the [`members`] of the cluster say.
//!
//! The one that connects says `{"from": "broker-1", "to": 2, "encrypt": false}`, or `"from": "operator"`; the answer is
//! `{"broker": 2, "encrypt": false}`, or `{"broker": 2, "refused": "…"}`. Behind the answer both go on without TLS, unless it
//! says to encrypt.

pub mod members;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::Unreadable;
use crate::frame::{self, unreadable};

/// API key of both frames: far above Kafka's own.
const KEY: i16 = 0x4d4d;
/// Longest of these frames, in bytes: who sends it may be a stranger yet.
pub const MAX_INTRODUCTION: usize = 1024;

/// A process of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Member {
    /// The operator that works.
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
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        if text == "operator" {
            return Ok(Self::Operator);
        }
        let id = text.strip_prefix("broker-").and_then(|id| id.parse().ok()).filter(|id: &i32| *id >= 0);
        id.map(Self::Broker).ok_or_else(|| unreadable(text))
    }
}

/// What the one that connects says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Who it is.
    pub from: Member,
    /// The broker that it means to reach.
    pub to: i32,
    /// Whether it wants all that follows to be encrypted, too.
    pub encrypt: bool,
}

/// What the broker that was connected to answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reception {
    /// The broker that answers.
    pub broker: i32,
    /// Whether all that follows is encrypted, too: one end that wants it is enough.
    #[serde(default)]
    pub encrypt: bool,
    /// Why nothing follows.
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
    /// The frame, with its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { from, to, encrypt } = *self;
        frame::encode(KEY, &IntroductionJson { from: from.to_string(), to, encrypt })
    }

    /// The introduction in a frame without its length.
    ///
    /// # Errors
    /// It is none, or of another version.
    pub fn decode(frame: &[u8]) -> Result<Self, Unreadable> {
        let IntroductionJson { from, to, encrypt } = frame::decode(KEY, frame)?;
        Ok(Self { from: from.parse()?, to, encrypt })
    }
}

impl Reception {
    /// The frame, with its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(KEY, self)
    }

    /// The answer in a frame without its length.
    ///
    /// # Errors
    /// It is none, or of another version.
    pub fn decode(frame: &[u8]) -> Result<Self, Unreadable> {
        frame::decode(KEY, frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        for from in [Member::Operator, Member::Broker(0), Member::Broker(17)] {
            let introduction = Introduction { from, to: 2, encrypt: true };
            let frame = introduction.encode();
            assert_eq!(Introduction::decode(&frame[4..]), Ok(introduction));
            assert!(frame.len() < MAX_INTRODUCTION);
        }
        for refused in [None, Some("no".to_owned())] {
            let reception = Reception { broker: 2, encrypt: false, refused };
            assert_eq!(Reception::decode(&reception.encode()[4..]), Ok(reception));
        }
    }

    #[test]
    fn anything_else_is_refused() {
        let frame = Introduction { from: Member::Broker(1), to: 2, encrypt: false }.encode();
        for end in 4..frame.len() {
            assert!(Introduction::decode(&frame[4..end]).is_err());
        }
        for from in ["", "broker-", "broker--1", "broker-99999999999", "Operator", "operator "] {
            assert!(from.parse::<Member>().is_err(), "{from}");
        }
    }
}
