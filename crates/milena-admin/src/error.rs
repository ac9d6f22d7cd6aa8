//! Why something could not be done, and what helps.

use std::fmt;

use kafka_protocol::ResponseError;

/// A result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// No connection to a broker.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable {
        /// Host and port.
        address: String,
        /// What the system says.
        reason: String,
    },
    /// A connection broke, or no answer came: the request may have been acted on.
    #[error("{address} gives no answer: {reason}")]
    Lost {
        /// Host and port.
        address: String,
        /// What happened.
        reason: String,
    },
    /// The broker does not take the credentials, or the other way round.
    #[error("cannot log in at {address}: {reason}")]
    Login {
        /// Host and port.
        address: String,
        /// What the broker says.
        reason: String,
    },
    /// The cluster refuses it.
    #[error("{what}: {error}")]
    Refused {
        /// What it concerns: `topic sample`.
        what: String,
        /// Its answer.
        error: Kafka,
    },
    /// There is no such thing in the cluster.
    #[error("there is no {0}")]
    Missing(String),
    /// The broker speaks no version of an API that this program speaks.
    #[error("{address} has no {api} in a version that is known here")]
    Unsupported {
        /// Host and port.
        address: String,
        /// Name of the API.
        api: String,
    },
    /// A schema registry refuses it.
    #[error("the schema registry refuses it: {message}")]
    Registry {
        /// The status of HTTP.
        status: u16,
        /// The registry's own, finer one.
        code: Option<i64>,
        /// What it says.
        message: String,
    },
    /// A setting of the client that makes no sense.
    #[error("{0}")]
    Setting(String),
    /// Bytes that are not what they should be.
    #[error("{what} cannot be read: {reason}")]
    Malformed {
        /// What it is.
        what: String,
        /// What is wrong with it.
        reason: String,
    },
}

impl Error {
    /// The answer of the cluster to what `what` names, where its code is an error.
    pub(crate) fn check(code: i16, message: Option<&str>, what: impl FnOnce() -> String) -> Result<()> {
        match Kafka::new(code, message) {
            None => Ok(()),
            Some(error) => Err(Error::Refused { what: what(), error }),
        }
    }

    /// Whether the same may succeed a moment later. What was lost on its way may have been done: it is no such error.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Error::Refused { error, .. } => error.is_retriable(),
            _ => false,
        }
    }

    /// No broker leads a partition of it.
    pub(crate) fn leaderless(what: &str) -> Error {
        let error = Kafka { code: ResponseError::LeaderNotAvailable.code(), message: None };
        Error::Refused { what: what.to_owned(), error }
    }

    /// Whether the topic does not exist, or is not known everywhere yet.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        self.kafka().is_some_and(|error| error.is(ResponseError::UnknownTopicOrPartition))
    }

    /// Whether what only reads may succeed a moment later, from another broker where this one is gone.
    pub(crate) fn may_pass(&self) -> bool {
        self.is_retriable() || matches!(self, Error::Unreachable { .. } | Error::Lost { .. })
    }

    /// Kafka's error, where there is one.
    #[must_use]
    pub fn kafka(&self) -> Option<&Kafka> {
        match self {
            Error::Refused { error, .. } => Some(error),
            _ => None,
        }
    }
}

/// An error of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kafka {
    /// Its code.
    pub code: i16,
    /// What the broker says of it.
    pub message: Option<String>,
}

/// What an error means where the broker says no more than its code.
const ERROR_MEANINGS: &[(ResponseError, &str)] = &[
    (ResponseError::UnknownTopicOrPartition, "there is no such topic or partition"),
    (ResponseError::LeaderNotAvailable, "the partition has no leader"),
    (ResponseError::NotLeaderOrFollower, "the partition has another leader by now"),
    (ResponseError::RequestTimedOut, "it took too long"),
    (ResponseError::MessageTooLarge, "the record is larger than the topic's max.message.bytes"),
    (ResponseError::CoordinatorNotAvailable, "the group has no coordinator yet"),
    (ResponseError::CoordinatorLoadInProgress, "the group's coordinator is still loading"),
    (ResponseError::InvalidTopicException, "no topic can have this name"),
    (ResponseError::NotEnoughReplicas, "fewer replicas are in sync than min.insync.replicas wants"),
    (ResponseError::TopicAuthorizationFailed, "you have no right to this topic"),
    (ResponseError::GroupAuthorizationFailed, "you have no right to this group"),
    (ResponseError::ClusterAuthorizationFailed, "you have no right to this on the cluster"),
    (ResponseError::TransactionalIdAuthorizationFailed, "you have no right to this transactional id"),
    (ResponseError::UnsupportedSaslMechanism, "the broker does not have this sasl.mechanism"),
    (ResponseError::SaslAuthenticationFailed, "the broker does not take these credentials"),
    (ResponseError::TopicAlreadyExists, "it exists already"),
    (ResponseError::InvalidPartitions, "no such number of partitions"),
    (ResponseError::InvalidReplicationFactor, "there are not so many brokers"),
    (ResponseError::SecurityDisabled, "the cluster checks no rights"),
    (ResponseError::NonEmptyGroup, "the group has members: stop them first"),
    (ResponseError::GroupIdNotFound, "there is no such group"),
    (ResponseError::GroupSubscribedToTopic, "the group reads this topic: stop its members first"),
    (ResponseError::UnknownMemberId, "the group has members: stop them first"),
    (ResponseError::UnsupportedVersion, "the cluster cannot do this"),
    (ResponseError::OffsetOutOfRange, "the partition has no such offset"),
];

impl Kafka {
    /// The error of a code, none where it is 0.
    #[must_use]
    pub fn new(code: i16, message: Option<&str>) -> Option<Kafka> {
        let message = message.filter(|text| !text.is_empty()).map(ToOwned::to_owned);
        (code != 0).then_some(Kafka { code, message })
    }

    /// Whether Kafka's clients try again.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        ResponseError::try_from_code(self.code).is_some_and(|error| error.is_retriable())
    }

    /// Whether it is that error.
    #[must_use]
    pub fn is(&self, error: ResponseError) -> bool {
        self.code == error.code()
    }

    /// Its name as in Kafka's protocol guide: `UNKNOWN_TOPIC_OR_PARTITION`.
    #[must_use]
    pub fn name(&self) -> String {
        let Some(error) = ResponseError::try_from_code(self.code) else { return "NONE".to_owned() };
        if matches!(error, ResponseError::Unknown(_)) {
            return format!("error {}", self.code);
        }
        let mut name = String::new();
        for letter in error.to_string().chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        name
    }
}

impl fmt::Display for Kafka {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let meaning =
            ERROR_MEANINGS.iter().find(|(error, _)| error.code() == self.code).map(|(_, text)| *text);
        match self.message.as_deref().or(meaning) {
            Some(text) => write!(f, "{} ({})", text.trim_end_matches('.'), self.name()),
            None => f.write_str(&self.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_name_of_kafkas_guide_and_says_what_it_means() {
        assert!(Kafka::new(0, Some("all is well")).is_none());
        let told = |code, message| Kafka::new(code, message).unwrap().to_string();
        assert_eq!(told(3, None), "there is no such topic or partition (UNKNOWN_TOPIC_OR_PARTITION)");
        assert_eq!(
            told(40, Some("retention.ms is no number.")),
            "retention.ms is no number (INVALID_CONFIG)"
        );
        assert_eq!(told(9999, None), "error 9999");
        assert!(Kafka::new(6, None).unwrap().is_retriable());
        assert!(!Kafka::new(29, None).unwrap().is_retriable());
    }
}
