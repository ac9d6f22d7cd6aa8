//! The resources that errors refer to.

use crate::ConfigResource;

/// The subject of an [`Error::Missing`](crate::Error::Missing) or [`Error::Refused`](crate::Error::Refused).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Resource {
    /// The topic with this name.
    #[error("topic {0}")]
    Topic(String),
    /// A partition, by topic and number.
    #[error("partition {1} of topic {0}")]
    Partition(String, i32),
    /// A partition number that the topic does not have.
    #[error("partition {1} in topic {0}")]
    UnknownPartition(String, i32),
    /// The group with this ID.
    #[error("group {0}")]
    Group(String),
    /// The transactions with this transactional ID.
    #[error("transactional ID {0}")]
    TransactionalId(String),
    /// The user with this name.
    #[error("user {0}")]
    User(String),
    /// The broker with this ID.
    #[error("broker {0}")]
    Broker(i32),
    /// A broker that must be running.
    #[error("broker {0} among the live brokers")]
    LiveBroker(i32),
    /// The cluster-wide defaults for all brokers.
    #[error("all brokers")]
    AllBrokers,
    /// The log levels of a broker.
    #[error("log levels of broker {0}")]
    LogLevels(i32),
    /// The schema registry.
    #[error("schema registry")]
    Registry,
    /// A subject in the schema registry.
    #[error("subject {0}")]
    Subject(String),
    /// A version of a subject.
    #[error("version {1} of subject {0}")]
    SubjectVersion(String, i32),
    /// The description of anything else. It is only for display.
    #[error("{0}")]
    Other(String),
}

impl From<&ConfigResource> for Resource {
    fn from(resource: &ConfigResource) -> Resource {
        match resource {
            ConfigResource::Topic(name) => Resource::Topic(name.clone()),
            ConfigResource::Broker(id) => Resource::Broker(*id),
            ConfigResource::LogLevels(id) => Resource::LogLevels(*id),
            ConfigResource::Brokers => Resource::AllBrokers,
            ConfigResource::Group(name) => Resource::Group(name.clone()),
        }
    }
}
