//! Mirrors: how far behind they are, and the cut. Apache Kafka has none.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Cluster, Error, Resource, Result};

/// The setting of brokers that lists them.
const MIRRORS_SETTING: &str = "milena.mirrors";

/// A KafkaMirror, and its status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mirror {
    /// Its name.
    pub name: String,
    /// Where its source is.
    pub source: String,
    /// Which cluster is to take records: `Source` or `Here`.
    pub wanted: String,
    /// Which one does.
    pub serving: String,
    /// How far a cut, or the way back, has come.
    pub phase: String,
    /// Whether the status speaks of what is wanted now.
    pub is_current: bool,
    /// Whether the source is written to after the cut, so that it can serve again.
    pub keep_source_in_step: bool,
    /// Records that only the source has.
    pub records_behind: i64,
    /// How long ago the topic that is furthest behind had all that the source had.
    pub seconds_behind: i64,
    /// How many topics it has.
    pub topic_count: i64,
    /// Those that are furthest behind, in that order.
    pub topics: Vec<MirroredTopic>,
    /// Its conditions.
    pub conditions: Vec<MirrorCondition>,
    /// What a cut without the source may have left there.
    pub may_be_missing: Vec<MayBeMissing>,
}

/// How far one topic is behind its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirroredTopic {
    /// Its name.
    pub name: String,
    /// Records that only the source has.
    pub records_behind: i64,
    /// How long ago it had all that the source had.
    pub seconds_behind: i64,
}

/// A condition of a KafkaMirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorCondition {
    /// `Ready`, `CaughtUp`, or a trouble.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True` or `False`.
    pub status: String,
    /// Why, in one word.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
    /// Since when its status is so.
    pub last_transition_time: String,
}

/// Records of one topic that only the source may have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MayBeMissing {
    /// The topic.
    pub topic: String,
    /// How many are known to be missing.
    pub records: i64,
    /// Whatever the source took after this time may be missing.
    pub since: Option<String>,
    /// The first offset that may be missing, by partition: `0:120,1:98`.
    pub from_offsets: String,
}

/// Which cluster is to take records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorOrder {
    /// This one, once it has all records.
    Cut,
    /// This one, with the records that it has.
    CutWithoutSource,
    /// The source.
    Back,
}

impl Mirror {
    /// The condition that says whether it does what is wanted.
    #[must_use]
    pub fn ready(&self) -> Option<&MirrorCondition> {
        self.conditions.iter().find(|condition| condition.kind == "Ready")
    }

    /// Whether it does.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready().is_some_and(|ready| ready.status == "True")
    }

    /// Whether an order has been carried out.
    #[must_use]
    pub fn has_done(&self, order: MirrorOrder) -> bool {
        let (serving, phase) =
            if order == MirrorOrder::Back { ("Source", "Following") } else { ("Here", "Here") };
        self.is_current && self.wanted == serving && self.serving == serving && self.phase == phase
    }
}

impl Cluster {
    /// The mirrors, by their names.
    ///
    /// # Errors
    /// The user may not read brokers' settings, or the cluster has no mirrors: Apache Kafka, for one.
    pub async fn mirrors(&self) -> Result<Vec<Mirror>> {
        let brokers = self.brokers().await?;
        let mut failed =
            Error::Setting("this cluster knows no mirrors: ask the Milena that mirrors it".to_owned());
        for broker in brokers {
            match self.json_lists(broker.id, vec![Resource::Broker(broker.id)], MIRRORS_SETTING).await {
                Ok(lists) => match lists.into_values().next() {
                    Some(mirrors) => return Ok(mirrors),
                    // During an upgrade another one may know them.
                    None => continue,
                },
                Err(error) if error.may_pass() => failed = error,
                Err(error) => return Err(error),
            }
        }
        Err(failed)
    }

    /// Asks for the cut or for the way back, and does not wait for it.
    ///
    /// # Errors
    /// There is no such mirror, or the user may not change brokers' settings.
    pub async fn order_mirror(&self, name: &str, order: MirrorOrder) -> Result<()> {
        // Apache Kafka would store the setting, and do nothing.
        if !self.mirrors().await?.iter().any(|mirror| mirror.name == name) {
            return Err(Error::Missing(format!("mirror {name}")));
        }
        let value = match order {
            MirrorOrder::Cut => "Here",
            MirrorOrder::CutWithoutSource => "HereWithoutSource",
            MirrorOrder::Back => "Source",
        };
        let change = BTreeMap::from([(format!("milena.mirror.{name}.serving"), Some(value.to_owned()))]);
        self.change_settings(&Resource::Brokers, &change).await
    }
}
