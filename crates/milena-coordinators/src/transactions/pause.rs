//! Holds back commit markers while a restore point is taken, so that no transaction is committed in only some of its
//! partitions (safety rule 23). Aborts continue, because a restore point leaves out open transactions anyway.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::coordinator::{Coordinator, Effects, Event, Slot};
use super::transaction::State;

/// A pause of commit markers while a restore point is taken.
#[derive(Debug)]
pub(super) struct Pause {
    /// Sequence number of the attempt to take a restore point that requested the pause.
    sequence: u64,
    /// The time at which the pause ends on its own, in case the broker that takes the restore point fails.
    pub(super) until_ms: i64,
    /// Transactional ids whose commit was decided before the pause began. Their commit markers are still
    /// sent, because some partitions may already have the marker.
    pub(super) draining: BTreeSet<Arc<str>>,
}

impl<R> Coordinator<R> {
    /// Holds back the markers of transactions that commit from now on. Replaces an earlier pause.
    pub fn pause_commits(&mut self, sequence: u64, until_ms: i64, effects: &mut Effects<R>) {
        self.end_pause(effects);
        let draining = self.committing().map(|(id, _)| id.clone()).collect();
        self.pause = Some(Pause { sequence, until_ms, draining });
    }

    /// Stops the current pause from waiting for the commits that were decided before `before_ms`. Returns each
    /// topic that may lack a marker, with the transactional id. All other topics have the whole transaction.
    pub fn skip_overdue_commits(&mut self, before_ms: i64) -> Vec<(Arc<str>, Arc<str>)> {
        let (before_ms, mut unmarked) = (self.wall_clock_ms(before_ms), Vec::new());
        let Some(pause) = &mut self.pause else { return unmarked };
        pause.draining.retain(|id| {
            let Some(slot) = self.slots.get(id).filter(|slot| slot.now.updated_ms < before_ms) else {
                return true;
            };
            unmarked.extend(slot.unmarked.keys().map(|topic| (topic.clone(), id.clone())));
            false
        });
        unmarked
    }

    /// Returns whether the pause for restore point attempt `sequence` is in full effect: new commit markers
    /// are held back, and all markers of earlier commits are written.
    #[must_use]
    pub fn is_paused(&self, sequence: u64) -> bool {
        self.pause.as_ref().is_some_and(|pause| {
            pause.sequence == sequence && !pause.draining.iter().any(|id| self.ending.contains(id))
        })
    }

    /// Sends the commit markers that were held back while restore point attempt `sequence` was taken. Returns
    /// whether the pause was in full effect: false if it had already ended, or if commits from before the
    /// pause still lack markers.
    pub fn resume_commits(&mut self, sequence: u64, effects: &mut Effects<R>) -> bool {
        let was_paused = self.is_paused(sequence);
        if self.pause.as_ref().is_some_and(|pause| pause.sequence == sequence) {
            self.end_pause(effects);
        }
        was_paused
    }

    /// Returns a transactional id whose commit was decided before `before_ms` but whose commit markers are
    /// not all written.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn slow_commit(&self, before_ms: i64) -> Option<Arc<str>> {
        let before_ms = self.wall_clock_ms(before_ms);
        self.committing().find(|(_, slot)| slot.now.updated_ms < before_ms).map(|(id, _)| id.clone())
    }

    /// Returns whether this transaction's markers are held back because a restore point is being taken.
    pub(super) fn holds_back(&self, id: &str, slot: &Slot) -> bool {
        slot.now.state == State::PrepareCommit
            && self.pause.as_ref().is_some_and(|pause| !pause.draining.contains(id))
    }

    pub(super) fn end_pause(&mut self, effects: &mut Effects<R>) {
        if self.pause.take().is_some() && !self.ending.is_empty() {
            effects.events.push(Event::MarkersDue);
        }
    }

    fn committing(&self) -> impl Iterator<Item = (&Arc<str>, &Slot)> {
        let ending = self.ending.iter().filter_map(|id| Some((id, self.slots.get(id)?)));
        ending.filter(|(_, slot)| slot.now.state == State::PrepareCommit)
    }
}
