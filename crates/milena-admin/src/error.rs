//! Error types, and descriptions of Kafka error codes.

mod connection;
mod resource;

use std::fmt;

use kafka_protocol::ResponseError;

pub use connection::{AuthenticationFailure, ConnectionFailure, Server};
pub use resource::Resource;

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The connection could not be opened.
    #[error("{endpoint} cannot be reached: {cause}")]
    Connect {
        /// The broker or schema registry.
        endpoint: Server,
        /// The cause of the failure.
        cause: ConnectionFailure,
    },
    /// The connection broke or the response timed out. The server may have processed the request.
    #[error("no response from {endpoint}: {cause}")]
    Lost {
        /// The broker or schema registry.
        endpoint: Server,
        /// The I/O error or timeout that ended the wait for the response.
        cause: ConnectionFailure,
    },
    /// The broker rejected the credentials, or the client could not verify the broker.
    #[error("authentication failed at {endpoint}: {cause}")]
    Authentication {
        /// The broker.
        endpoint: crate::Endpoint,
        /// The cause of the failure.
        cause: AuthenticationFailure,
    },
    /// The cluster responded with an error code.
    #[error("{resource}: {error}")]
    Refused {
        /// The affected resource.
        resource: Resource,
        /// The error in the response.
        error: KafkaError,
    },
    /// The resource does not exist.
    #[error("there is no {0}")]
    Missing(Resource),
    /// The broker and this client have no version of an API in common.
    #[error("{address} does not support {api} in any version that this client supports")]
    Unsupported {
        /// Host and port.
        address: String,
        /// Name of the API.
        api: String,
    },
    /// A schema registry responded with an error.
    #[error("the schema registry rejected the request: {message}")]
    Registry {
        /// The HTTP status code.
        status: u16,
        /// The registry's more specific `error_code`.
        code: Option<i64>,
        /// The registry's message.
        message: String,
    },
    /// The client config is invalid, or the operation is not possible on this cluster.
    #[error("{0}")]
    Setting(String),
    /// Data could not be encoded or decoded.
    #[error("{what} cannot be read: {reason}")]
    Malformed {
        /// The name of the data that could not be encoded or decoded, such as `the response from HOST:PORT`.
        what: String,
        /// The underlying error.
        reason: String,
    },
}

impl Error {
    /// Turns a nonzero Kafka error code into [`Error::Refused`] for `resource`.
    pub(crate) fn check(code: i16, message: Option<&str>, resource: impl FnOnce() -> Resource) -> Result<()> {
        match KafkaError::new(code, message) {
            None => Ok(()),
            Some(error) => Err(Error::Refused { resource: resource(), error }),
        }
    }

    /// Returns true for retriable Kafka errors. A lost response is not retriable, because the request may
    /// have been applied.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Error::Refused { error, .. } => error.is_retriable(),
            _ => false,
        }
    }

    /// Returns a `LEADER_NOT_AVAILABLE` error for `resource`.
    pub(crate) fn leaderless(resource: Resource) -> Error {
        let error = KafkaError { code: ResponseError::LeaderNotAvailable.code(), message: None };
        Error::Refused { resource, error }
    }

    /// Returns true if the cluster responded with `code`.
    pub(crate) fn is(&self, code: ResponseError) -> bool {
        self.kafka().is_some_and(|error| error.is(code))
    }

    /// Returns true if the topic does not exist, or has not reached all brokers yet.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        self.is(ResponseError::UnknownTopicOrPartition)
    }

    /// Returns true if retrying an idempotent request may succeed, possibly on another broker.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_retriable() || matches!(self, Error::Connect { .. } | Error::Lost { .. })
    }

    /// Returns the Kafka protocol error, if this is one.
    #[must_use]
    pub fn kafka(&self) -> Option<&KafkaError> {
        match self {
            Error::Refused { error, .. } => Some(error),
            _ => None,
        }
    }
}

/// A Kafka protocol error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaError {
    /// The error code.
    pub code: i16,
    /// The broker's error message.
    pub message: Option<String>,
}

