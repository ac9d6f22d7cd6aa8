//! Adopts topics that have logs on the brokers' disks but no custom resource (safety rule 12).
//!
//! This happens when volumes move to another cluster, because the KafkaTopic manifests usually lack the topic
//! ids. A new KafkaTopic with the name of such a topic gets the topic's id, and therefore its records.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use milena_cluster_protocol::disk_topics::DiskTopic;
use milena_crds::KafkaTopic;
use milena_crds::names;
use milena_crds::partition::{Generation, PartitionKey};
use milena_reasons::Reason;
use uuid::Uuid;

use crate::broker::{Brokers, Liveness};
use crate::cluster::Cluster;
use crate::controller::{Controller, Inputs, Planner};
use crate::startup::FIRST_BROKERS_TIMEOUT;
use crate::status::TopicReadiness;
use crate::writes::Writes;

/// The topics that have logs on the brokers' disks but no KafkaTopic.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskTopics {
    listings: BTreeMap<i32, Listing>,
    /// The ids of the topics that have logs on disk but no KafkaTopic, by topic name.
    ids: BTreeMap<String, BTreeSet<Uuid>>,
    /// Running brokers that have not listed the topics on their disks yet, each with the deadline until which
    /// topic creation waits for that broker.
    unheard: BTreeMap<i32, Timestamp>,
    /// Whether the creation of new topics is waiting for a broker to list the topics on its disks.
    waits: bool,
}

/// One broker's list of topics that have logs on its disks but no KafkaTopic.
#[derive(Clone, Debug)]
struct Listing {
    epoch: i64,
    generation: Generation,
    topics: BTreeMap<Uuid, DiskTopic>,
}

impl DiskTopics {
    /// Returns the live brokers that have not listed their topics since they started.
    pub(crate) fn wanted(&self, brokers: &Brokers) -> BTreeSet<i32> {
        let said = |id: &i32, epoch: i64| self.listings.get(id).is_some_and(|listing| listing.epoch == epoch);
        let wanted = brokers.iter().filter(|(id, broker)| {
            broker.lists_topics && broker.liveness == Liveness::Alive && !said(id, broker.epoch)
        });
        wanted.map(|(id, _)| *id).collect()
    }

    /// Returns when topic creation stops waiting for a broker that has not listed the topics on its disks.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.unheard.values().min().copied().filter(|_| self.waits)
    }

    /// Removes a topic from the brokers' lists once its deletion is recorded, so that no new KafkaTopic
    /// adopts its logs.
    pub(crate) fn forget(&mut self, id: Uuid) {
        self.listings.values_mut().for_each(|listing| drop(listing.topics.remove(&id)));
    }

    fn add(&mut self, broker: i32, listing: Listing) {
        for (id, topic) in &listing.topics {
            self.ids.entry(topic.name.clone()).or_default().insert(*id);
        }
        self.listings.insert(broker, listing);
    }

    /// Returns whether any broker has reported this topic, either from logs on its disks or from its cached
    /// metadata.
    pub(crate) fn know(&self, id: Uuid) -> bool {
        self.of(id).next().is_some()
    }

    /// Returns a lower bound of a topic's partition count, from what the brokers found on their disks.
    pub(crate) fn partitions(&self, id: Uuid) -> i32 {
        self.of(id).map(|(_, topic)| topic.partitions).max().unwrap_or(0)
    }

    /// Returns the brokers that have a log of the partition, and the highest leader epoch in the topic's
    /// logs.
    pub(crate) fn holders(&self, key: PartitionKey) -> (Vec<i32>, i32) {
        let with_log = self.of(key.topic_id).filter(|(_, topic)| topic.logs.contains(&key.partition));
        let epoch = self.of(key.topic_id).map(|(_, topic)| topic.leader_epoch).max();
        (with_log.map(|(id, _)| id).collect(), epoch.unwrap_or(0))
    }

    fn of(&self, id: Uuid) -> impl Iterator<Item = (i32, &DiskTopic)> {
        self.listings.iter().filter_map(move |(broker, listing)| Some((*broker, listing.topics.get(&id)?)))
    }

    /// Returns whether a topic that was found on disk had in fact been deleted, and some brokers missed the
    /// deletion. The evidence is a broker that was in the ISR and still has the same disk, but no longer has
    /// the topic.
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
    /// Returns the live brokers that have not yet listed the topics that have logs on their disks but no
    /// KafkaTopic. The caller must keep requesting these lists until the result is empty.
    #[must_use]
    pub fn wanted_disk_topics(&self) -> BTreeSet<i32> {
        self.planner.disks.wanted(&self.inputs.brokers)
    }

    /// Stores a broker's list of the topics that have logs on its disks but no KafkaTopic. `epoch` and
    /// `generation` are the broker's epoch and log generation when it made the list.
    pub fn apply_disk_topics(
        &mut self,
        broker: i32,
        epoch: i64,
        generation: Generation,
        topics: BTreeMap<Uuid, DiskTopic>,
    ) {
        self.planner.disks.add(broker, Listing { epoch, generation, topics });
        self.planner.dirty.extend(self.planner.waiting.iter().cloned());
        self.planner.dirty_chunks.extend(self.planner.restores.keys());
    }
}

