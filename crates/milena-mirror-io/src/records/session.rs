//! The fetch session (KIP-227) with one source broker. A request lists only the partitions whose offset
//! changed, so an idle partition costs nothing. If the source has no sessions, every request lists all
//! partitions.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use kafka_protocol::messages::{
    FetchRequest, FetchResponse,
    fetch_request::{FetchPartition, FetchTopic, ForgottenTopic},
    fetch_response::FetchableTopicResponse,
};
use milena_mirror::records::Cursor;
use milena_protocol::tags::VERIFIED_FETCH_TAG;
use uuid::Uuid;

use super::{route::SourcePartition, slot::Slot, topic_name};

/// First Fetch version with fetch sessions.
const WITH_SESSIONS: i16 = 7;
/// Last Fetch version that identifies topics by name.
pub(super) const BY_NAME: i16 = 12;
/// First Fetch version that identifies topics by id.
const BY_ID: i16 = 13;

/// A topic name and a partition index.
pub(super) type Key = (Arc<str>, i32);

/// A partition in the session.
pub(super) struct Entry {
    pub slot: Arc<Slot>,
    pub ticket: u64,
    pub place: SourcePartition,
    pub cursor: Cursor,
    /// Sequence number of the last Fetch request that advanced this partition's fetch offset. Requests list
    /// the partitions with the lowest numbers first, so that the response size limit starves no partition.
    served: u64,
}

/// The partitions to fetch, and the changes that the source's session has yet to receive.
#[derive(Default)]
pub(super) struct Session {
    entries: BTreeMap<Key, Entry>,
    names: HashMap<Uuid, Arc<str>>,
    has_topic_without_id: bool,
    id: i32,
    /// The session epoch. If it is 0, the next request is a full fetch that starts a new session.
    epoch: i32,
    moved: BTreeSet<Key>,
    forgotten: BTreeMap<Key, Uuid>,
    requests: u64,
}

impl Session {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a partition to the session.
    pub(crate) fn add(&mut self, slot: Arc<Slot>, ticket: u64, place: SourcePartition, cursor: Cursor) {
        let key = (slot.replica.topic.clone(), slot.replica.index);
        let is_first_without_id = place.topic_id.is_nil() && !self.has_topic_without_id;
        // Start a new session with a full fetch in two cases:
        // - The topic has no id, so the session must switch from topic ids to names.
        // - The source's session may already have this partition. Incremental responses would omit it while
        //   it is unchanged, but the mirror needs a response for it to compare the local log with the
        //   source's.
        if is_first_without_id || self.forgotten.contains_key(&key) || self.entries.contains_key(&key) {
            self.epoch = 0;
        }
        self.has_topic_without_id |= place.topic_id.is_nil();
        self.names.insert(place.topic_id, key.0.clone());
        self.moved.insert(key.clone());
        self.entries.insert(key, Entry { slot, ticket, place, cursor, served: 0 });
    }

    /// Removes a partition from the session.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        self.forgotten.insert(key.clone(), entry.place.topic_id);
        Some(entry)
    }

    pub(crate) fn entries(&mut self) -> impl Iterator<Item = (&Key, &mut Entry)> {
        self.entries.iter_mut()
    }

    /// Returns the (topic name, partition) key for a topic in a Fetch response, or `None` if the topic id is
    /// unknown. The partition is always 0, and the caller replaces it with each actual partition index.
    pub(crate) fn topic_of(&self, topic: &FetchableTopicResponse) -> Option<Key> {
        let name = if topic.topic_id.is_nil() {
            topic.topic.as_str().into()
        } else {
            self.names.get(&topic.topic_id)?.clone()
        };
        Some((name, 0))
    }

    pub(crate) fn entry(&mut self, key: &Key) -> Option<&mut Entry> {
        self.entries.get_mut(key)
    }

    /// Records that a partition's fetch offset changed.
    pub(crate) fn note_moved(&mut self, key: &Key) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.served = self.requests;
            self.moved.insert(key.clone());
        }
    }

    /// Returns the newest Fetch version that the session can use.
    pub(crate) fn newest_version(&self) -> i16 {
        if self.has_topic_without_id { BY_NAME } else { BY_ID }
    }

    /// Builds the next request. The caller sets its overall size and time limits.
    pub(crate) fn request(&mut self, version: i16, partition_max_bytes: i32) -> FetchRequest {
        self.requests += 1;
        let (moved, forgotten) = (std::mem::take(&mut self.moved), std::mem::take(&mut self.forgotten));
        let mut request =
            FetchRequest::default().with_unknown_tagged_field(VERIFIED_FETCH_TAG, bytes::Bytes::new());
        let mut named: Vec<(&Key, &Entry)> = if self.epoch == 0 {
            self.entries.iter().collect()
        } else {
            request.forgotten_topics_data = forgotten_topics(forgotten);
            moved.iter().filter_map(|key| self.entries.get_key_value(key)).collect()
        };
        named.sort_by_key(|(_, entry)| entry.served);
        for same_topic in named.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
            let Some(((name, _), first)) = same_topic.first() else { continue };
            let partitions = same_topic.iter().map(|((_, index), entry)| {
                FetchPartition::default()
                    .with_partition(*index)
                    .with_current_leader_epoch(entry.place.leader_epoch)
                    .with_fetch_offset(entry.cursor.next_offset())
                    .with_partition_max_bytes(partition_max_bytes)
            });
            let topic =
                FetchTopic::default().with_topic(topic_name(name)).with_topic_id(first.place.topic_id);
            request.topics.push(topic.with_partitions(partitions.collect()));
        }
        if version >= WITH_SESSIONS {
            (request.session_id, request.session_epoch) = (self.id, self.epoch);
        }
        request
    }

    /// Updates the session id and epoch from a response.
    pub(crate) fn on_response(&mut self, response: &FetchResponse) {
        self.id = if response.error_code == 0 { response.session_id } else { 0 };
        self.epoch = if self.id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }

    /// Returns whether this version identifies topics by name, so that a re-created topic could be mistaken
    /// for the old one.
    pub(crate) fn uses_topic_names(version: i16) -> bool {
        version < BY_ID
    }
}

fn forgotten_topics(forgotten: BTreeMap<Key, Uuid>) -> Vec<ForgottenTopic> {
    let mut topics: Vec<ForgottenTopic> = Vec::new();
    for ((name, index), id) in forgotten {
        match topics.last_mut().filter(|last| last.topic.as_str() == &*name) {
            Some(last) => last.partitions.push(index),
            None => {
                let topic = ForgottenTopic::default().with_topic(topic_name(&name)).with_topic_id(id);
                topics.push(topic.with_partitions(vec![index]));
            }
        }
    }
    topics
}
