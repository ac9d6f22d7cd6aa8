//! Topics that lie on brokers' disks and that no object knows: after a cluster was moved, its manifests come without the
//! ids of their topics. A KafkaTopic that is made under the name of one gets its id, and with it its records (rule 12).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use milena_crds::KafkaTopic;
use milena_crds::names;
use milena_crds::partition::{Generation, PartitionKey};
use milena_internal::disk_topics::DiskTopic;
use uuid::Uuid;

use crate::broker::Liveness;
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::gathering::FIRST_BROKERS_TIMEOUT;
use crate::status::Standing;
use crate::writes::Writes;

/// What brokers' log directories hold beside what is served.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disks {
    listings: BTreeMap<i32, Listing>,
    /// The ids of all those topics, by name.
    ids: BTreeMap<String, BTreeSet<Uuid>>,
    /// Brokers that run and have not said yet what they have, and until when topics wait for that.
    unheard: BTreeMap<i32, Timestamp>,
    /// Whether topics wait now.
    waits: bool,
}

/// What one broker has said.
#[derive(Clone, Debug)]
struct Listing {
    epoch: i64,
    generation: Generation,
    topics: BTreeMap<Uuid, DiskTopic>,
}

impl Disks {
    /// When topics wait no longer for brokers that do not answer.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.unheard.values().min().copied().filter(|_| self.waits)
    }

    /// The deletion of a topic is recorded: what lies on disks of it is no topic's any more.
    pub(crate) fn forget(&mut self, id: Uuid) {
        self.listings.values_mut().for_each(|listing| drop(listing.topics.remove(&id)));
    }

    fn add(&mut self, broker: i32, listing: Listing) {
        for (id, topic) in &listing.topics {
            self.ids.entry(topic.name.clone()).or_default().insert(*id);
        }
        self.listings.insert(broker, listing);
    }

    /// Whether a broker has a topic of that id in its log directories, or remembers it.
    pub(crate) fn know(&self, id: Uuid) -> bool {
        self.of(id).next().is_some()
    }

    /// How many partitions a topic has at least.
    pub(crate) fn partitions(&self, id: Uuid) -> i32 {
        self.of(id).map(|(_, topic)| topic.partitions).max().unwrap_or(0)
    }

    /// The brokers that have a log of a partition, and the highest leader epoch in the topic's logs.
    pub(crate) fn holders(&self, key: PartitionKey) -> (Vec<i32>, i32) {
        let with_log = self.of(key.topic_id).filter(|(_, topic)| topic.logs.contains(&key.partition));
        let epoch = self.of(key.topic_id).map(|(_, topic)| topic.leader_epoch).max();
        (with_log.map(|(id, _)| id).collect(), epoch.unwrap_or(0))
    }

    fn of(&self, id: Uuid) -> impl Iterator<Item = (i32, &DiskTopic)> {
        self.listings.iter().filter_map(move |(broker, listing)| Some((*broker, listing.topics.get(&id)?)))
    }

    /// Whether a replica that was in sync and still has its disk has nothing of a topic any more: it was deleted there,
    /// and the others have missed that.
    fn was_deleted(&self, id: Uuid) -> bool {
        let lacks = |(broker, disk): (&i32, &u32)| {
            let listing = self.listings.get(broker);
            listing
                .is_some_and(|listing| listing.generation.disk == *disk && !listing.topics.contains_key(&id))
        };
        self.of(id).any(|(_, topic)| topic.in_sync.iter().any(lacks))
    }
}

impl Controller {
    /// Brokers that are to say which topics lie in their log directories that they do not serve. To be asked again until
    /// none is wanted any more.
    #[must_use]
    pub fn wanted_disk_topics(&self) -> BTreeSet<i32> {
        let said =
            |id: &i32, epoch: i64| self.disks.listings.get(id).is_some_and(|listing| listing.epoch == epoch);
        let wanted = self.brokers.iter().filter(|(id, broker)| {
            broker.lists_topics && broker.liveness == Liveness::Alive && !said(id, broker.epoch)
        });
        wanted.map(|(id, _)| *id).collect()
    }

    /// What a broker, in that epoch and with logs of that generation, has in its log directories and does not serve.
    pub fn apply_disk_topics(
        &mut self,
        broker: i32,
        epoch: i64,
        generation: Generation,
        topics: BTreeMap<Uuid, DiskTopic>,
    ) {
        self.disks.add(broker, Listing { epoch, generation, topics });
        self.dirty.extend(self.waiting.iter().cloned());
        self.dirty_chunks.extend(self.restores.keys());
    }

