//! What is known of one KafkaCluster, and what has changed since the last plan.

use std::borrow::{Borrow, Cow};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use milena_crds::elections::Wish;
use milena_crds::partition::{Generation, PartitionKey, PartitionState};
use milena_crds::settings::{effective, topic_setting};
use milena_crds::topic::KafkaTopicStatus;
use milena_crds::{KafkaPartitionsSpec, KafkaTopic};
use uuid::Uuid;

use crate::balance::Obstacles;
use crate::broker::{Broker, Brokers};
use crate::by_load::ByLoad;
use crate::chunks::Chunks;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::gathering::Gathering;
use crate::min_in_sync::MinInSync;
use crate::mirrors::Mirrored;
use crate::older::Reported;
use crate::rebalance::Rebalance;
use crate::recovery::Recoveries;
use crate::restore::Restores;
use crate::spare::Evictable;
use crate::wishes::wishes_of;

/// Most ids of topics that were seen to go that are remembered, in case their partitions show up later.
const MAX_GONE: usize = 16_384;

/// One KafkaCluster, as far as topics and partitions are concerned.
///
/// What watches bring goes in by the `apply_` and `remove_` methods, in any order and as often as one likes; only what
/// differs from what is known costs anything. [`Controller::plan`] says what to write. Plans are carried out one after
/// the other, and each answer of the API server goes back in before the next plan. Do not plan before the first lists
/// of KafkaTopics, KafkaPartitions and Leases are complete: what is not there yet counts as missing.
#[derive(Debug)]
pub struct Controller {
    pub(crate) name: String,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) topics: BTreeMap<String, Entry>,
    /// Objects by the topic name that they claim.
    pub(crate) claims: HashMap<String, BTreeSet<String>>,
    /// Objects by topic id.
    pub(crate) ids: HashMap<Uuid, BTreeSet<String>>,
    pub(crate) min_in_sync: MinInSync,
    pub(crate) chunks: Chunks,
    pub(crate) brokers: Brokers,
    /// Brokers that have just said that they run, with the generation of their logs.
    pub(crate) confirmed: BTreeMap<i32, Generation>,
    pub(crate) dirty: BTreeSet<String>,
    pub(crate) dirty_chunks: BTreeSet<u32>,
    /// Objects that were deleted, until they are seen again; their content is still known.
    pub(crate) absent: BTreeSet<u32>,
    /// Topics that wait for brokers.
    pub(crate) waiting: BTreeSet<String>,
    /// KafkaTopics whose annotation asks for elections.
    pub(crate) wishing: BTreeSet<String>,
    /// Elections that were asked for directly.
    pub(crate) asked: BTreeMap<PartitionKey, Wish>,
    /// Whether the first topics wait for brokers that are on their way.
    pub(crate) gathering: Gathering,
    /// Partitions of which every member lost its generation, and what was heard of their logs.
    pub(crate) recoveries: Recoveries,
    /// Partitions that are held since etcd was restored, and what was heard of them.
    pub(crate) restores: Restores,
    /// Partitions of which a broker reports that it remembers a newer state.
    pub(crate) reported: Reported,
    /// What lies on brokers' disks beside what is served.
    pub(crate) disks: Disks,
    /// Which mirrors there are, and which partitions are to change sides.
    pub(crate) mirrored: Mirrored,
    /// When leadership goes back to the first replicas.
    pub(crate) rebalance: Rebalance,
    /// What keeps partitions on brokers that are to have none.
    pub(crate) obstacles: Obstacles,
    /// What is known of the load of brokers, and what moves for it.
    pub(crate) by_load: ByLoad,
    /// Brokers that have had their share of partitions, by the last plan.
    pub(crate) settled: BTreeSet<i32>,
    /// Partitions that have moved since moves began.
    pub(crate) moved: usize,
    /// Which brokers may be evicted, by the last plan.
    pub(crate) evictable: Evictable,
    /// Ids to record as deleted.
    pub(crate) doomed: BTreeSet<Uuid>,
    /// Ids with partitions and without a KafkaTopic, and since when.
    pub(crate) orphans: BTreeMap<Uuid, Option<Time>>,
    /// Ids of topics that were seen to go, the oldest first.
    gone: VecDeque<Uuid>,
    /// Their KafkaTopics, until the deletion is recorded.
    pub(crate) parting: HashMap<Uuid, Arc<KafkaTopic>>,
}

/// A KafkaTopic.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) object: Arc<KafkaTopic>,
    /// A status that is on its way to the API server.
    pub(crate) sent: Option<KafkaTopicStatus>,
    /// The annotation that is being taken away, because what it asks for was done.
    pub(crate) wishes_sent: Option<String>,
}

