//! Partitions that have not heard yet how a transaction has ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::coordinator::{Coordinator, Effects, Event, Slot};
use super::transaction::{Producer, State, Topics};
use crate::LogRecord;

/// The end of a transaction, as a partition's log has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The producer, in the epoch in which the transaction has ended.
    pub producer: Producer,
    /// Rises whenever an earlier marker of the same transaction may still be on its way.
    pub coordinator_epoch: i32,
    /// Committed, or aborted.
    pub is_commit: bool,
}

impl Marker {
    /// Its control record.
    #[must_use]
    pub fn record(&self) -> LogRecord {
        let [_, kind] = i16::from(self.is_commit).to_be_bytes();
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        LogRecord {
            key: Bytes::copy_from_slice(&[0, 0, 0, kind]),
            value: Some(Bytes::copy_from_slice(&[0, 0, a, b, c, d])),
        }
    }
}

/// A transaction that has ended, and the partitions that have not heard of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Untold {
    /// The transactional id.
    pub id: Arc<str>,
    /// What they are to be told.
    pub marker: Marker,
    /// Which they are.
    pub partitions: Topics,
}

impl<R> Coordinator<R> {
    /// The markers that are to be sent: all of them, until [`Coordinator::told`] has heard of each partition.
    pub fn markers(&self) -> impl Iterator<Item = Untold> {
        self.ending.iter().filter_map(|id| {
            let slot = self.slots.get(id).filter(|slot| !slot.is_changing && !self.holds_back(id, slot))?;
            let marker = self.marker(slot);
            Some(Untold { id: id.clone(), marker, partitions: slot.untold.clone() })
        })
    }

    /// Partitions of a topic have that marker, or are no more.
    pub fn told(
        &mut self,
        id: &Arc<str>,
        marker: Marker,
        topic: &str,
        partitions: &BTreeSet<i32>,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        if !self.is_due(id, marker) {
            return;
        }
        let Some(slot) = self.slots.get_mut(id) else { return };
        if let Some(untold) = slot.untold.get_mut(topic) {
            untold.retain(|partition| !partitions.contains(partition));
            if untold.is_empty() {
                slot.untold.remove(topic);
            }
        }
        if slot.untold.is_empty() {
            self.tell_partitions(id, now_ms, effects);
        }
    }

    /// That marker may or may not still be written: the next one has a higher epoch, so that this one cannot
    /// end a later transaction. The log has that epoch first, lest it is used twice.
    pub fn lost(&mut self, id: &Arc<str>, marker: Marker, now_ms: i64, effects: &mut Effects<R>) {
        let Some(slot) = self.slots.get(id).filter(|_| self.is_due(id, marker)) else { return };
        let mut next = slot.now.clone();
        next.partitions.clone_from(&slot.untold);
        next.marker_epoch = marker.coordinator_epoch.saturating_add(1);
        self.change(id, Some(next), None, now_ms, effects);
    }

    fn marker(&self, slot: &Slot) -> Marker {
        Marker {
            producer: slot.now.producer,
            coordinator_epoch: slot.now.marker_epoch.max(self.leader_epoch),
            is_commit: slot.now.state == State::PrepareCommit,
        }
    }

    /// Whether the transaction still waits for partitions to hear of that marker.
    fn is_due(&self, id: &Arc<str>, marker: Marker) -> bool {
        self.slots.get(id).is_some_and(|slot| {
            slot.now.state.is_ending() && !slot.is_changing && self.marker(slot) == marker
        })
    }

    /// Goes on with a transaction that has ended: partitions are told, and once all of them know it is complete.
    pub(super) fn tell_partitions(&mut self, id: &Arc<str>, now_ms: i64, effects: &mut Effects<R>) {
        let Some(slot) = self.slots.get(id).filter(|slot| slot.now.state.is_ending()) else { return };
        if !slot.untold.is_empty() {
            return effects.events.push(Event::MarkersDue);
        }
        let next = slot.now.completed(self.time_of_day(now_ms));
        self.ending.remove(id);
        self.change(id, Some(next), None, now_ms, effects);
    }
}
