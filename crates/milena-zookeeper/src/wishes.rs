//! What clients write among Kafka's nodes: most of it is a wish that the cluster is to fulfil.

use serde::Deserialize;

use crate::{
    cluster::{Assignment, Cluster, Config, Wish},
    error::Code,
    view::Place,
};

/// Longest settings of a topic that is not there yet, in bytes.
const LONGEST_DRAFT: usize = 64 * 1024;
/// Most topics whose settings are kept before they are there.
const MOST_DRAFTS: usize = 100;

/// What a write comes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The cluster has to do something.
    Wish(Wish),
    /// Nothing has to be done.
    Done,
}

/// Settings of topics that are not there yet: Kafka's tools write them before the topic. The oldest go first.
#[derive(Debug, Default)]
pub struct Drafts(Vec<(String, Config)>);

impl Drafts {
    /// The settings of a topic that is to come.
    pub fn get(&self, topic: &str) -> Option<&Config> {
        self.0.iter().find(|(name, _)| name == topic).map(|(_, config)| config)
    }

    /// The topic is there, or never will be.
    pub fn forget(&mut self, topic: &str) {
        self.0.retain(|(name, _)| name != topic);
    }

    fn keep(&mut self, topic: &str, config: Config) {
        self.forget(topic);
        if self.0.len() >= MOST_DRAFTS {
            self.0.remove(0);
        }
        self.0.push((topic.to_owned(), config));
    }
}

/// A node is made. `exists`: whether it is there.
///
/// # Errors
/// NodeExists, BadArguments, or NoAuth where nothing can be made.
pub fn create(
    cluster: &impl Cluster,
    drafts: &mut Drafts,
    place: Place<'_>,
    exists: bool,
    data: &[u8],
) -> Result<Effect, Code> {
    if exists {
        return Err(Code::NodeExists);
    }
    match place {
        Place::Topic(topic) => {
            let (name, assignment) = (topic.to_owned(), read_assignment(data)?);
            let config = drafts.get(topic).cloned().unwrap_or_default();
            Ok(Effect::Wish(Wish::CreateTopic(name, assignment, config)))
        }
        Place::TopicConfig(_) | Place::BrokerConfig(_) => set_config(cluster, drafts, place, data),
        // Kafka passes over a topic that is not there.
        Place::Deletion(topic) if !cluster.has_topic(topic) => Ok(Effect::Done),
        Place::Deletion(topic) => Ok(Effect::Wish(Wish::DeleteTopic(topic.to_owned()))),
        Place::Notice => Ok(Effect::Done),
        _ => Err(Code::NoAuth),
    }
}

/// A node is written that is there.
///
/// # Errors
/// BadArguments, or NoAuth for what clients cannot write.
pub fn set(
    cluster: &impl Cluster,
    drafts: &mut Drafts,
    place: Place<'_>,
    data: &[u8],
) -> Result<Effect, Code> {
    match place {
        Place::Topic(topic) => {
            let assignment = read_assignment(data)?;
            let now = cluster.partitions(topic).ok_or(Code::NoNode)?.len();
            match assignment.len() {
                // Kafka looks at new partitions alone.
                same if same == now => Ok(Effect::Done),
                fewer if fewer < now => Err(Code::BadArguments),
                _ => Ok(Effect::Wish(Wish::GrowTopic(topic.to_owned(), assignment))),
            }
        }
        Place::TopicConfig(_) | Place::BrokerConfig(_) => set_config(cluster, drafts, place, data),
        _ => Err(Code::NoAuth),
    }
}

fn set_config(
    cluster: &impl Cluster,
    drafts: &mut Drafts,
    place: Place<'_>,
    data: &[u8],
) -> Result<Effect, Code> {
    let config = read_config(data)?;
    match place {
        Place::TopicConfig(topic) if cluster.has_topic(topic) => {
            Ok(Effect::Wish(Wish::ConfigureTopic(topic.to_owned(), config)))
        }
        Place::TopicConfig(topic) => {
            if data.len() > LONGEST_DRAFT || cluster.check_topic_config(&config).is_err() {
                return Err(Code::BadArguments);
            }
            drafts.keep(topic, config);
            Ok(Effect::Done)
        }
        Place::BrokerConfig(broker) => Ok(Effect::Wish(Wish::ConfigureBrokers(broker, config))),
        _ => Err(Code::NoAuth),
    }
}

/// `{"version":1,"partitions":{"0":[0]}}`; later versions of it say more.
fn read_assignment(data: &[u8]) -> Result<Assignment, Code> {
    #[derive(Deserialize)]
    struct Node {
        partitions: Assignment,
    }
    let node: Node = serde_json::from_slice(data).map_err(|_| Code::BadArguments)?;
    let is_whole = (0..).zip(node.partitions.keys()).all(|(expected, index)| expected == *index);
    if node.partitions.is_empty() || !is_whole { Err(Code::BadArguments) } else { Ok(node.partitions) }
}

/// `{"version":1,"config":{"retention.ms":"5000"}}`.
fn read_config(data: &[u8]) -> Result<Config, Code> {
    #[derive(Deserialize)]
    struct Node {
        config: Config,
    }
    let node: Node = serde_json::from_slice(data).map_err(|_| Code::BadArguments)?;
    Ok(node.config)
}
