//! The internal protocol between brokers and the operator, apart from the replication of records.
//!
//! Peers authenticate each other with [`keys`], [`tls`] and the handshake in [`introduction`]. Every other
//! module defines one request and its response, with its own API key. [`Request`] decodes the operator's
//! requests for broker state.
//!
//! A frame consists of a 4-byte length, a 2-byte API key that Kafka does not use, a 2-byte version and one
//! JSON object. To stay compatible across releases, requests and their fields are only ever added.
//! [`VERSION`] indicates which requests a broker supports.

pub mod disk_topics;
mod endpoint;
mod exchange;
mod frame;
pub mod introduction;
pub mod keys;
pub mod known_states;
pub mod lag;
pub mod log_ends;
pub mod mirrors;
pub mod restore_points;
pub mod schemas;
pub mod tls;
pub mod usage;

pub use endpoint::{Endpoint, operator_annotation, read_operator};
pub use exchange::{introduce, read_frame};
pub use frame::{MAX_FRAME, Unreadable};
pub use introduction::{Introduction, Member, Reception};
pub use keys::{KeyPair, PublicKey};
pub use tls::Tls;

/// The protocol version of this release, which each broker publishes in its Lease.
///
/// | version | adds |
/// |---|---|
/// | 2 | [`disk_topics`] requests |
/// | 3 | keeping the logs of soft-deleted topics |
/// | 4 | [`usage`] requests |
/// | 5 | [`mirrors`] |
/// | 6 | [`schemas`] requests |
///
/// Brokers of the first release publish no version. They support [`log_ends`] and [`known_states`].
pub const VERSION: u32 = 6;

/// A request from the operator to a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Log end offsets, for recovery elections.
    LogEnds(log_ends::Question),
    /// The last known partition states.
    KnownStates(known_states::Question),
    /// Topics that are on disk but not served.
    DiskTopics(disk_topics::Question),
    /// Disk usage and traffic.
    Usage(usage::Question),
    /// The progress of mirrors.
    Mirrors(mirrors::Question),
}

impl Question {
    /// Decodes a frame without its length prefix. Returns `None` for any other API key, such as that of a
    /// Kafka client's request.
    ///
    /// # Errors
    /// Fails if the request is malformed or lists too many partitions.
    pub fn decode(frame: &[u8]) -> Option<Result<Self, Unreadable>> {
        Some(match frame::api_key(frame)? {
            log_ends::KEY => log_ends::Question::decode(frame).map(Self::LogEnds),
            known_states::KEY => known_states::Question::decode(frame).map(Self::KnownStates),
            disk_topics::KEY => disk_topics::Question::decode(frame).map(Self::DiskTopics),
            usage::KEY => usage::Question::decode(frame).map(Self::Usage),
            mirrors::KEY => mirrors::Question::decode(frame).map(Self::Mirrors),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_told_from_others_and_from_requests_of_clients() {
        let asked = log_ends::Question::default();
        assert_eq!(Question::decode(&asked.encode()[4..]), Some(Ok(Question::LogEnds(asked))));
        let asked = known_states::Question::default();
        assert_eq!(Question::decode(&asked.encode()[4..]), Some(Ok(Question::KnownStates(asked))));
        let asked = disk_topics::Question::default();
        assert_eq!(Question::decode(&asked.encode()[4..]), Some(Ok(Question::DiskTopics(asked))));
        let asked = usage::Question {};
        assert_eq!(Question::decode(&asked.encode()[4..]), Some(Ok(Question::Usage(asked))));
        let asked = mirrors::Question {};
        assert_eq!(Question::decode(&asked.encode()[4..]), Some(Ok(Question::Mirrors(asked))));
        for request in [&[][..], &[0], &[0, 18, 0, 4], &[0, 3, 0, 12, 0, 0, 0, 1]] {
            assert_eq!(Question::decode(request), None);
        }
        let cut = log_ends::Question::default().encode();
        assert!(Question::decode(&cut[4..6]).is_some_and(|question| question.is_err()));
    }
}
