//! The replicas whose logs must be opened, and the image that clients see meanwhile.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use milena_control::cluster::{ClusterImage, Topic};
use uuid::Uuid;

/// Partitions by number, each with whether this broker was expected to have its records when it was queued.
pub(super) type Partitions = BTreeMap<i32, bool>;

/// The logs to open, by topic. The topic that has waited longest comes first.
#[derive(Default)]
pub(super) struct OpenQueue {
    topics: HashMap<Uuid, QueuedTopic>,
    order: BTreeMap<u64, Uuid>,
    next_position: u64,
}

struct QueuedTopic {
    position: u64,
    /// Sequence number of the image that queued the topic.
    since: u64,
    partitions: Partitions,
}

impl OpenQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn contains(&self, id: Uuid) -> bool {
        self.topics.contains_key(&id)
    }

    /// Replaces a topic's partitions with those that the image with this sequence number requires.
    pub(super) fn set(&mut self, id: Uuid, sequence: u64, mut partitions: Partitions) {
        if partitions.is_empty() {
            return self.remove(id);
        }
        if let Some(queued) = self.topics.get_mut(&id) {
            // A replica gets no records while it waits here, whatever the newer state says.
            for (index, has_log) in &mut partitions {
                *has_log &= queued.partitions.get(index).copied().unwrap_or(true);
            }
            queued.partitions = partitions;
            return;
        }
        self.order.insert(self.next_position, id);
        self.topics.insert(id, QueuedTopic { position: self.next_position, since: sequence, partitions });
        self.next_position += 1;
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        if let Some(queued) = self.topics.remove(&id) {
            self.order.remove(&queued.position);
        }
    }

    /// Removes a partition whose log is open or has failed.
    pub(super) fn finish(&mut self, id: Uuid, index: i32) {
        let Some(queued) = self.topics.get_mut(&id) else { return };
        queued.partitions.remove(&index);
        if queued.partitions.is_empty() {
            self.remove(id);
        }
    }

    /// Returns the topics in order, with their partitions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Uuid, &Partitions)> {
        self.order.values().filter_map(|id| Some((*id, &self.topics.get(id)?.partitions)))
    }

    fn oldest_sequence(&self) -> Option<u64> {
        Some(self.topics.get(self.order.values().next()?)?.since)
    }

    fn last_partition(&self, id: Uuid) -> Option<i32> {
        self.topics.get(&id)?.partitions.keys().next_back().copied()
    }
}

/// The newest image, without the new topics and partitions whose logs are still queued. A topic therefore appears
/// together with its logs, while the others change their leaders.
#[derive(Default)]
pub(super) struct VisibleImage(ClusterImage);

impl VisibleImage {
    /// Takes over everything from a newer image, except the `changed` topics that must still be withheld.
    pub(super) fn update(
        &mut self,
        image: &ClusterImage,
        changed: &[Arc<Topic>],
        gone: &[Arc<Topic>],
        queue: &OpenQueue,
    ) {
        let earlier = std::mem::replace(&mut self.0, image.clone());
        if queue.is_empty() {
            return;
        }
        self.0.topics = earlier.topics;
        self.0.names = earlier.names;
        self.0.incomplete_since = queue.oldest_sequence();
        gone.iter().for_each(|topic| self.0.remove_topic(topic.id));
        changed.iter().for_each(|topic| self.show(topic, queue));
    }

    /// Shows a topic as far as its logs are open.
    fn show(&mut self, topic: &Arc<Topic>, queue: &OpenQueue) {
        let Some(last_queued) = queue.last_partition(topic.id) else {
            return self.0.put_topic(topic.clone());
        };
        match self.0.topic(&topic.name).filter(|visible| visible.id == topic.id) {
            None => self.0.remove_topic(topic.id),
            Some(visible) if visible.has_partition(last_queued) => self.0.put_topic(topic.clone()),
            Some(visible) => {
                let mut earlier_part = topic.as_ref().clone();
                earlier_part.partitions.truncate(visible.partitions.len());
                self.0.put_topic(Arc::new(earlier_part));
            }
        }
    }

    pub(super) fn get(&self) -> &ClusterImage {
        &self.0
    }
}
