use std::collections::HashMap;
use std::sync::Arc;

use super::Offsets;
use crate::DeletedTopic;
use crate::groups::log::{OffsetKey, OffsetValue};

/// Offset commits that are in the log but belong to open transactions. Each such offset also counts as in
/// flight in its group's [`Offsets`].
#[derive(Debug, Default)]
pub(crate) struct TransactionalOffsets {
    by_key: HashMap<OffsetKey, Vec<TransactionalOffset>>,
    /// The offset keys (group, topic, partition) that each producer id has written. Some of these offsets may
    /// have been deleted since.
    by_producer: HashMap<i64, Vec<OffsetKey>>,
}

#[derive(Debug)]
struct TransactionalOffset {
    producer_id: i64,
    record_offset: i64,
    value: Option<OffsetValue>,
}

impl TransactionalOffsets {
    pub(crate) fn has_group(&self, group_id: &str) -> bool {
        self.by_key.keys().any(|key| *key.group_id == *group_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OffsetKey, Option<&OffsetValue>)> {
        self.by_key.iter().flat_map(|(key, offsets)| offsets.iter().map(move |it| (key, it.value.as_ref())))
    }

    /// Stores an offset commit as pending until its producer's transaction ends.
    pub(crate) fn add(
        &mut self,
        producer_id: i64,
        key: OffsetKey,
        value: Option<OffsetValue>,
        record_offset: i64,
    ) {
        self.by_producer.entry(producer_id).or_default().push(key.clone());
        self.by_key.entry(key).or_default().push(TransactionalOffset { producer_id, record_offset, value });
    }

    /// Takes the keys that a producer wrote in its ending transaction. The caller must pass each to
    /// [`Self::decide`].
    pub(crate) fn end_transaction(&mut self, producer_id: i64) -> Vec<OffsetKey> {
        self.by_producer.remove(&producer_id).unwrap_or_default()
    }

    /// Applies or discards the offsets that an ended transaction wrote for `key`.
    pub(crate) fn decide(
        &mut self,
        producer_id: i64,
        is_committed: bool,
        key: &OffsetKey,
        offsets: &mut Offsets,
    ) {
        let Some(undecided) = self.by_key.get_mut(key) else { return };
        for ended in undecided.extract_if(.., |undecided| undecided.producer_id == producer_id) {
            offsets.end_write(key);
            if is_committed {
                offsets.apply(key, ended.value, ended.record_offset);
            }
        }
        if undecided.is_empty() {
            self.by_key.remove(key);
        }
    }

    /// Discards the transactional offsets for a deleted key. Otherwise a later commit marker would restore
    /// the offset.
    pub(crate) fn discard(&mut self, key: &OffsetKey, offsets: &mut Offsets) {
        self.by_key.remove(key).into_iter().flatten().for_each(|_| offsets.end_write(key));
    }

    /// Returns the partitions of `topics` that have transactional offsets, by group.
    pub(crate) fn of_topics(&self, topics: &[DeletedTopic]) -> HashMap<Arc<str>, Vec<(Arc<str>, i32)>> {
        let mut by_group: HashMap<Arc<str>, Vec<_>> = HashMap::new();
        for (key, undecided) in &self.by_key {
            let is_for = |topic: &DeletedTopic| {
                let mut ids = undecided.iter().map(|undecided| undecided.value.as_ref()?.topic_id);
                *topic.name == *key.topic && ids.any(|id| topic.may_have_id(id))
            };
            if topics.iter().any(is_for) {
                by_group.entry(key.group_id.clone()).or_default().push((key.topic.clone(), key.partition));
            }
        }
        by_group
    }
}
