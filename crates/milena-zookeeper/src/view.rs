//! Generates the nodes that Kafka brokers would store in ZooKeeper. They are built on demand from cluster
//! metadata, in the format of Kafka 1.1.0.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cluster::{Assignment, Broker, Client, Cluster, Config, Endpoint, Partition, PartitionState};

/// The kind of znode that a path refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeKind<'a> {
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
    /// `/admin/delete_topics/<topic>`. A client creates it to delete the topic. The topic is deleted at once,
    /// so the znode never exists.
    Deletion(&'a str),
    /// `/config/changes/config_change_`. Clients create it to announce a config change, which Milena brokers
    /// already know about.
    ConfigChange,
    /// Any other path below one of Kafka's top-level znodes.
    Reserved,
    /// A path outside Kafka's znodes, where clients can create their own znodes.
    ClientNode,
}

/// Children of the root that always exist, in addition to client-created nodes.
pub(crate) const TOP: [&str; 9] = [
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
const UNSUPPORTED_ROOTS: [&str; 4] =
    ["delegation_token", "kafka-acl", "kafka-acl-changes", "latest_producer_id_block"];
/// Kafka's entity name for the cluster-wide broker config.
const ALL_BROKERS: &str = "<default>";

impl<'a> NodeKind<'a> {
    /// Classifies a valid path.
    pub(crate) fn of(path: &'a str) -> NodeKind<'a> {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match *parts.as_slice() {
            [""] => NodeKind::Root,
            ["admin"] => NodeKind::Folder(&["delete_topics"]),
            ["admin", "delete_topics"] => NodeKind::Folder(&[]),
            ["admin", "delete_topics", topic] => NodeKind::Deletion(topic),
            ["brokers"] => NodeKind::Folder(&["ids", "seqid", "topics"]),
            ["brokers", "ids"] => NodeKind::Brokers,
            ["brokers", "ids", id] => number(id).map_or(NodeKind::Reserved, NodeKind::Broker),
            ["brokers", "seqid"] => NodeKind::Folder(&[]),
            ["brokers", "topics"] | ["config", "topics"] => NodeKind::Topics,
            ["brokers", "topics", topic] => NodeKind::Topic(topic),
            ["brokers", "topics", topic, "partitions"] => NodeKind::Partitions(topic),
            ["brokers", "topics", topic, "partitions", index] => {
                number(index).map_or(NodeKind::Reserved, |index| NodeKind::Partition(topic, index))
            }
            ["brokers", "topics", topic, "partitions", index, "state"] => {
                number(index).map_or(NodeKind::Reserved, |index| NodeKind::State(topic, index))
            }
            ["cluster"] => NodeKind::Folder(&["id"]),
            ["cluster", "id"] => NodeKind::ClusterId,
            ["config"] => NodeKind::Folder(&["brokers", "changes", "clients", "topics", "users"]),
            ["config", "brokers"] => NodeKind::BrokerConfigs,
            ["config", "brokers", ALL_BROKERS] => NodeKind::BrokerConfig(None),
            ["config", "brokers", id] => {
                number(id).map_or(NodeKind::Reserved, |id| NodeKind::BrokerConfig(Some(id)))
            }
            ["config", "changes" | "clients" | "users"] => NodeKind::Folder(&[]),
            ["config", "changes", _] => NodeKind::ConfigChange,
            ["config", "topics", topic] => NodeKind::TopicConfig(topic),
            ["controller"] => NodeKind::Controller,
            ["controller_epoch"] => NodeKind::ControllerEpoch,
            ["isr_change_notification"] | ["log_dir_event_notification"] => NodeKind::Folder(&[]),
            ["zookeeper"] => NodeKind::Folder(&["quota"]),
            ["zookeeper", "quota"] => NodeKind::Folder(&[]),
            [top, ..] if TOP.contains(&top) || UNSUPPORTED_ROOTS.contains(&top) => NodeKind::Reserved,
            _ => NodeKind::ClientNode,
        }
    }
}

/// Parses a number in canonical form only, so that each node has exactly one path.
fn number(text: &str) -> Option<i32> {
    text.parse().ok().filter(|number: &i32| number.to_string() == text)
}

/// A znode that is generated from Kafka metadata instead of stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GeneratedNode {
    /// The znode's data, if it has any.
    pub data: Option<Vec<u8>>,
    /// The znode's data version, for znodes whose version follows from Kafka metadata, such as a partition's
    /// state.
    pub version: Option<i32>,
    /// Number of children.
    pub children: usize,
    /// Whether Kafka would create this znode as ephemeral.
    pub is_ephemeral: bool,
}

/// Generates a node, or returns `None` if it does not exist. `since_ms` is reported as the brokers' start
/// time.
pub(crate) fn generate(
    cluster: &impl Cluster,
    place: NodeKind<'_>,
    client: &Client,
    since_ms: i64,
) -> Option<GeneratedNode> {
    let json = |content: Vec<u8>| GeneratedNode { data: Some(content), ..GeneratedNode::default() };
    let folder = |children| GeneratedNode { children, ..GeneratedNode::default() };
    let since = since_ms.to_string();
    Some(match place {
        NodeKind::Folder(children) => folder(children.len()),
        NodeKind::Brokers => folder(cluster.brokers().len()),
        NodeKind::Topics => folder(cluster.topic_count()),
        NodeKind::BrokerConfigs => folder(configured(cluster).len()),
        NodeKind::Partitions(topic) => folder(cluster.partitions(topic)?.len()),
        NodeKind::Broker(id) => {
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
            GeneratedNode { is_ephemeral: true, ..json(write(&registration)) }
        }
        NodeKind::Topic(topic) => {
            let partitions = cluster.partitions(topic)?;
            let replicas = (0..).zip(partitions).map(|(index, partition)| (index, partition.replicas));
            GeneratedNode {
                children: 1,
                ..json(write(&TopicNode { version: 1, partitions: replicas.collect() }))
            }
        }
        NodeKind::Partition(topic, index) => folder(cluster.partition(topic, index)?.state.map_or(0, |_| 1)),
        NodeKind::State(topic, index) => {
            let Partition { state: Some(state), .. } = cluster.partition(topic, index)? else { return None };
            let version = Some(state.version);
            GeneratedNode { version, ..json(write(&StateNode::of(&state))) }
        }
        NodeKind::TopicConfig(topic) => json(config(&cluster.topic_config(topic)?)),
        NodeKind::BrokerConfig(broker) => {
            let own = cluster.broker_config(broker);
            if own.is_empty() {
                return None;
            }
            json(config(&own))
        }
        NodeKind::Controller => {
            let brokerid = controller(cluster)?;
            GeneratedNode {
                is_ephemeral: true,
                ..json(write(&ControllerNode { version: 1, brokerid, timestamp: &since }))
            }
        }
        NodeKind::ControllerEpoch => json(b"1".to_vec()),
        NodeKind::ClusterId => json(write(&IdNode { version: "1", id: cluster.id() })),
        NodeKind::Root
        | NodeKind::Deletion(_)
        | NodeKind::ConfigChange
        | NodeKind::Reserved
        | NodeKind::ClientNode => return None,
    })
}

/// Returns the children of a znode that is derived from the cluster's metadata, such as `/brokers/ids`.
pub(crate) fn children(cluster: &impl Cluster, place: NodeKind<'_>) -> Option<Vec<String>> {
    let numbers = |all: Vec<i32>| all.iter().map(i32::to_string).collect();
    Some(match place {
        NodeKind::Folder(children) => children.iter().map(|name| (*name).to_owned()).collect(),
        NodeKind::Brokers => numbers(cluster.brokers()),
        NodeKind::Topics => cluster.topics(),
        NodeKind::BrokerConfigs => configured(cluster),
        NodeKind::Topic(topic) => cluster.has_topic(topic).then(|| vec!["partitions".to_owned()])?,
        NodeKind::Partitions(topic) => {
            (0..cluster.partitions(topic)?.len()).map(|index| index.to_string()).collect()
        }
        NodeKind::Partition(topic, index) => {
            cluster.partition(topic, index)?.state.map(|_| "state".to_owned()).into_iter().collect()
        }
        NodeKind::Broker(id) => cluster.brokers().contains(&id).then(Vec::new)?,
        NodeKind::State(topic, index) => cluster.partition(topic, index)?.state.map(|_| Vec::new())?,
        NodeKind::TopicConfig(topic) => cluster.has_topic(topic).then(Vec::new)?,
        NodeKind::BrokerConfig(broker) => (!cluster.broker_config(broker).is_empty()).then(Vec::new)?,
        NodeKind::Controller => controller(cluster).map(|_| Vec::new())?,
        NodeKind::ControllerEpoch | NodeKind::ClusterId => Vec::new(),
        NodeKind::Root
        | NodeKind::Deletion(_)
        | NodeKind::ConfigChange
        | NodeKind::Reserved
        | NodeKind::ClientNode => return None,
    })
}

/// Returns the broker to report as the controller, which is the first live broker. Any broker can handle the
/// requests meant for Kafka's controller.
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
pub(crate) fn config(config: &Config) -> Vec<u8> {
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
