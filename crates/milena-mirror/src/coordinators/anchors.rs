//! Finds out whether a transaction that was proxied to a mirror's source cluster was committed or aborted
//! there. The producer may have ended it directly at the source, so the transaction is looked up by its
//! [`Anchor`]: its start time and log position at the source.

use std::ops::Range;

use milena_coordinators::transactions::{Anchor, Producer, State, Transaction};

use super::commit_token;

/// The outcome of a transaction at a mirror's source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceOutcome {
    /// It is still open.
    Open,
    /// It was committed.
    Committed,
    /// It was aborted, and the producer kept its epoch.
    Aborted,
    /// The transaction was aborted, and the source fenced the producer by bumping its epoch.
    Fenced,
    /// The source no longer shows its outcome.
    Unknown,
}

/// The latest transaction of a transactional id, as the source describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceTransaction {
    /// The current producer.
    pub producer: Producer,
    /// The state of the transaction.
    pub state: State,
    /// The start time in milliseconds, or -1.
    pub started_ms: i64,
}

impl SourceTransaction {
    /// Returns the outcome of the transaction of `producer` that `anchor` identifies, or `None` if `self`
    /// describes a later transaction.
    #[must_use]
    pub fn outcome_of(self, producer: Producer, anchor: &Anchor) -> Option<SourceOutcome> {
        if anchor.started_ms < 0 || self.started_ms != anchor.started_ms {
            return None;
        }
        self.latest_outcome_of(producer)
    }

    /// Returns the outcome of the latest transaction of `producer`, or `None` if `self` does not show it.
    #[must_use]
    pub fn latest_outcome_of(self, producer: Producer) -> Option<SourceOutcome> {
        outcome(producer, self.producer, self.state)
    }
}

/// Returns the outcome of a transaction of `producer`, given the `state` and the producer id and epoch
/// (`there`) that the source reports or has in a marker. Ending a transaction bumps the epoch at most once,
/// except that Kafka 4.0.0 bumps it twice when it fences the producer.
fn outcome(producer: Producer, there: Producer, state: State) -> Option<SourceOutcome> {
    let is_same = there == producer;
    let is_next = there.id == producer.id && producer.epoch.checked_add(1) == Some(there.epoch);
    let is_fenced =
        is_next || (there.id == producer.id && producer.epoch.checked_add(2) == Some(there.epoch));
    match state {
        State::Ongoing if is_same => Some(SourceOutcome::Open),
        State::PrepareCommit | State::CompleteCommit if is_same || is_next => Some(SourceOutcome::Committed),
        State::PrepareAbort | State::CompleteAbort if is_same => Some(SourceOutcome::Aborted),
        State::PrepareAbort | State::CompleteAbort if is_fenced => Some(SourceOutcome::Fenced),
        _ => None,
    }
}

/// A search of the source's log for a producer's first marker after an anchor.
#[derive(Debug)]
pub struct MarkerSearch {
    /// The producer of the transaction.
    pub producer: Producer,
    /// The next offset to read.
    pub next_offset: i64,
    /// The result, once the search has ended.
    pub outcome: Option<SourceOutcome>,
}

impl MarkerSearch {
    /// Examines the next batch. `is_commit` is `None` unless the batch is a marker.
    pub fn on_batch(&mut self, offsets: Range<i64>, producer: Producer, is_commit: Option<bool>) {
        if self.outcome.is_some() || offsets.end <= self.next_offset {
            return;
        }
        let is_own = producer.id == self.producer.id && producer.epoch >= self.producer.epoch;
        if offsets.start > self.next_offset {
            // The source's log has an offset gap here, so retention or compaction may have removed the
            // transaction's marker.
            self.outcome = Some(SourceOutcome::Unknown);
        } else if let Some(is_commit) = is_commit.filter(|_| is_own) {
            let state = if is_commit { State::CompleteCommit } else { State::CompleteAbort };
            self.outcome = Some(outcome(self.producer, producer, state).unwrap_or(SourceOutcome::Unknown));
        }
        self.next_offset = offsets.end;
    }
}

/// Returns the text that identifies a transaction with an [`Anchor`] in the annotation
/// `milena.dev/resolve-commits`. It includes the start time, because the producer may begin more transactions
/// in the same epoch.
#[must_use]
pub fn anchor_token(here: &Transaction) -> String {
    format!("{}-{}", commit_token(here.producer), here.started_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: Producer = Producer { id: 7, epoch: 3 };

    #[test]
    fn description_counts_only_for_the_anchored_transaction() {
        let anchor = Anchor { started_ms: 100, position: None };
        for (epoch, state, started_ms, expected) in [
            (3, State::Ongoing, 100, Some(SourceOutcome::Open)),
            (3, State::CompleteCommit, 100, Some(SourceOutcome::Committed)),
            (3, State::PrepareAbort, 100, Some(SourceOutcome::Aborted)),
            (4, State::CompleteAbort, 100, Some(SourceOutcome::Fenced)),
            (3, State::Ongoing, 101, None),
            (4, State::CompleteAbort, 101, None),
            (5, State::CompleteAbort, 100, Some(SourceOutcome::Fenced)),
            (5, State::CompleteCommit, 100, None),
            (6, State::CompleteAbort, 100, None),
            (4, State::Empty, -1, None),
        ] {
            let there = SourceTransaction { producer: Producer { epoch, ..PRODUCER }, state, started_ms };
            assert_eq!(there.outcome_of(PRODUCER, &anchor), expected, "{there:?}");
        }
    }

    /// Searches `batches` for the marker of `PRODUCER`, starting at offset 10. Each batch is an offset, a
    /// producer id, an epoch and, if it is a marker, whether it commits.
    fn search(batches: &[(i64, i64, i16, Option<bool>)]) -> Option<SourceOutcome> {
        let mut search = MarkerSearch { producer: PRODUCER, next_offset: 10, outcome: None };
        for &(offset, id, epoch, is_commit) in batches {
            search.on_batch(offset..offset + 1, Producer { id, epoch }, is_commit);
        }
        search.outcome
    }

    #[test]
    fn first_marker_after_the_anchor_decides() {
        let (commit, abort) = (Some(true), Some(false));
        assert_eq!(search(&[(9, 7, 3, commit), (10, 7, 3, None), (11, 8, 3, commit)]), None);
        assert_eq!(search(&[(10, 7, 3, commit), (11, 7, 4, abort)]), Some(SourceOutcome::Committed));
        assert_eq!(search(&[(10, 7, 3, abort), (11, 7, 3, commit)]), Some(SourceOutcome::Aborted));
        assert_eq!(search(&[(10, 7, 4, abort)]), Some(SourceOutcome::Fenced));
        assert_eq!(search(&[(10, 7, 3, None), (12, 7, 3, abort)]), Some(SourceOutcome::Unknown));
    }
}