impl Planner {
    /// Delays the creation of new topics until all running brokers have listed the topics on their disks,
    /// because a new topic may have to adopt existing logs. The delay is limited, because the operator may be
    /// unable to reach a running broker. If a broker restarts after it has sent its list, it is asked again,
    /// but topic creation does not wait because its disks have most likely not changed.
    pub(crate) fn wait_for_disk_topics(&mut self, inputs: &Inputs, now: Timestamp) {
        let mut unheard = self.disks.wanted(&inputs.brokers);
        unheard.retain(|id| !self.disks.listings.contains_key(id));
        let last = now.saturating_add(FIRST_BROKERS_TIMEOUT).unwrap_or(Timestamp::MAX);
        self.disks.unheard.retain(|broker, _| unheard.contains(broker));
        for broker in unheard {
            // If the clock jumps backward, move the deadline back too, so that topic creation never waits
            // longer than the timeout.
            let until = self.disks.unheard.entry(broker).or_insert(last);
            *until = last.min(*until);
        }
        let waited =
            std::mem::replace(&mut self.disks.waits, self.disks.unheard.values().any(|until| now < *until));
        if waited && !self.disks.waits {
            self.dirty.extend(self.waiting.iter().cloned());
        }
    }

    /// Returns why a new topic must not be created as an empty topic: the brokers' disks have, or may have,
    /// records of an earlier topic with the same name. Returns `None` if it can be created.
    pub(crate) fn find_records(
        &self,
        inputs: &Inputs,
        cluster: &Cluster,
        object: &KafkaTopic,
        writes: &Writes<'_>,
    ) -> Option<TopicReadiness> {
        if self.disks.waits {
            let message = format!(
                "{} not reported yet which topics are on disk",
                brokers(self.disks.unheard.keys().copied().collect())
            );
            return Some(TopicReadiness::not_ready(Reason::WaitingForBrokers, message));
        }
        let is_named =
            object.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(names::TOPIC_ID));
        if is_named || object.topic_id() != object.own_id() {
            return None;
        }
        let speaks = |id: &i32| inputs.brokers.get(id).is_none_or(|broker| broker.lists_topics);
        let unheard: BTreeSet<i32> =
            cluster.ids().filter(|id| speaks(id) && !self.disks.listings.contains_key(id)).collect();
        let found = self.adoptable_ids(inputs, object.topic_name(), !unheard.is_empty(), writes);
        let own = object.own_id().unwrap_or_default();
        let choose = format!(
            "set the annotation {} to the topic id to use, or to {own} to start with an empty topic",
            names::TOPIC_ID
        );
        match found.as_slice() {
            [] => None,
            _ if !unheard.is_empty() => {
                let message = format!(
                    "found records of an earlier topic with this name on disk: {}. However, {} not reported yet which \
                     topics are on disk. Start all brokers, or {choose}",
                    self.list(&found),
                    brokers(unheard)
                );
                Some(TopicReadiness::not_ready(Reason::WaitingForRecords, message))
            }
            [id] => {
                let message =
                    format!("adopting the records of an earlier topic with this name: {}", self.list(&found));
                Some(TopicReadiness::not_ready(Reason::RecordsFound, message).with_id(*id))
            }
            _ => {
                let message = format!(
                    "found records of several earlier topics with this name on disk: {}; {choose}",
                    self.list(&found)
                );
                Some(TopicReadiness::not_ready(Reason::SeveralRecordsFound, message))
            }
        }
    }

    /// Returns the ids of the topics with this name that a new KafkaTopic could adopt: topics that the
    /// brokers found on their disks and that no custom resource refers to.
    ///
    /// `some_unheard` is true if some broker has not listed the topics on its disks yet. The result then also
    /// includes topics that appear only in a broker's cached metadata, because their logs may be on the
    /// broker that has not responded.
    fn adoptable_ids(
        &self,
        inputs: &Inputs,
        name: &str,
        some_unheard: bool,
        writes: &Writes<'_>,
    ) -> Vec<Uuid> {
        let may_be_there = |topic: &DiskTopic| some_unheard || !topic.logs.is_empty();
        let is_nobodys = |id: &Uuid| {
            self.disks.of(*id).any(|(_, topic)| may_be_there(topic))
                && !inputs.ids.contains_key(id)
                && !self.deletion_was_observed(*id)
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
                if text.is_empty() { "unavailable".to_owned() } else { text.join(", ") }
            )
        };
        ids.iter().map(one).collect::<Vec<_>>().join(" and ")
    }
}

/// Formats `broker 1 has` or `brokers 1, 2 have`.
fn brokers(ids: BTreeSet<i32>) -> String {
    let text: Vec<String> = ids.iter().map(ToString::to_string).collect();
    match text.len() {
        1 => format!("broker {} has", text.join(", ")),
        _ => format!("brokers {} have", text.join(", ")),
    }
}
