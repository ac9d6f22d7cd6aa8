//! What brokers and the operator say to each other, but for records: who they are ([`keys`], [`tls`], [`introduction`]), what
//! the operator asks of brokers, and what they answer.
//!
//! A frame is a length of four bytes, then an API key that Kafka does not have and a version, two bytes each, then one JSON
//! object. Each question has a module, and an API key. Questions are only ever added, and fields of them.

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

/// What a broker of this release can do, as its Lease says: from 2 on it answers [`disk_topics`], from 3 on it keeps the logs
/// of deleted topics, from 4 on it answers [`usage`], from 5 on it follows [`mirrors`], from 6 on it answers [`schemas`].
/// Brokers of the first release say nothing, and understand the other questions.
pub const VERSION: u32 = 6;

/// A question of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// How far logs go.
    LogEnds(log_ends::Question),
    /// Which states of partitions are remembered.
    KnownStates(known_states::Question),
    /// Which topics lie in log directories and are not served.
    DiskTopics(disk_topics::Question),
    /// How full disks are, and how much traffic there is.
    Usage(usage::Question),
    /// How far mirrors are.
    Mirrors(mirrors::Question),
}

impl Question {
    /// The question in a frame without its length; none where it is a request of a Kafka client.
    ///
    /// # Errors
    /// It cannot be read, or asks for too much.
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
