//! Lists mirrors, and starts cutovers and failbacks. Apache Kafka has no mirrors.

use std::collections::BTreeMap;

use milena_reasons::condition_type::READY;
use serde::{Deserialize, Serialize};

use crate::{Cluster, ConfigResource, Error, Resource, Result};

/// The read-only broker config in which Milena lists the KafkaMirrors and their status.
const MIRRORS_CONFIG: &str = "milena.mirrors";
/// The read-only topic config with the ID of the cluster that a topic is mirrored from, or written back to.
const MIRROR_SOURCE_CONFIG: &str = "milena.mirror.source";

/// A KafkaMirror and its status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mirror {
    /// The name of the KafkaMirror.
    pub name: String,
    /// The bootstrap servers of the source cluster.
    pub source: String,
    /// The cluster that should accept writes (`spec.serving`): `Source` or `Here`.
    pub wanted: String,
    /// The cluster that currently accepts writes.
    pub serving: String,
    /// The phase of the cutover or failback.
    pub phase: String,
    /// Whether the status reflects the current spec.
    pub is_current: bool,
    /// Whether records are replicated back to the source after cutover, which makes failback possible.
    pub keep_source_in_step: bool,
    /// The number of records that the source cluster has and that are not mirrored yet.
    pub records_behind: i64,
    /// The largest time lag of any topic, in seconds.
    pub seconds_behind: i64,
    /// The number of mirrored topics.
    pub topic_count: i64,
    /// The topics with the most lag, in descending order.
    pub topics: Vec<MirroredTopic>,
    /// The status conditions.
    pub conditions: Vec<MirrorCondition>,
    /// The records that may be missing here after a cutover that did not wait for the source cluster.
    pub may_be_missing: Vec<PossiblyMissingRecords>,
}

/// The lag of one mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirroredTopic {
    /// The topic name.
    pub name: String,
    /// The number of records that the source cluster has and that are not mirrored yet.
    pub records_behind: i64,
    /// The time since the topic was last caught up, in seconds.
    pub seconds_behind: i64,
}

/// A status condition of a KafkaMirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorCondition {
    /// The condition type: `Ready`, `CaughtUp`, or the name of a problem.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True` or `False`.
    pub status: String,
    /// The cause, in one CamelCase word.
    pub reason: String,
    /// The details and the remedy.
    pub message: String,
    /// The time of the last status change.
    pub last_transition_time: String,
}

/// Records of one topic that only the source cluster may have, after a cutover that did not wait for the
/// mirror to catch up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PossiblyMissingRecords {
    /// The topic name.
    pub topic: String,
    /// The number of records that the source cluster is known to have and that were never mirrored.
    pub records: i64,
    /// The time from which records that were produced to the source cluster may be missing in this cluster.
    pub since: Option<String>,
    /// The first offset that may be missing in each partition, as `PARTITION:OFFSET` pairs such as
    /// `0:120,1:98`.
    pub from_offsets: String,
}

/// A request to change which cluster accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorSwitch {
    /// Cut over to this cluster once it has mirrored all records of the source cluster.
    Cut,
    /// Cut over to this cluster without waiting for the source.
    CutWithoutSource,
    /// Fail back to the source.
    Back,
}

impl Mirror {
    /// Returns the `Ready` condition.
    #[must_use]
    pub fn ready(&self) -> Option<&MirrorCondition> {
        self.conditions.iter().find(|condition| condition.kind == READY)
    }

    /// Returns true if the `Ready` condition is true.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready().is_some_and(|ready| ready.status == "True")
    }

    /// Returns true if the cutover or failback has completed.
    #[must_use]
    pub fn has_done(&self, order: MirrorSwitch) -> bool {
        let (serving, phase) =
            if order == MirrorSwitch::Back { ("Source", "Following") } else { ("Here", "Here") };
        self.is_current && self.wanted == serving && self.serving == serving && self.phase == phase
    }
}

impl Cluster {
    /// Returns all mirrors, sorted by name.
    ///
    /// # Errors
    /// Fails if the user may not describe broker configs, or the cluster does not support mirrors (such as
    /// Apache Kafka).
    pub async fn mirrors(&self) -> Result<Vec<Mirror>> {
        let brokers = self.brokers().await?;
        let mut failed = Error::Setting(
            "this cluster does not support mirrors; connect to the Milena cluster that has the KafkaMirror"
                .to_owned(),
        );
        for broker in brokers {
            match self.json_lists(broker.id, vec![ConfigResource::Broker(broker.id)], MIRRORS_CONFIG).await {
                Ok(lists) => match lists.into_values().next() {
                    Some(mirrors) => return Ok(mirrors),
                    // This broker does not support mirrors. Try the next broker, which may run a newer
                    // version during a rolling upgrade.
                    None => continue,
                },
                Err(error) if error.is_transient() => failed = error,
                Err(error) => return Err(error),
            }
        }
        Err(failed)
    }

    /// Returns the name of the mirror whose source cluster handles changes to `topic`, or `None` after its cutover.
    /// A status lists only some topics, so the result is the likeliest mirror if there are several.
    ///
    /// # Errors
    /// Fails if the user may not describe the topic's configs, or the broker configs if the topic has a mirror.
    pub async fn mirrored_by(&self, topic: &str) -> Result<Option<String>> {
        let resources = vec![ConfigResource::Topic(topic.to_owned())];
        let sources: BTreeMap<_, Vec<String>> =
            self.json_lists(None, resources, MIRROR_SOURCE_CONFIG).await?;
        if sources.values().all(Vec::is_empty) {
            return Ok(None);
        }
        let likelihood = |mirror: &Mirror| {
            let is_listed = mirror.topics.iter().any(|it| it.name == topic);
            let omits_topics = usize::try_from(mirror.topic_count) != Ok(mirror.topics.len());
            let is_cut_over = mirror.phase == "Here";
            (is_listed, omits_topics && !is_cut_over, is_cut_over)
        };
        let mirror = self.mirrors().await?.into_iter().max_by_key(likelihood);
        Ok(mirror.filter(|it| it.phase != "Here").map(|it| it.name))
    }

    /// Requests a cutover or failback, without waiting for it to complete.
    ///
    /// # Errors
    /// Fails if the mirror does not exist, or the user may not alter broker configs.
    pub async fn switch_mirror(&self, name: &str, order: MirrorSwitch) -> Result<()> {
        // Check first that the mirror exists. The cutover or failback is requested as a config change, which
        // Apache Kafka would store without acting on it.
        if !self.mirrors().await?.iter().any(|mirror| mirror.name == name) {
            return Err(Error::Missing(Resource::Other(format!("mirror {name}"))));
        }
        let value = match order {
            MirrorSwitch::Cut => "Here",
            MirrorSwitch::CutWithoutSource => "HereWithoutSource",
            MirrorSwitch::Back => "Source",
        };
        let change = BTreeMap::from([(format!("milena.mirror.{name}.serving"), Some(value.to_owned()))]);
        self.change_settings(&ConfigResource::Brokers, &change).await
    }
}
