//! Deleted topics that can be brought back (rule 12). When a KafkaTopic is seen to go, the states of its partitions are put
//! away into one text, where no election, move or count finds them, and brokers serve them no more. A KafkaTopic that names the
//! topic's id puts them back, in epochs above theirs. They go for good once their time is up, or earlier where a broker or a
//! person says so.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use milena_crds::deleted::DeletedTopic;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::restore::COPIED;
use milena_crds::{KafkaPartitionsSpec, KafkaTopic, KafkaTopicSpec, names};
use uuid::Uuid;

use crate::chunks::Chunks;
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::paused::is_paused;
use crate::plan::{Note, Plan};
use crate::restore::ADOPTED;
use crate::status::Standing;
use crate::writes::Writes;

/// Most topics that an Event names.
const MAX_NAMED: usize = 10;

/// The deleted topics that KafkaPartitions objects hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deleted {
    topics: BTreeMap<Uuid, Away>,
    names: HashMap<String, BTreeSet<Uuid>>,
    touched: BTreeSet<String>,
}

/// One of them.
#[derive(Clone, Debug)]
pub(crate) struct Away {
    /// What is told of it in one of the objects, without the states.
    pub(crate) topic: Arc<DeletedTopic>,
    /// How many of its partitions are in each.
    pub(crate) chunks: BTreeMap<u32, usize>,
}

impl Deleted {
    /// An object has that text of a deleted topic now, or none any more. A text that cannot be read is left alone.
    pub(crate) fn replace(&mut self, chunk: u32, id: Uuid, text: Option<&String>) {
        if let Some(mut topic) = text.and_then(|text| DeletedTopic::read(text)) {
            let count = std::mem::take(&mut topic.partitions).len();
            self.touched.insert(topic.name().to_owned());
            self.names.entry(topic.name().to_owned()).or_default().insert(id);
            let topic = Arc::new(topic);
            let away =
                self.topics.entry(id).or_insert(Away { topic: topic.clone(), chunks: BTreeMap::new() });
            // A restore begins its time anew, in one object after the other.
            if topic.deleted.0 > away.topic.deleted.0 {
                away.topic = topic;
            }
            away.chunks.insert(chunk, count);
            return;
        }
        let Some(away) = self.topics.get_mut(&id) else { return };
        away.chunks.remove(&chunk);
        if away.chunks.is_empty() {
            let name = away.topic.name().to_owned();
            self.topics.remove(&id);
            if let Some(ids) = self.names.get_mut(&name) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.names.remove(&name);
                }
            }
            self.touched.insert(name);
        }
    }

    /// Names of topics that have gone or come back since this was last asked.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.touched)
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&Away> {
        self.topics.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &Away)> {
        self.topics.iter().map(|(id, away)| (*id, away))
    }

    pub(crate) fn len(&self) -> usize {
        self.topics.len()
    }

    /// Room that their partitions need in each object once they are back.
    pub(crate) fn room(&self) -> impl Iterator<Item = (u32, usize)> {
        self.topics.values().flat_map(|away| &away.chunks).map(|(chunk, count)| (*chunk, *count))
    }

    /// The topic of that name that was deleted last.
    fn last_named(&self, name: &str) -> Option<&Away> {
        let ids = self.names.get(name)?;
        ids.iter().filter_map(|id| self.topics.get(id)).max_by_key(|away| away.topic.deleted.0)
    }
}

impl Cluster {
    /// Whether topics go whose time is up. A backup of etcd may name one as deleted or missing that has come back since.
    pub(crate) fn lets_topics_expire(&self) -> bool {
        !self.paused && self.restored.is_none()
    }

    /// When a topic goes for good that was deleted then.
    fn kept_until(&self, deleted: &Time) -> Timestamp {
        deleted.0.checked_add(self.deleted_kept).unwrap_or(Timestamp::MAX)
    }
}

