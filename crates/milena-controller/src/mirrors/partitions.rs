//! Sets and clears the `mirror=` field in partition states, which makes a partition follow a mirror's source.
//! Also decides which new partitions get the field.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_crds::KafkaTopic;
use milena_crds::mirror::{MirrorRecords, Phase};
use milena_crds::partition::PartitionKey;
use milena_reasons::Reason;

use super::advice_without_mirror;
use crate::chunks::{Chunks, StoredPartition};
use crate::status::TopicReadiness;
use crate::writes::Writes;

/// A partition to switch between mirrored and local.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    /// The partition.
    pub key: PartitionKey,
    /// The partition epoch on which the decision to switch is based. If the partition has a later epoch by
    /// now, it is not switched, because another operator replica may have made a newer decision (safety rule
    /// 15).
    pub partition_epoch: i32,
    /// Name of the mirror that should copy the partition from its source cluster, or `None` to stop mirroring
    /// the partition (a cutover).
    pub mirror: Option<Arc<str>>,
}

/// What the controller needs to know about KafkaMirrors: which cluster serves each mirror's topics, and
/// which partitions must start or stop following their source.
#[derive(Debug, Default)]
pub(crate) struct Mirrored {
    /// For each mirror name, whether the source cluster still serves the mirror's topics. `None` until the
    /// mirrors' persisted state has been read.
    source_serves: Option<BTreeMap<String, bool>>,
    switches: Vec<Switch>,
}

impl Mirrored {
    pub(crate) fn has_switches(&self) -> bool {
        !self.switches.is_empty()
    }

    /// Applies the mirrors' persisted state and the names of all KafkaMirrors. Returns whether a mirror was added or
    /// removed.
    ///
    /// A KafkaMirror without persisted state counts as following its source. The operator may already have
    /// written that state, and brokers may act on it before the operator gets the API server's response.
    pub(crate) fn apply<'a>(
        &mut self,
        records: &MirrorRecords,
        objects: impl Iterator<Item = &'a str>,
    ) -> bool {
        let mut all: BTreeMap<String, bool> = objects.map(|name| (name.to_owned(), true)).collect();
        for (name, record) in records.iter().filter(|(_, record)| !record.is_deleted) {
            let source_serves = match record.plan.phase {
                Phase::Following | Phase::Draining => true,
                Phase::Holding => !record.decided,
                Phase::Here => false,
                Phase::Returning => record.decided,
            };
            all.insert(name.clone(), source_serves);
        }
        let is_changed = self.source_serves.as_ref().is_none_or(|known| !known.keys().eq(all.keys()));
        self.source_serves = Some(all);
        is_changed
    }

    pub(crate) fn permit_switches(&mut self, switches: Vec<Switch>) {
        self.switches = switches;
    }

    /// Starts or stops mirroring the partitions that were passed to [`Mirrored::permit_switches`]. Skips a
    /// partition whose state an election has just changed; the mirror will request the switch again.
    pub(crate) fn switch_partitions(&mut self, chunks: &Chunks, writes: &mut Writes<'_>) {
        for Switch { key, partition_epoch, mirror } in std::mem::take(&mut self.switches) {
            let Some((chunk, state)) = chunks.find(key) else { continue };
            if state.partition_epoch == partition_epoch
                && !writes.has_changed(chunk, key)
                && !writes.is_held(chunk, key)
                && let Ok(next) = state.with_mirror(mirror)
            {
                writes.put(chunk, key, &next);
            }
        }
    }

    /// Returns the name of the KafkaMirror that should copy a topic's new partitions from its source cluster,
    /// or `None` if they are not to be mirrored.
    pub(crate) fn mirror_of_new_partitions(
        &self,
        object: &KafkaTopic,
        found: &[StoredPartition],
    ) -> Option<Arc<str>> {
        if !found.is_empty() {
            return followed(found).cloned();
        }
        let name = object.mirror()?;
        // If the mirrors' persisted state has not been read yet, assume that the topic has not been cut over.
        // If that is wrong, the new partition only rejects writes until it is corrected.
        let source_serves = self.source_serves.as_ref().is_none_or(|all| all.get(name) == Some(&true));
        source_serves.then(|| name.into()).filter(|_| !name.contains([' ', '=']))
    }

    /// Returns the not-ready status of a topic whose KafkaMirror was deleted.
    pub(crate) fn missing_mirror_readiness(&self, found: &[StoredPartition]) -> Option<TopicReadiness> {
        let name = followed(found)?;
        let is_missing = !self.source_serves.as_ref()?.contains_key(name.as_ref());
        let message = || format!("the topic rejects writes because {}", advice_without_mirror(name));
        is_missing.then(|| TopicReadiness::not_ready(Reason::MirrorMissing, message()))
    }
}

fn followed(found: &[StoredPartition]) -> Option<&Arc<str>> {
    found.iter().find_map(|found| found.state.as_ref()?.mirror.as_ref())
}
