//! The interface to the Kafka cluster: the metadata that the caller provides, and the changes that clients
//! request.

use std::{collections::BTreeMap, net::SocketAddr};

/// Config values by Kafka config key.
pub type Config = BTreeMap<String, String>;
/// Replica broker IDs by partition.
pub type Assignment = BTreeMap<i32, Vec<i32>>;

/// A snapshot of cluster metadata, from which Kafka's znodes, such as `/brokers/topics`, are generated on
/// demand.
pub trait Cluster {
    /// Returns the Kafka cluster ID.
    fn id(&self) -> String;
    /// Returns the IDs of the live brokers.
    fn brokers(&self) -> Vec<i32>;
    /// Returns a live broker with the addresses advertised to this client.
    fn broker(&self, id: i32, client: &Client) -> Option<Broker>;
    /// Returns the names of all topics.
    fn topics(&self) -> Vec<String>;
    /// Returns the number of topics.
    fn topic_count(&self) -> usize;
    /// Returns whether the topic exists.
    fn has_topic(&self, name: &str) -> bool;
    /// Returns a topic's partitions in index order.
    fn partitions(&self, topic: &str) -> Option<Vec<Partition>>;
    /// Returns one partition of a topic.
    fn partition(&self, topic: &str, index: i32) -> Option<Partition>;
    /// Returns a topic's config overrides.
    fn topic_config(&self, topic: &str) -> Option<Config>;
    /// Returns a broker's config overrides, or the cluster-wide defaults for `None`.
    fn broker_config(&self, broker: Option<i32>) -> Config;
    /// Returns the IDs of the brokers that have config overrides.
    fn configured_brokers(&self) -> Vec<i32>;
    /// Validates a topic config.
    ///
    /// # Errors
    /// Returns a description of the problem.
    fn check_topic_config(&self, config: &Config) -> Result<(), String>;
}

/// Both ends of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The client's address.
    pub remote: SocketAddr,
    /// The server address that the client connected to.
    pub local: SocketAddr,
}

/// A broker as advertised to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker's addresses, one per security protocol.
    pub endpoints: Vec<Endpoint>,
    /// Failure domain (`broker.rack`).
    pub rack: Option<String>,
}

/// An address of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The security protocol, such as `PLAINTEXT` or `SASL_SSL`.
    pub protocol: &'static str,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// A partition's assignment and state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The replica broker IDs, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The leader and ISR, if already known.
    pub state: Option<PartitionState>,
}

/// A partition's leader and ISR.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// Leader epoch.
    pub leader_epoch: i32,
    /// Version of the partition's state, which increases with every change.
    pub version: i32,
    /// In-sync replicas.
    pub isr: Vec<i32>,
}

/// A change that a client requests by writing to one of Kafka's znodes. The response waits until the cluster
/// accepts or rejects the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Creates a topic with this assignment and config.
    CreateTopic(String, Assignment, Config),
    /// Adds partitions to a topic. The assignment lists both existing and new partitions.
    GrowTopic(String, Assignment),
    /// Replaces a topic's config.
    ConfigureTopic(String, Config),
    /// Replaces a broker's config, or the cluster-wide defaults for `None`.
    ConfigureBrokers(Option<i32>, Config),
    /// Deletes a topic.
    DeleteTopic(String),
}