impl Controller {
    /// Records a deletion that was seen: the topic is put away for as long as it can be brought back, or goes for good.
    pub(crate) fn record_deletion(
        &mut self,
        id: Uuid,
        writes: &mut Writes<'_>,
        now: Timestamp,
        kept: &mut Vec<String>,
    ) {
        let parting = self.parting.get(&id).filter(|topic| self.can_come_back(id, topic));
        if let Some(topic) = parting {
            if self.ids.contains_key(&id) {
                // Another KafkaTopic names its id already: it goes on.
                self.is_back(id);
                return;
            }
            if writes.put_away(id, topic, now) {
                kept.push(topic.topic_name().to_owned());
                return;
            }
        }
        writes.delete(id);
        self.disks.forget(id);
    }

    /// Whether a deletion is one that can be taken back. Brokers of earlier releases would take the log of a deleted topic for
    /// that of another one of its name.
    pub(crate) fn can_come_back(&self, id: Uuid, topic: &KafkaTopic) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.deleted_kept.is_positive())
            && !self.brokers.is_empty()
            && self.brokers.values().all(|broker| broker.keeps_deleted)
            && !self.is_for_good(id, topic.own_id().unwrap_or_default())
    }

    /// Whether a broker says that the deletion of a topic, by that of a KafkaTopic, is for good.
    fn is_for_good(&self, id: Uuid, uid: Uuid) -> bool {
        self.brokers.values().any(|broker| broker.deleted_for_good.contains(id, uid))
    }

    /// Whether a broker says that of a topic whose KafkaTopic went while no operator saw it.
    pub(crate) fn was_for_good(&self, id: Uuid) -> bool {
        self.brokers.values().any(|broker| broker.deleted_for_good.0.contains_key(&id))
    }

    /// Lets deleted topics go whose time is up, or that are not to be kept.
    pub(crate) fn let_deleted_go(&self, chunks: &Chunks, writes: &mut Writes<'_>, now: Timestamp) {
        let Some(cluster) = &self.cluster else { return };
        for (id, away) in chunks.deleted().iter().filter(|(id, _)| !self.ids.contains_key(id)) {
            let is_over = cluster.lets_topics_expire() && now >= cluster.kept_until(&away.topic.deleted);
            if is_over || cluster.drop.contains(&id) || self.is_for_good(id, away.topic.uid) {
                writes.delete(id);
            }
        }
    }

    /// When the next deleted topic goes for good.
    pub(crate) fn next_to_go(&self) -> Option<Timestamp> {
        let cluster = self.cluster.as_ref().filter(|cluster| cluster.lets_topics_expire())?;
        let away = self.chunks.deleted().iter().filter(|(id, _)| !self.ids.contains_key(id));
        away.map(|(_, away)| cluster.kept_until(&away.topic.deleted)).min()
    }

    /// Puts the partitions back of a deleted topic whose id a KafkaTopic names.
    pub(crate) fn bring_back(
        &self,
        id: Uuid,
        object: &KafkaTopic,
        writes: &mut Writes<'_>,
    ) -> Option<BroughtBack> {
        writes.deleted(id)?;
        if is_paused(object) {
            return Some(BroughtBack::Paused);
        }
        if self.cluster.as_ref().is_some_and(|cluster| cluster.restored.is_some()) {
            let message = "the topic is brought back once the newest state of all partitions is put back";
            return Some(BroughtBack::Waits(Standing::not_ready("Restoring", message.to_owned())));
        }
        writes.take_back(id, object.mirror().is_some());
        Some(BroughtBack::Now)
    }

    /// What to tell of a topic whose name an earlier one had that can be brought back.
    pub(crate) fn earlier_topic(&self, object: &KafkaTopic, chunks: &Chunks) -> Option<String> {
        let name = object.topic_name();
        let away = chunks.deleted().last_named(name)?;
        let until = self.cluster.as_ref()?.kept_until(&away.topic.deleted);
        Some(format!(
            "a topic {name} that was deleted at {} can be brought back until {until}: `milena topics restore {name}` puts it \
             in the place of this one while this one is empty, `--as OTHER` beside it",
            away.topic.deleted.0
        ))
    }
}

/// What came of bringing a topic back.
pub(crate) enum BroughtBack {
    /// Its partitions are about to be written.
    Now,
    /// It is to be left alone.
    Paused,
    /// Not yet.
    Waits(Standing),
}

