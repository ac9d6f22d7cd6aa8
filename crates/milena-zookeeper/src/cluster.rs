//! What the caller tells of the Kafka cluster, and what is asked of it.

use std::{collections::BTreeMap, net::SocketAddr};

/// Settings by Kafka's names.
pub type Config = BTreeMap<String, String>;
/// Brokers that hold a partition, by partition.
pub type Assignment = BTreeMap<i32, Vec<i32>>;

/// A picture of the cluster, from which its nodes are made when they are asked for.
pub trait Cluster {
    /// Kafka's cluster id.
    fn id(&self) -> String;
    /// Ids of the brokers that are up.
    fn brokers(&self) -> Vec<i32>;
    /// A broker that is up, as that client reaches it.
    fn broker(&self, id: i32, client: &Client) -> Option<Broker>;
    /// The names of all topics.
    fn topics(&self) -> Vec<String>;
    /// How many topics there are.
    fn topic_count(&self) -> usize;
    /// Whether there is a topic of that name.
    fn has_topic(&self, name: &str) -> bool;
    /// A topic's partitions, in their order.
    fn partitions(&self, topic: &str) -> Option<Vec<Partition>>;
    /// One partition of a topic.
    fn partition(&self, topic: &str, index: i32) -> Option<Partition>;
    /// A topic's own settings.
    fn topic_config(&self, topic: &str) -> Option<Config>;
    /// Settings of one broker, or of all where none is named.
    fn broker_config(&self, broker: Option<i32>) -> Config;
    /// Ids of the brokers that have settings of their own.
    fn configured_brokers(&self) -> Vec<i32>;
    /// Whether a topic can have these settings.
    ///
    /// # Errors
    /// What is wrong.
    fn check_topic_config(&self, config: &Config) -> Result<(), String>;
}

/// Both ends of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The client's address.
    pub remote: SocketAddr,
    /// The address that it reached.
    pub local: SocketAddr,
}

/// A broker as clients reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Its addresses, one for each protocol.
    pub endpoints: Vec<Endpoint>,
    /// Failure domain (`broker.rack`).
    pub rack: Option<String>,
}

/// An address of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// How it is spoken to, by Kafka's name: `PLAINTEXT`, `SASL_SSL`.
    pub protocol: &'static str,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// The state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Brokers that hold it, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The rest, where it is known yet.
    pub state: Option<PartitionState>,
}

/// What of a partition changes by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// Leader epoch.
    pub leader_epoch: i32,
    /// Counts the changes of this state.
    pub version: i32,
    /// In-sync replicas.
    pub isr: Vec<i32>,
}

/// What a client wants of the cluster. It is answered when the cluster has taken or refused it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wish {
    /// A new topic, with these partitions and settings.
    CreateTopic(String, Assignment, Config),
    /// More partitions of a topic. The assignment names all that there are to be.
    GrowTopic(String, Assignment),
    /// These settings of a topic, and no others.
    ConfigureTopic(String, Config),
    /// These settings, and no others, of one broker or of all.
    ConfigureBrokers(Option<i32>, Config),
    /// No such topic any more.
    DeleteTopic(String),
}
