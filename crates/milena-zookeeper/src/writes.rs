//! Translates writes to Kafka's znodes into cluster changes, such as creating a topic.

use serde::Deserialize;

use crate::{
    cluster::{Assignment, Cluster, ClusterChange, Config},
    error::Code,
    view::NodeKind,
};

/// Maximum size in bytes of the config of a topic that does not exist yet.
const MAX_PENDING_CONFIG_BYTES: usize = 64 * 1024;
/// Maximum number of stored configs of topics that do not exist yet.
const MAX_PENDING_CONFIGS: usize = 100;

/// The effect of a write to one of Kafka's znodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The write asks for a change to the Kafka cluster, such as creating a topic, which the caller must
    /// apply.
    ClusterChange(ClusterChange),
    /// No further action is needed.
    Done,
}

/// Configs of topics that do not exist yet, because Kafka's tools write the config before the topic. The
/// oldest are evicted first.
#[derive(Debug, Default)]
pub(crate) struct PendingConfigs(Vec<(String, Config)>);

impl PendingConfigs {
    /// Returns the config stored for a future topic.
    pub(crate) fn get(&self, topic: &str) -> Option<&Config> {
        self.0.iter().find(|(name, _)| name == topic).map(|(_, config)| config)
    }

    /// Discards the pending config of a topic once the attempt to create the topic has succeeded or failed.
    pub(crate) fn forget(&mut self, topic: &str) {
        self.0.retain(|(name, _)| name != topic);
    }

    fn keep(&mut self, topic: &str, config: Config) {
        self.forget(topic);
        if self.0.len() >= MAX_PENDING_CONFIGS {
            self.0.remove(0);
        }
        self.0.push((topic.to_owned(), config));
    }
}

/// Handles a create request. `exists` is whether the node already exists.
///
/// # Errors
/// Returns `NodeExists`, `BadArguments`, or `NoAuth` if clients cannot create this node.
pub(crate) fn create(
    cluster: &impl Cluster,
    drafts: &mut PendingConfigs,
    place: NodeKind<'_>,
    exists: bool,
    data: &[u8],
) -> Result<Effect, Code> {
    if exists {
        return Err(Code::NodeExists);
    }
    match place {
        NodeKind::Topic(topic) => {
            let (name, assignment) = (topic.to_owned(), read_assignment(data)?);
            let config = drafts.get(topic).cloned().unwrap_or_default();
            Ok(Effect::ClusterChange(ClusterChange::CreateTopic(name, assignment, config)))
        }
        NodeKind::TopicConfig(_) | NodeKind::BrokerConfig(_) => set_config(cluster, drafts, place, data),
        // Kafka ignores the deletion of a nonexistent topic.
        NodeKind::Deletion(topic) if !cluster.has_topic(topic) => Ok(Effect::Done),
        NodeKind::Deletion(topic) => Ok(Effect::ClusterChange(ClusterChange::DeleteTopic(topic.to_owned()))),
        NodeKind::ConfigChange => Ok(Effect::Done),
        _ => Err(Code::NoAuth),
    }
}

/// Handles a write to an existing node.
///
/// # Errors
/// Returns `BadArguments`, or `NoAuth` if clients cannot write this node.
pub(crate) fn set(
    cluster: &impl Cluster,
    drafts: &mut PendingConfigs,
    place: NodeKind<'_>,
    data: &[u8],
) -> Result<Effect, Code> {
    match place {
        NodeKind::Topic(topic) => {
            let assignment = read_assignment(data)?;
            let now = cluster.partitions(topic).ok_or(Code::NoNode)?.len();
            match assignment.len() {
                // Kafka acts only on partitions that are added to a topic's assignment, so there is nothing
                // to do if none is added.
                same if same == now => Ok(Effect::Done),
                fewer if fewer < now => Err(Code::BadArguments),
                _ => Ok(Effect::ClusterChange(ClusterChange::GrowTopic(topic.to_owned(), assignment))),
            }
        }
        NodeKind::TopicConfig(_) | NodeKind::BrokerConfig(_) => set_config(cluster, drafts, place, data),
        _ => Err(Code::NoAuth),
    }
}

fn set_config(
    cluster: &impl Cluster,
    drafts: &mut PendingConfigs,
    place: NodeKind<'_>,
    data: &[u8],
) -> Result<Effect, Code> {
    let config = read_config(data)?;
    match place {
        NodeKind::TopicConfig(topic) if cluster.has_topic(topic) => {
            Ok(Effect::ClusterChange(ClusterChange::ConfigureTopic(topic.to_owned(), config)))
        }
        NodeKind::TopicConfig(topic) => {
            if data.len() > MAX_PENDING_CONFIG_BYTES || cluster.check_topic_config(&config).is_err() {
                return Err(Code::BadArguments);
            }
            drafts.keep(topic, config);
            Ok(Effect::Done)
        }
        NodeKind::BrokerConfig(broker) => {
            Ok(Effect::ClusterChange(ClusterChange::ConfigureBrokers(broker, config)))
        }
        _ => Err(Code::NoAuth),
    }
}

/// Parses `{"version":1,"partitions":{"0":[0]}}`. The additional fields of later versions are ignored.
fn read_assignment(data: &[u8]) -> Result<Assignment, Code> {
    #[derive(Deserialize)]
    struct Node {
        partitions: Assignment,
    }
    let node: Node = serde_json::from_slice(data).map_err(|_| Code::BadArguments)?;
    let is_whole = (0..).zip(node.partitions.keys()).all(|(expected, index)| expected == *index);
    if node.partitions.is_empty() || !is_whole { Err(Code::BadArguments) } else { Ok(node.partitions) }
}

/// Parses `{"version":1,"config":{"retention.ms":"5000"}}`.
fn read_config(data: &[u8]) -> Result<Config, Code> {
    #[derive(Deserialize)]
    struct Node {
        config: Config,
    }
    let node: Node = serde_json::from_slice(data).map_err(|_| Code::BadArguments)?;
    Ok(node.config)
}