/// An Event for topics that were deleted and can be brought back.
pub(crate) fn note_deleted(mut topics: Vec<String>, cluster: &Cluster, now: Timestamp, plan: &mut Plan) {
    let Some(first) = topics.first().cloned() else { return };
    let more = topics.len().saturating_sub(MAX_NAMED);
    topics.truncate(MAX_NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let message = format!(
        "deleted: {}{more}. They can be brought back until {}: milena topics restore {first}",
        topics.join(", "),
        cluster.kept_until(&Time(now))
    );
    plan.notes.push(Note { topic: None, warning: false, reason: "TopicsDeleted", message });
}

impl Writes<'_> {
    /// Puts the states of a topic's partitions away, with what its KafkaTopic says. Not done where there are none.
    fn put_away(&mut self, id: Uuid, topic: &KafkaTopic, now: Timestamp) -> bool {
        let annotations = topic.metadata.annotations.as_ref();
        let record = DeletedTopic {
            object: topic.metadata.name.clone().unwrap_or_default(),
            uid: topic.own_id().unwrap_or_default(),
            deleted: Time(now),
            // The name that clients knew, whatever the object asked for in the end.
            spec: KafkaTopicSpec { topic_name: Some(topic.topic_name().to_owned()), ..topic.spec.clone() },
            own_replicas: annotations.and_then(|all| all.get(names::OWN_REPLICAS)).cloned(),
            pinned: annotations.and_then(|all| all.get(names::PINNED)).cloned(),
            cut_over_from: annotations.and_then(|all| all.get(names::MIRROR_OF)).cloned(),
            count: i32::try_from(self.known_partitions(id)).unwrap_or(i32::MAX),
            partitions: BTreeMap::new(),
            held: BTreeSet::new(),
            copied: false,
        };
        let chunks = self.chunks_of(id);
        !chunks.is_empty() && chunks.into_iter().all(|chunk| put_away(self.object(chunk), id, record.clone()))
    }

    /// Puts the states of a deleted topic's partitions back, without leaders. Unless `is_mirrored`, they become local: the
    /// source of a topic that a mirror deleted no longer has it.
    fn take_back(&mut self, id: Uuid, is_mirrored: bool) {
        let chunks: Vec<u32> = self.deleted(id).iter().flat_map(|away| away.chunks.keys().copied()).collect();
        for chunk in chunks {
            take_back(self.object(chunk), id, is_mirrored);
        }
    }
}

fn put_away(object: &mut KafkaPartitionsSpec, id: Uuid, mut record: DeletedTopic) -> bool {
    let is_its = |key: &String| key.parse::<PartitionKey>().ok().filter(|key| key.topic_id == id);
    let states =
        object.partitions.iter().filter_map(|(key, text)| Some((is_its(key)?.partition, text.clone())));
    record.partitions = states.collect();
    let is_mirrored =
        |text: &String| text.parse::<PartitionState>().is_ok_and(|state| state.mirror.is_some());
    if record.partitions.values().all(is_mirrored) {
        record.cut_over_from = None;
    }
    record.held = object.held.keys().filter_map(|key| Some(is_its(key)?.partition)).collect();
    record.copied = object.held.iter().any(|(key, why)| why == COPIED && is_its(key).is_some());
    let Some(text) = record.text() else { return false };
    object.partitions.retain(|key, _| is_its(key).is_none());
    object.held.retain(|key, _| is_its(key).is_none());
    object.restorable.insert(id.to_string(), text);
    true
}

fn take_back(object: &mut KafkaPartitionsSpec, id: Uuid, is_mirrored: bool) {
    let Some(record) = object.restorable.remove(&id.to_string()).and_then(|text| DeletedTopic::read(&text))
    else {
        return;
    };
    for (partition, text) in record.partitions {
        let key = PartitionKey { topic_id: id, partition }.to_string();
        if record.held.contains(&partition) {
            object.held.insert(key.clone(), if record.copied { COPIED } else { ADOPTED }.to_owned());
            // In higher epochs it would outrank a newer state that brokers remember.
            object.partitions.insert(key, text);
            continue;
        }
        let state = text.parse::<PartitionState>().ok().and_then(|state| state.put_back([]).ok());
        let state =
            state.map(|state| PartitionState { mirror: state.mirror.filter(|_| is_mirrored), ..state });
        object.partitions.insert(key, state.map_or(text, |state| state.to_string()));
    }
}