    /// Topics that are made wait for brokers that have not said what their disks hold, but not for ever: one may run and
    /// not be reached from here. One that restarts has most likely what it had before: it is asked, and not waited for.
    pub(crate) fn wait_for_disk_topics(&mut self, now: Timestamp) {
        let mut unheard = self.wanted_disk_topics();
        unheard.retain(|id| !self.disks.listings.contains_key(id));
        let last = now.saturating_add(FIRST_BROKERS_TIMEOUT).unwrap_or(Timestamp::MAX);
        self.disks.unheard.retain(|broker, _| unheard.contains(broker));
        for broker in unheard {
            // A clock that was put back makes no topic wait longer.
            let until = self.disks.unheard.entry(broker).or_insert(last);
            *until = last.min(*until);
        }
        let waited =
            std::mem::replace(&mut self.disks.waits, self.disks.unheard.values().any(|until| now < *until));
        if waited && !self.disks.waits {
            self.dirty.extend(self.waiting.iter().cloned());
        }
    }

    /// Why a topic that has no partition is not made as a new one: its records are on disks, or may be.
    pub(crate) fn find_records(
        &self,
        cluster: &Cluster,
        object: &KafkaTopic,
        writes: &Writes<'_>,
    ) -> Option<Standing> {
        if self.disks.waits {
            let message = format!(
                "{} not said yet which topics their disks hold",
                brokers(self.disks.unheard.keys().copied().collect())
            );
            return Some(Standing::not_ready("WaitingForBrokers", message));
        }
        let is_named =
            object.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(names::TOPIC_ID));
        if is_named || object.topic_id() != object.own_id() {
            return None;
        }
        let speaks = |id: &i32| self.brokers.get(id).is_none_or(|broker| broker.lists_topics);
        let unheard: BTreeSet<i32> =
            cluster.ids().filter(|id| speaks(id) && !self.disks.listings.contains_key(id)).collect();
        let found = self.on_disks(object.topic_name(), !unheard.is_empty(), writes);
        let own = object.own_id().unwrap_or_default();
        let choose = format!(
            "choose by the annotation {}, which takes {own} for a topic that begins empty",
            names::TOPIC_ID
        );
        match found.as_slice() {
            [] => None,
            _ if !unheard.is_empty() => {
                let message = format!(
                    "records of an earlier topic of this name are on disks, {}; {} not said yet what their disks hold: \
                     start them, or {choose}",
                    self.list(&found),
                    brokers(unheard)
                );
                Some(Standing::not_ready("WaitingForRecords", message))
            }
            [id] => {
                let message =
                    format!("it gets the records of an earlier topic of this name, {}", self.list(&found));
                Some(Standing::not_ready("RecordsFound", message).with_id(*id))
            }
            _ => {
                let message = format!(
                    "records of several earlier topics of this name are on disks, {}: {choose}",
                    self.list(&found)
                );
                Some(Standing::not_ready("SeveralRecordsFound", message))
            }
        }
    }

    /// Ids under which a topic of that name lies on disks, and which no object knows. `some_unheard`: what is only
    /// remembered may be on the disk of a broker that has not said what it has.
    fn on_disks(&self, name: &str, some_unheard: bool, writes: &Writes<'_>) -> Vec<Uuid> {
        let may_be_there = |topic: &DiskTopic| some_unheard || !topic.logs.is_empty();
        let is_nobodys = |id: &Uuid| {
            self.disks.of(*id).any(|(_, topic)| may_be_there(topic))
                && !self.ids.contains_key(id)
                && !self.was_seen_to_go(*id)
                && !writes.is_known(*id)
                && !writes.is_deleted(*id)
                && !self.disks.was_deleted(*id)
        };
        self.disks.ids.get(name).into_iter().flatten().copied().filter(is_nobodys).collect()
    }

    fn list(&self, ids: &[Uuid]) -> String {
        let one = |id: &Uuid| {
            let holds = |(broker, topic): (i32, &DiskTopic)| (!topic.logs.is_empty()).then_some(broker);
            let holders: BTreeSet<i32> = self.disks.of(*id).filter_map(holds).collect();
            let text: Vec<String> = holders.iter().map(ToString::to_string).collect();
            format!(
                "topic id {id} (brokers {})",
                if text.is_empty() { "away".to_owned() } else { text.join(", ") }
            )
        };
        ids.iter().map(one).collect::<Vec<_>>().join(" and ")
    }
}

/// `broker 1 has`, `brokers 1, 2 have`.
fn brokers(ids: BTreeSet<i32>) -> String {
    let text: Vec<String> = ids.iter().map(ToString::to_string).collect();
    match text.len() {
        1 => format!("broker {} has", text.join(", ")),
        _ => format!("brokers {} have", text.join(", ")),
    }
}
