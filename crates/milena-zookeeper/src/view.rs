//! Generates the nodes that Kafka brokers would store in ZooKeeper. They are built on demand from cluster
//! metadata, in the format of Kafka 1.1.0.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cluster::{Assignment, Broker, Client, Cluster, Config, Endpoint, Partition, PartitionState};

/// What a path refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// `/`, which has both generated and client-created children.
    Root,
    /// A node without data that always exists and has these children.
    Folder(&'static [&'static str]),
    /// `/brokers/ids`.
    Brokers,
    /// `/brokers/ids/0`.
    Broker(i32),
    /// `/brokers/topics`, and `/config/topics`.
    Topics,
    /// `/brokers/topics/sample`.
    Topic(&'a str),
    /// `/brokers/topics/sample/partitions`.
    Partitions(&'a str),
    /// `/brokers/topics/sample/partitions/0`.
    Partition(&'a str, i32),
    /// `/brokers/topics/sample/partitions/0/state`.
    State(&'a str, i32),
    /// `/config/topics/sample`.
    TopicConfig(&'a str),
    /// `/config/brokers`.
    BrokerConfigs,
    /// `/config/brokers/0`, or `<default>` for all.
    BrokerConfig(Option<i32>),
    /// `/controller`.
    Controller,
    /// `/controller_epoch`.
    ControllerEpoch,
    /// `/cluster/id`.
    ClusterId,
    /// `/admin/delete_topics/sample`. Clients can create it, but it never exists because deletion is
    /// immediate.
    Deletion(&'a str),
    /// `/config/changes/config_change_`. Clients create it to announce a config change, which Milena brokers
    /// already know about.
    Notice,
    /// Any other path under Kafka's nodes.
    Foreign,
    /// A path for client-created nodes.
    General,
}

/// Children of the root that always exist, in addition to client-created nodes.
pub const TOP: [&str; 9] = [
    "admin",
    "brokers",
    "cluster",
    "config",
    "controller",
    "controller_epoch",
    "isr_change_notification",
    "log_dir_event_notification",
    "zookeeper",
];
/// Top-level nodes where Kafka stores ACLs, delegation tokens and producer IDs. Writes are rejected because
/// they would have no effect.
const WITHOUT_EFFECT: [&str; 4] =
    ["delegation_token", "kafka-acl", "kafka-acl-changes", "latest_producer_id_block"];
/// Kafka's entity name for the cluster-wide broker config.
const ALL_BROKERS: &str = "<default>";

impl<'a> Place<'a> {
    /// Classifies a valid path.
    pub fn of(path: &'a str) -> Place<'a> {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match *parts.as_slice() {
            [""] => Place::Root,
            ["admin"] => Place::Folder(&["delete_topics"]),
            ["admin", "delete_topics"] => Place::Folder(&[]),
            ["admin", "delete_topics", topic] => Place::Deletion(topic),
            ["brokers"] => Place::Folder(&["ids", "seqid", "topics"]),
            ["brokers", "ids"] => Place::Brokers,
            ["brokers", "ids", id] => number(id).map_or(Place::Foreign, Place::Broker),
            ["brokers", "seqid"] => Place::Folder(&[]),
            ["brokers", "topics"] | ["config", "topics"] => Place::Topics,
            ["brokers", "topics", topic] => Place::Topic(topic),
            ["brokers", "topics", topic, "partitions"] => Place::Partitions(topic),
            ["brokers", "topics", topic, "partitions", index] => {
                number(index).map_or(Place::Foreign, |index| Place::Partition(topic, index))
            }
            ["brokers", "topics", topic, "partitions", index, "state"] => {
                number(index).map_or(Place::Foreign, |index| Place::State(topic, index))
            }
            ["cluster"] => Place::Folder(&["id"]),
            ["cluster", "id"] => Place::ClusterId,
            ["config"] => Place::Folder(&["brokers", "changes", "clients", "topics", "users"]),
            ["config", "brokers"] => Place::BrokerConfigs,
            ["config", "brokers", ALL_BROKERS] => Place::BrokerConfig(None),
            ["config", "brokers", id] => {
                number(id).map_or(Place::Foreign, |id| Place::BrokerConfig(Some(id)))
            }
            ["config", "changes" | "clients" | "users"] => Place::Folder(&[]),
            ["config", "changes", _] => Place::Notice,
            ["config", "topics", topic] => Place::TopicConfig(topic),
            ["controller"] => Place::Controller,
            ["controller_epoch"] => Place::ControllerEpoch,
            ["isr_change_notification"] | ["log_dir_event_notification"] => Place::Folder(&[]),
            ["zookeeper"] => Place::Folder(&["quota"]),
            ["zookeeper", "quota"] => Place::Folder(&[]),
            [top, ..] if TOP.contains(&top) || WITHOUT_EFFECT.contains(&top) => Place::Foreign,
            _ => Place::General,
        }
    }
}

/// Parses a number in canonical form only, so that each node has exactly one path.
fn number(text: &str) -> Option<i32> {
    text.parse().ok().filter(|number: &i32| number.to_string() == text)
}

/// A generated node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The data, if any.
    pub data: Option<Vec<u8>>,
    /// The version, if the cluster tracks one.
    pub version: Option<i32>,
    /// Number of children.
    pub children: usize,
    /// Whether the node is ephemeral in Kafka.
    pub is_owned: bool,
}

/// Generates a node, or returns `None` if it does not exist. `since_ms` is reported as the brokers' start
/// time.
pub fn look(cluster: &impl Cluster, place: Place<'_>, client: &Client, since_ms: i64) -> Option<Seen> {
    let json = |content: Vec<u8>| Seen { data: Some(content), ..Seen::default() };
    let folder = |children| Seen { children, ..Seen::default() };
    let since = since_ms.to_string();
    Some(match place {
        Place::Folder(children) => folder(children.len()),
        Place::Brokers => folder(cluster.brokers().len()),
        Place::Topics => folder(cluster.topic_count()),
        Place::BrokerConfigs => folder(configured(cluster).len()),
        Place::Partitions(topic) => folder(cluster.partitions(topic)?.len()),
        Place::Broker(id) => {
            let Broker { endpoints, rack } = cluster.broker(id, client)?;
            // Clients too old for `endpoints` use `host` and `port`, and support only plaintext.
            let plain = endpoints.iter().find(|endpoint| endpoint.protocol == "PLAINTEXT");
            let registration = Registration {
                // Name each listener after its protocol, because clients before Kafka 0.10.2 identify
                // listeners that way.
                listener_security_protocol_map: endpoints
                    .iter()
                    .map(|endpoint| (endpoint.protocol, endpoint.protocol))
                    .collect(),
                endpoints: endpoints.iter().map(address).collect(),
                rack,
                jmx_port: -1,
                host: plain.map(|endpoint| endpoint.host.as_str()),
                timestamp: &since,
                port: plain.map_or(-1, |endpoint| endpoint.port.into()),
                version: 4,
            };
            Seen { is_owned: true, ..json(write(&registration)) }
        }
        Place::Topic(topic) => {
            let partitions = cluster.partitions(topic)?;
            let replicas = (0..).zip(partitions).map(|(index, partition)| (index, partition.replicas));
            Seen { children: 1, ..json(write(&TopicNode { version: 1, partitions: replicas.collect() })) }
        }
        Place::Partition(topic, index) => folder(cluster.partition(topic, index)?.state.map_or(0, |_| 1)),
        Place::State(topic, index) => {
            let Partition { state: Some(state), .. } = cluster.partition(topic, index)? else { return None };
            let version = Some(state.version);
            Seen { version, ..json(write(&StateNode::of(&state))) }
        }
        Place::TopicConfig(topic) => json(config(&cluster.topic_config(topic)?)),
        Place::BrokerConfig(broker) => {
            let own = cluster.broker_config(broker);
            if own.is_empty() {
                return None;
            }
            json(config(&own))
        }
        Place::Controller => {
            let brokerid = controller(cluster)?;
            Seen {
                is_owned: true,
                ..json(write(&ControllerNode { version: 1, brokerid, timestamp: &since }))
            }
        }
        Place::ControllerEpoch => json(b"1".to_vec()),
        Place::ClusterId => json(write(&IdNode { version: "1", id: cluster.id() })),
        Place::Root | Place::Deletion(_) | Place::Notice | Place::Foreign | Place::General => return None,
    })
}

/// Returns the names of a generated node's children.
pub fn children(cluster: &impl Cluster, place: Place<'_>) -> Option<Vec<String>> {
    let numbers = |all: Vec<i32>| all.iter().map(i32::to_string).collect();
    Some(match place {
        Place::Folder(children) => children.iter().map(|name| (*name).to_owned()).collect(),
        Place::Brokers => numbers(cluster.brokers()),
        Place::Topics => cluster.topics(),
        Place::BrokerConfigs => configured(cluster),
        Place::Topic(topic) => cluster.has_topic(topic).then(|| vec!["partitions".to_owned()])?,
        Place::Partitions(topic) => {
            (0..cluster.partitions(topic)?.len()).map(|index| index.to_string()).collect()
        }
        Place::Partition(topic, index) => {
            cluster.partition(topic, index)?.state.map(|_| "state".to_owned()).into_iter().collect()
        }
        Place::Broker(id) => cluster.brokers().contains(&id).then(Vec::new)?,
        Place::State(topic, index) => cluster.partition(topic, index)?.state.map(|_| Vec::new())?,
        Place::TopicConfig(topic) => cluster.has_topic(topic).then(Vec::new)?,
        Place::BrokerConfig(broker) => (!cluster.broker_config(broker).is_empty()).then(Vec::new)?,
        Place::Controller => controller(cluster).map(|_| Vec::new())?,
        Place::ControllerEpoch | Place::ClusterId => Vec::new(),
        Place::Root | Place::Deletion(_) | Place::Notice | Place::Foreign | Place::General => return None,
    })
}

/// Returns the first live broker. Any broker can handle the requests meant for Kafka's controller.
fn controller(cluster: &impl Cluster) -> Option<i32> {
    cluster.brokers().first().copied()
}

fn configured(cluster: &impl Cluster) -> Vec<String> {
    let all = (!cluster.broker_config(None).is_empty()).then(|| ALL_BROKERS.to_owned());
    all.into_iter().chain(cluster.configured_brokers().iter().map(i32::to_string)).collect()
}

fn address(Endpoint { protocol, host, port }: &Endpoint) -> String {
    match host.contains(':') {
        true => format!("{protocol}://[{host}]:{port}"),
        false => format!("{protocol}://{host}:{port}"),
    }
}

/// A broker registration, with its fields in the order in which Kafka 1.1.0 writes them.
#[derive(Serialize)]
struct Registration<'a> {
    listener_security_protocol_map: BTreeMap<&'a str, &'a str>,
    endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rack: Option<String>,
    jmx_port: i32,
    host: Option<&'a str>,
    timestamp: &'a str,
    port: i32,
    version: i32,
}

#[derive(Serialize)]
struct TopicNode {
    version: i32,
    partitions: Assignment,
}

#[derive(Serialize)]
struct StateNode<'a> {
    controller_epoch: i32,
    leader: i32,
    version: i32,
    leader_epoch: i32,
    isr: &'a [i32],
}

impl StateNode<'_> {
    fn of(state: &PartitionState) -> StateNode<'_> {
        let leader = state.leader.unwrap_or(-1);
        StateNode {
            controller_epoch: 1,
            leader,
            version: 1,
            leader_epoch: state.leader_epoch,
            isr: &state.isr,
        }
    }
}

#[derive(Serialize)]
struct ControllerNode<'a> {
    version: i32,
    brokerid: i32,
    timestamp: &'a str,
}

#[derive(Serialize)]
struct IdNode<'a> {
    version: &'a str,
    id: String,
}

/// Encodes a config in Kafka's node format.
pub fn config(config: &Config) -> Vec<u8> {
    #[derive(Serialize)]
    struct Node<'a> {
        version: i32,
        config: &'a Config,
    }
    write(&Node { version: 1, config })
}

/// Serializes a node to JSON, which cannot fail for strings and numbers.
fn write(node: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(node).unwrap_or_default()
}
