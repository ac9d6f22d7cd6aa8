//! Tracking of the commit and abort markers that partitions have not acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::coordinator::{Coordinator, Effects, Event, Slot};
use super::transaction::{Producer, State, Topics};
use crate::LogRecord;

/// Number of coordinator epochs to skip after a partition has fenced a marker. Each lost transaction has used one.
const CATCH_UP_EPOCHS: i32 = 4096;

/// A commit or abort marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The producer id and the epoch in which the transaction ended.
    pub producer: Producer,
    /// The coordinator epoch. It is bumped whenever an earlier marker of the transaction may still be in
    /// flight.
    pub coordinator_epoch: i32,
    /// True for a commit, false for an abort.
    pub is_commit: bool,
}

impl Marker {
    /// Returns the control record.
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

/// A decided transaction and the partitions that still need its marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingMarkers {
    /// The transactional id.
    pub id: Arc<str>,
    /// The marker to write.
    pub marker: Marker,
    /// The partitions that still need the marker.
    pub partitions: Topics,
}

impl<R> Coordinator<R> {
    /// Returns the markers to send. A marker is listed until [`Coordinator::marker_written`] has covered all
    /// its partitions.
    pub fn markers(&self) -> impl Iterator<Item = PendingMarkers> {
        self.ending.iter().filter_map(|id| {
            let slot = self.slots.get(id).filter(|slot| !slot.is_changing && !self.holds_back(id, slot))?;
            let marker = self.marker(slot);
            Some(PendingMarkers { id: id.clone(), marker, partitions: slot.unmarked.clone() })
        })
    }

    /// Reports that partitions of `topic` have the marker or no longer exist.
    pub fn marker_written(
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
        if let Some(unmarked) = slot.unmarked.get_mut(topic) {
            unmarked.retain(|partition| !partitions.contains(partition));
            if unmarked.is_empty() {
                slot.unmarked.remove(topic);
            }
        }
        if slot.unmarked.is_empty() {
            self.advance_markers(id, now_ms, effects);
        }
    }

    /// Reports that a marker's write has an unknown outcome. The retry uses a higher coordinator epoch, so
    /// that the delayed marker cannot end a later transaction. That epoch is persisted first, so it is never
    /// reused.
    pub fn retry_marker(&mut self, id: &Arc<str>, marker: Marker, now_ms: i64, effects: &mut Effects<R>) {
        self.raise_epoch(id, marker, 1, now_ms, effects);
    }

    /// Reports that a partition has seen a higher coordinator epoch, which this coordinator's log may have lost. A
    /// deposed coordinator cannot commit a higher epoch, so it stays fenced.
    pub fn retry_fenced_marker(
        &mut self,
        id: &Arc<str>,
        marker: Marker,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        if self.is_due(id, marker)
            && let Some(slot) = self.slots.get_mut(id).filter(|slot| !slot.safeguards.is_inherited)
        {
            // An earlier transaction had a higher epoch, so a successor would mistake this one for a later one.
            slot.safeguards.first_epoch = None;
        }
        self.raise_epoch(id, marker, CATCH_UP_EPOCHS, now_ms, effects);
    }

    fn raise_epoch(
        &mut self,
        id: &Arc<str>,
        marker: Marker,
        step: i32,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let Some(slot) = self.slots.get(id).filter(|_| self.is_due(id, marker)) else { return };
        let mut next = slot.now.clone();
        next.partitions.clone_from(&slot.unmarked);
        next.marker_epoch = marker.coordinator_epoch.saturating_add(step);
        self.change(id, Some(next), None, now_ms, effects);
    }

    fn marker(&self, slot: &Slot) -> Marker {
        Marker {
            producer: slot.now.producer,
            coordinator_epoch: slot.now.marker_epoch.max(self.leader_epoch),
            is_commit: slot.now.state == State::PrepareCommit,
        }
    }

    /// Returns whether the transaction is still waiting for this marker to be written.
    pub(super) fn is_due(&self, id: &str, marker: Marker) -> bool {
        self.slots.get(id).is_some_and(|slot| {
            slot.now.state.is_ending() && !slot.is_changing && self.marker(slot) == marker
        })
    }

    /// Advances a decided transaction: requests its markers, or completes it once all are written.
    pub(super) fn advance_markers(&mut self, id: &Arc<str>, now_ms: i64, effects: &mut Effects<R>) {
        let Some(slot) = self.slots.get(id).filter(|slot| slot.now.state.is_ending()) else { return };
        if !slot.unmarked.is_empty() {
            return effects.events.push(Event::MarkersDue);
        }
        let next = slot.now.completed(self.wall_clock_ms(now_ms));
        self.ending.remove(id);
        self.change(id, Some(next), None, now_ms, effects);
    }
}
