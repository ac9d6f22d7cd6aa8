//! `mirror=` in the states of partitions: which new ones have it, and how it is set and taken off.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_crds::KafkaTopic;
use milena_crds::mirror::{MirrorRecords, Phase};
use milena_crds::partition::PartitionKey;

use super::advice_without_mirror;
use crate::chunks::{Chunks, Found};
use crate::controller::Controller;
use crate::status::Standing;
use crate::writes::Writes;

/// A partition that is to change sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    /// The partition.
    pub key: PartitionKey,
    /// The state that this was decided on. No later one is changed by it: another operator may have gone on (rule 15).
    pub partition_epoch: i32,
    /// The mirror that it is to follow; none for the cut.
    pub mirror: Option<Arc<str>>,
}

/// What plans have to know of mirrors.
#[derive(Debug, Default)]
pub(crate) struct Mirrored {
    /// By name of the mirror, whether its source serves; none before the records were read.
    source_serves: Option<BTreeMap<String, bool>>,
    switches: Vec<Switch>,
}

impl Mirrored {
    pub(crate) fn has_switches(&self) -> bool {
        !self.switches.is_empty()
    }
}

impl Controller {
    /// The records of mirrors, and the names of all KafkaMirrors: brokers may see a first plan before its writer has the answer.
    pub fn apply_mirrors<'a>(&mut self, records: &MirrorRecords, objects: impl Iterator<Item = &'a str>) {
        let mut all: BTreeMap<String, bool> = objects.map(|name| (name.to_owned(), true)).collect();
        for (name, record) in records {
            let source_serves = match record.plan.phase {
                Phase::Following | Phase::Draining => true,
                Phase::Holding => !record.decided,
                Phase::Here => false,
                Phase::Returning => record.decided,
            };
            all.insert(name.clone(), source_serves);
        }
        if self.mirrored.source_serves.as_ref().is_none_or(|known| !known.keys().eq(all.keys())) {
            // The status of a topic says that its mirror is missing.
            let mirrored = self.topics.iter().filter(|(_, entry)| entry.object.mirror().is_some());
            self.dirty.extend(mirrored.map(|(name, _)| name.clone()));
        }
        self.mirrored.source_serves = Some(all);
    }

    /// Has the next plan change the sides of partitions.
    pub fn permit_switches(&mut self, switches: Vec<Switch>) {
        self.mirrored.switches = switches;
    }

    /// What an election has changed in this plan is left out: the next step of its mirror asks again.
    pub(crate) fn switch_partitions(&mut self, chunks: &Chunks, writes: &mut Writes<'_>) {
        for Switch { key, partition_epoch, mirror } in std::mem::take(&mut self.mirrored.switches) {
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

    /// The mirror that the partitions follow which a topic lacks.
    pub(crate) fn mirror_of_new_partitions(&self, object: &KafkaTopic, found: &[Found]) -> Option<Arc<str>> {
        if !found.is_empty() {
            return followed(found).cloned();
        }
        let name = object.mirror()?;
        // In doubt it takes no records, which can be put right.
        let source_serves =
            self.mirrored.source_serves.as_ref().is_none_or(|all| all.get(name) == Some(&true));
        source_serves.then(|| name.into()).filter(|_| !name.contains([' ', '=']))
    }

    /// How a topic stands that follows a mirror which is gone.
    pub(crate) fn without_its_mirror(&self, found: &[Found]) -> Option<Standing> {
        let name = followed(found)?;
        let is_missing = !self.mirrored.source_serves.as_ref()?.contains_key(name.as_ref());
        let message = || format!("the topic takes no records: {}", advice_without_mirror(name));
        is_missing.then(|| Standing::not_ready("MirrorMissing", message()))
    }
}

fn followed(found: &[Found]) -> Option<&Arc<str>> {
    found.iter().find_map(|found| found.state.as_ref()?.mirror.as_ref())
}