/// How an object went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Its deletion was seen.
    Seen,
    /// It was missing from a list: it may have been deleted, or a backup was restored.
    FoundMissing,
}

impl Controller {
    /// Knows nothing yet but the name of the KafkaCluster.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            cluster: None,
            topics: BTreeMap::new(),
            claims: HashMap::new(),
            ids: HashMap::new(),
            min_in_sync: MinInSync::default(),
            chunks: Chunks::default(),
            brokers: Brokers::new(),
            confirmed: BTreeMap::new(),
            dirty: BTreeSet::new(),
            dirty_chunks: BTreeSet::new(),
            absent: BTreeSet::new(),
            waiting: BTreeSet::new(),
            wishing: BTreeSet::new(),
            asked: BTreeMap::new(),
            gathering: Gathering::default(),
            recoveries: Recoveries::new(),
            restores: Restores::new(),
            reported: Reported::new(),
            disks: Disks::default(),
            mirrored: Mirrored::default(),
            rebalance: Rebalance::default(),
            obstacles: Obstacles::default(),
            by_load: ByLoad::default(),
            settled: BTreeSet::new(),
            moved: 0,
            evictable: Evictable::default(),
            doomed: BTreeSet::new(),
            orphans: BTreeMap::new(),
            gone: VecDeque::new(),
            parting: HashMap::new(),
        }
    }

    /// The KafkaCluster as it is; `None` if there is none.
    pub fn apply_cluster(&mut self, cluster: Option<Cluster>) {
        if self.cluster == cluster {
            return;
        }
        let paused = |cluster: &Option<Cluster>| cluster.as_ref().map(|cluster| cluster.paused);
        // It has come or gone, or its pause has.
        if paused(&self.cluster) != paused(&cluster) {
            self.dirty.extend(self.topics.keys().cloned());
            self.dirty_chunks.extend(self.chunks.objects().keys());
        } else {
            self.dirty.extend(self.waiting.iter().cloned());
            let counts = |cluster: &Option<Cluster>| {
                cluster
                    .as_ref()
                    .map(|cluster| (cluster.config.clone(), cluster.usual.clone(), cluster.restored.clone()))
            };
            if counts(&self.cluster) != counts(&cluster) {
                // Elections depend on them.
                self.dirty_chunks.extend(self.chunks.objects().keys());
            }
        }
        self.cluster = cluster;
        self.learn_usual_min_in_sync();
        if self.cluster.is_none() {
            self.disks = Disks::default();
            // They went with it.
            for chunk in std::mem::take(&mut self.absent) {
                self.forget_chunk(chunk);
            }
        }
    }

    /// Brokers that have had their share of partitions. The operator keeps them in the KafkaCluster's status; the embedded
    /// mode has no status, and says so here.
    pub fn settle(&mut self, settled: BTreeSet<i32>) {
        if let Some(cluster) = &mut self.cluster {
            cluster.settled = Some(settled);
        }
    }

    /// From now on this one decides; the operator before it has counted so many partitions that moved.
    pub fn take_over(&mut self, moved: usize) {
        self.moved = moved;
        self.chunks.take_arrived();
        self.by_load = ByLoad::default();
        // Another one may have given topics what lies on disks, and deleted them since.
        self.disks = Disks::default();
    }

    /// A broker as it is; `None` if there is no sign of it. Renewals of its Lease are no news and cost nothing.
    pub fn apply_broker(&mut self, id: i32, broker: Option<Broker>) {
        let known = self.brokers.get(&id);
        if known == broker.as_ref() {
            return;
        }
        // That topics are deleted for good concerns no election.
        let is_minor = known.zip(broker.as_ref()).is_some_and(|(known, broker)| {
            *known == Broker { deleted_for_good: known.deleted_for_good.clone(), ..broker.clone() }
        });
        match broker {
            Some(broker) => self.brokers.insert(id, broker),
            None => self.brokers.remove(&id),
        };
        if is_minor {
            return;
        }
        // To find out which of them it concerns costs as much as to hold the elections.
        self.dirty_chunks.extend(self.chunks.objects().keys());
        self.dirty.extend(self.waiting.iter().cloned());
    }

    /// A KafkaTopic as a write has left it. One that was deleted meanwhile, or made anew, stays so.
    pub fn take_topic_answer(&mut self, object: Arc<KafkaTopic>) {
        let known = object.metadata.name.as_ref().and_then(|name| self.topics.get(name));
        if known.is_some_and(|known| known.object.metadata.uid == object.metadata.uid) {
            self.apply_topic(object);
        }
    }

    /// A KafkaTopic as a watch shows it. One that is older than what is known is passed over.
    pub fn apply_topic(&mut self, object: Arc<KafkaTopic>) {
        let Some(name) = object.metadata.name.clone() else { return };
        let (mut sent, mut wishes_sent) = (None, None);
        if let Some(known) = self.topics.get(&name) {
            let same_uid = known.object.metadata.uid == object.metadata.uid;
            if same_uid && version(&object) < version(&known.object) {
                return;
            }
            if same_uid {
                sent = known.sent.clone().filter(|sent| object.status.as_ref() != Some(sent));
                wishes_sent = known.wishes_sent.clone();
                if known.object.spec.config != object.spec.config
                    && let Some(id) = object.topic_id()
                {
                    // Elections depend on them.
                    self.dirty_chunks.extend(self.chunks.chunks_of(id));
                }
            } else {
                // Deleted and made anew between two looks.
                self.remove_topic(&name, Removal::Seen);
            }
        }
        let former = self.forget(&name).map(|former| former.object);
        if let Some(former) = former.filter(|former| object.topic_id() != former.topic_id()) {
            self.leave(&former);
        }
        if let Some(id) = object.topic_id() {
            self.ids.entry(id).or_default().insert(name.clone());
            self.orphans.remove(&id);
            self.touch_claims_of(id);
        }
        let claimants = self.claims.entry(object.topic_name().to_owned()).or_default();
        claimants.insert(name.clone());
        self.dirty.extend(claimants.iter().cloned());
        let entry = Entry { object, sent, wishes_sent };
        if wishes_of(&entry).is_some() {
            self.wishing.insert(name.clone());
        }
        let id = entry.object.topic_id();
        self.topics.insert(name, entry);
        id.into_iter().for_each(|id| self.learn_min_in_sync(id));
    }

    /// A KafkaTopic that is gone.
    pub fn remove_topic(&mut self, name: &str, how: Removal) {
        let Some(entry) = self.forget(name) else { return };
        self.dirty.remove(name);
        self.waiting.remove(name);
        // A topic that waited for its name, or for its data, may have them now.
        let heirs = self.claims.get(entry.object.topic_name()).cloned().unwrap_or_default();
        self.dirty.extend(heirs);
        let Some(id) = entry.object.topic_id() else { return };
        self.touch_claims_of(id);
        if self.ids.contains_key(&id) {
            return;
        }
        match how {
            Removal::Seen => {
                self.gone.push_back(id);
                self.parting.insert(id, entry.object);
                if self.gone.len() > MAX_GONE
                    && let Some(id) = self.gone.pop_front()
                {
                    self.parting.remove(&id);
                }
                if self.chunks.chunks_of(id).next().is_some() || self.disks.know(id) {
                    self.doomed.insert(id);
                }
            }
            Removal::FoundMissing => self.find_owner(id),
        }
    }

    /// A KafkaPartitions object as a watch or an answer shows it.
    pub fn apply_chunk(&mut self, chunk: u32, spec: KafkaPartitionsSpec) {
        self.absent.remove(&chunk);
        if self.chunks.objects().get(&chunk) == Some(&spec) {
            return;
        }
        self.replace_chunk(chunk, Some(spec));
        self.dirty_chunks.insert(chunk);
    }

    fn replace_chunk(&mut self, chunk: u32, spec: Option<KafkaPartitionsSpec>) {
        for id in self.chunks.replace(chunk, spec) {
            self.dirty.extend(self.ids.get(&id).into_iter().flatten().cloned());
            self.find_owner(id);
        }
        // The status of a topic tells of an earlier one of its name.
        for name in self.chunks.take_touched_names() {
            self.dirty.extend(self.claims.get(&name).into_iter().flatten().cloned());
        }
    }

    /// A KafkaTopic names another id than before: the topic that it was is deleted by that, where it can be brought back.
    fn leave(&mut self, former: &Arc<KafkaTopic>) {
        let Some(id) = former.topic_id() else { return };
        let has_data = self.chunks.chunks_of(id).next().is_some();
        if has_data && !self.ids.contains_key(&id) && self.can_come_back(id, former) {
            self.parting.insert(id, Arc::clone(former));
            self.doomed.insert(id);
        } else {
            self.find_owner(id);
        }
    }

    /// A KafkaPartitions object is gone. While its KafkaCluster is there it is put back.
    pub fn remove_chunk(&mut self, chunk: u32) {
        if self.cluster.is_none() {
            self.forget_chunk(chunk);
        } else if self.chunks.objects().contains_key(&chunk) {
            self.absent.insert(chunk);
        }
    }

    fn forget_chunk(&mut self, chunk: u32) {
        self.dirty_chunks.remove(&chunk);
        self.recoveries.remove(&chunk);
        self.restores.remove(&chunk);
        self.replace_chunk(chunk, None);
    }

    /// The writing of a topic's status has ended, well or not. If it ended well, hand in the answer by
    /// [`Controller::apply_topic`] before.
    pub fn status_done(&mut self, name: &str) {
        if let Some(entry) = self.topics.get_mut(name) {
            entry.sent = None;
            self.dirty.insert(name.to_owned());
        }
    }

    /// An annotation could not be taken out: it is looked at again.
    pub fn answer_failed(&mut self, name: &str) {
        self.dirty.insert(name.to_owned());
    }

    /// Brokers that may be given replicas, as far as a person has a say in it.
    pub(crate) fn willing(&self) -> Cow<'_, Brokers> {
        match self.cluster.as_ref().filter(|cluster| self.brokers.keys().any(|id| cluster.is_leaving(*id))) {
            None => Cow::Borrowed(&self.brokers),
            Some(cluster) => {
                let stays = |(id, _): &(&i32, &Broker)| !cluster.is_leaving(**id);
                let stay = self.brokers.iter().filter(stays).map(|(id, broker)| (*id, broker.clone()));
                Cow::Owned(stay.collect())
            }
        }
    }

    /// Whether [`Controller::plan`] may have something to say before the next change.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
            || !self.dirty_chunks.is_empty()
            || !self.absent.is_empty()
            || !self.doomed.is_empty()
            || self.mirrored.has_switches()
    }

    /// The state of every partition of a topic that is known, in order: for the embedded mode.
    #[must_use]
    pub fn partitions(&self, topic: Uuid) -> Vec<(i32, PartitionState)> {
        let found = self.chunks.partitions(topic).into_iter();
        found.filter_map(|found| Some((found.partition, found.state?))).collect()
    }

    /// Takes an object out of the indexes.
    fn forget(&mut self, name: &str) -> Option<Entry> {
        let entry = self.topics.remove(name)?;
        self.wishing.remove(name);
        remove_from(&mut self.claims, entry.object.topic_name(), name);
        if let Some(id) = entry.object.topic_id() {
            remove_from(&mut self.ids, &id, name);
            self.learn_min_in_sync(id);
        }
        Some(entry)
    }

    /// Whether a topic's partitions may be led by any replica that is left, at the price of acknowledged records.
    pub(crate) fn allows_unclean(&self, topic: Uuid) -> bool {
        let name = self.ids.get(&topic).and_then(BTreeSet::first);
        let (Some(entry), Some(cluster)) = (name.and_then(|name| self.topics.get(name)), &self.cluster)
        else {
            return false;
        };
        topic_setting("unclean.leader.election.enable")
            .is_some_and(|row| effective(row, &entry.object.spec.config, &cluster.config) == "true")
    }

    /// The KafkaTopic that a partition belongs to.
    pub(crate) fn object_of(&self, key: PartitionKey) -> Option<&KafkaTopic> {
        let name = self.ids.get(&key.topic_id)?.first()?;
        Some(&self.topics.get(name)?.object)
    }

    /// Whether the deletion of a KafkaTopic of that id was seen.
    pub(crate) fn was_seen_to_go(&self, id: Uuid) -> bool {
        self.gone.contains(&id)
    }

    /// Every KafkaTopic that claims this id is looked at again.
    fn touch_claims_of(&mut self, id: Uuid) {
        self.dirty.extend(self.ids.get(&id).into_iter().flatten().cloned());
    }

    /// A topic that was seen to go has a KafkaTopic again.
    pub(crate) fn is_back(&mut self, id: Uuid) {
        if self.parting.remove(&id).is_some() || self.gone.contains(&id) {
            self.gone.retain(|gone| *gone != id);
        }
    }

    /// Partitions without a KafkaTopic: deleted, if that was seen, else missing.
    fn find_owner(&mut self, id: Uuid) {
        let has_data = self.chunks.chunks_of(id).next().is_some();
        if !has_data {
            self.orphans.remove(&id);
            self.doomed.remove(&id);
            self.parting.remove(&id);
        } else if self.ids.contains_key(&id) {
            // A topic whose deletion was seen goes, whichever object names its id since; one that is back is no longer gone.
            self.orphans.remove(&id);
            if !self.doomed.contains(&id) {
                self.is_back(id);
            }
        } else if self.gone.contains(&id) {
            self.doomed.insert(id);
        } else {
            self.orphans.entry(id).or_insert(None);
        }
    }
}

fn remove_from<K, Q>(index: &mut HashMap<K, BTreeSet<String>>, key: &Q, name: &str)
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
{
    if let Some(names) = index.get_mut(key) {
        names.remove(name);
        if names.is_empty() {
            index.remove(key);
        }
    }
}

/// Versions of one object are in the order of their numbers; objects that no API server keeps have none.
fn version(object: &KafkaTopic) -> Option<u64> {
    object.metadata.resource_version.as_deref().and_then(|version| version.parse().ok())
}