/// Descriptions for errors that the broker sends without a message.
const ERROR_MEANINGS: &[(ResponseError, &str)] = &[
    (ResponseError::UnknownTopicOrPartition, "there is no such topic or partition"),
    (ResponseError::LeaderNotAvailable, "the partition has no leader"),
    (ResponseError::NotLeaderOrFollower, "the partition's leader has changed"),
    (ResponseError::RequestTimedOut, "the request timed out"),
    (ResponseError::MessageTooLarge, "the record is larger than the topic's max.message.bytes"),
    (ResponseError::CoordinatorNotAvailable, "the group has no coordinator yet"),
    (ResponseError::CoordinatorLoadInProgress, "the group's coordinator is still loading"),
    (ResponseError::InvalidTopicException, "the topic name is invalid"),
    (ResponseError::NotEnoughReplicas, "fewer replicas are in sync than min.insync.replicas requires"),
    (ResponseError::NotEnoughReplicasAfterAppend, "too many replicas fell out of sync during the write"),
    (ResponseError::TopicAuthorizationFailed, "not authorized to access this topic"),
    (ResponseError::GroupAuthorizationFailed, "not authorized to access this group"),
    (ResponseError::ClusterAuthorizationFailed, "not authorized for this cluster operation"),
    (ResponseError::TransactionalIdAuthorizationFailed, "not authorized to use this transactional id"),
    (ResponseError::UnsupportedSaslMechanism, "the broker does not support this sasl.mechanism"),
    (ResponseError::SaslAuthenticationFailed, "the broker rejected the credentials"),
    (ResponseError::TopicAlreadyExists, "the topic already exists"),
    (ResponseError::InvalidPartitions, "the number of partitions is invalid"),
    (ResponseError::InvalidReplicationFactor, "the replication factor exceeds the number of brokers"),
    (ResponseError::SecurityDisabled, "authorization is disabled on this cluster"),
    (ResponseError::NonEmptyGroup, "the group has active members; stop them first"),
    (ResponseError::GroupIdNotFound, "there is no such group"),
    (ResponseError::GroupSubscribedToTopic, "the group is subscribed to this topic; stop its members first"),
    (ResponseError::UnknownMemberId, "the group has active members; stop them first"),
    (ResponseError::UnsupportedVersion, "the cluster does not support this operation"),
    (ResponseError::OffsetOutOfRange, "the partition has no such offset"),
];

impl KafkaError {
    /// Returns the error for `code`, or `None` if the code is 0.
    #[must_use]
    pub fn new(code: i16, message: Option<&str>) -> Option<KafkaError> {
        let message = message.filter(|text| !text.is_empty()).map(ToOwned::to_owned);
        (code != 0).then_some(KafkaError { code, message })
    }

    /// Returns true if Kafka clients retry this error.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        ResponseError::try_from_code(self.code).is_some_and(|error| error.is_retriable())
    }

    /// Returns true if this is `error`.
    #[must_use]
    pub fn is(&self, error: ResponseError) -> bool {
        self.code == error.code()
    }

    /// Returns the name used in Kafka's protocol guide, such as `UNKNOWN_TOPIC_OR_PARTITION`.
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

impl fmt::Display for KafkaError {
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
    fn display_includes_description_and_protocol_name() {
        assert!(KafkaError::new(0, Some("all is well")).is_none());
        let error = |code, message| KafkaError::new(code, message).unwrap().to_string();
        assert_eq!(error(3, None), "there is no such topic or partition (UNKNOWN_TOPIC_OR_PARTITION)");
        assert_eq!(
            error(40, Some("retention.ms is no number.")),
            "retention.ms is no number (INVALID_CONFIG)"
        );
        assert_eq!(error(9999, None), "error 9999");
        assert!(KafkaError::new(6, None).unwrap().is_retriable());
        assert!(!KafkaError::new(29, None).unwrap().is_retriable());
    }
}
