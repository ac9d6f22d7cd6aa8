//! Decides which transactions delay a cutover, and what happens to those that it has carried.

use milena_coordinators::transactions::{Anchor, Placeholder, PlaceholderKind, Producer, State, Transaction};
use milena_crds::mirror::{MirrorPlan, Phase};
use milena_records::Batches;

use crate::{
    coordinators::{SourceOutcome, Stage},
    records::{Blocker, LogProducer, OpenTransaction},
};

/// Returns whether a transaction is committing or aborting, and its markers are not all written yet.
pub fn is_being_ended(transaction: &Transaction) -> bool {
    transaction.is_in_doubt || transaction.state.is_ending()
}

/// Returns whether a coordinator compares an open transaction with the source's state of its transactional id.
/// In `Holding`, anchors have their own check, and the leaders of mirrored partitions check their transactions.
/// That leaves the transactions that have only group offsets.
pub fn needs_comparison(here: &Transaction, stage: Stage, is_mirrored: impl Fn(&str) -> bool) -> bool {
    stage != Stage::Holding
        || (here.anchor.is_none() && !here.partitions.keys().any(|name| is_mirrored(name)))
}

/// Returns a local transaction that keeps its partition from being ready, because it has timed out since its
/// coordinator was checked.
///
/// Such a transaction cannot be carried. Its coordinator writes no marker to a partition that had none of its
/// records when the abort began, but the source may have accepted records that arrived here later.
pub fn first_ending<'a>(here: &[&'a OpenTransaction]) -> Option<&'a OpenTransaction> {
    here.iter().copied().find(|one| one.state.is_ending())
}

/// Returns whether the source has not yet written the markers of the local producer `known`. The cutover must
/// wait, or else the markers would reach the source's partitions after their final end offsets were read.
pub fn is_ending_at_source(known: Option<Producer>, producer: Producer, state: Option<State>) -> bool {
    known == Some(producer) && state.is_some_and(State::is_ending)
}

/// Returns whether the source must reject an abort by this producer, unless it has a transaction that this
/// cluster does not know. If the producer's last transaction was aborted, the source accepts the request as a
/// retry.
pub fn is_abort_unexpected(here: &Transaction) -> bool {
    matches!(here.state, State::Empty | State::CompleteCommit)
}

/// Returns whether a cutover is comparing each partition's final log end with the source.
pub fn is_final_check(plan: &MirrorPlan) -> bool {
    plan.phase == Phase::Holding && !plan.without_source
}

/// Returns whether fetched batches contain the marker of a transaction that is open in the log. `is_open` takes
/// a producer id.
pub fn ends_open_transaction(records: &[u8], is_open: impl Fn(i64) -> bool) -> bool {
    let mut markers = Batches::new(records).flatten().filter(|batch| batch.header.is_control());
    markers.any(|marker| is_open(marker.header.producer_id))
}

/// Returns whether a partition's check must be repeated if the request to the source failed. An `Empty`
/// placeholder stands for a transaction without records in the local log, so only the source can confirm that
/// it is still open.
pub fn needs_confirmation(placeholders: &[Placeholder]) -> bool {
    placeholders.iter().any(|one| one.kind == PlaceholderKind::Empty)
}

/// Returns whether a placeholder that was found in `phase` is written at the cutover.
pub fn is_planned(placeholder: &Placeholder, phase: Phase) -> bool {
    phase == Phase::Holding || placeholder.kind == PlaceholderKind::Records
}

/// Returns whether a blocker remains after a second read of the log's producers. A transaction that ended
/// after the first read looks like a blocker, because it was open in the log but its coordinator no longer
/// lists it.
pub fn still_blocks(blocker: &Blocker, now: &[LogProducer]) -> bool {
    !matches!(blocker, Blocker::Direct(one) if !now.contains(one))
}

/// Returns whether a group offset can stay pending in a local transaction across a cutover. The arguments are
/// the group's last committed offsets in both clusters.
pub fn can_carry_offset(here: Option<i64>, there: Option<i64>) -> bool {
    here == there.filter(|offset| *offset >= 0)
}

/// Returns whether `now` is still the open transaction `carried`.
pub fn is_same_transaction(now: &Transaction, carried: &Transaction) -> bool {
    now.state == State::Ongoing && now.producer == carried.producer && now.started_ms == carried.started_ms
}

/// The next step for an anchored transaction that a cutover has carried and that is still open here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CarriedStep {
    /// Check again later.
    Wait,
    /// Fence the producer at the source, so that it cannot commit there.
    FenceAtSource,
    /// Commit the transaction here, and fence the producer. It may have returned and be adding to what it takes
    /// for its next transaction.
    Commit,
    /// Stop watching the transaction.
    Done,
}

impl CarriedStep {
    /// Decides from the transaction's outcome at the source.
    pub fn of(outcome: SourceOutcome, anchor: &Anchor, keep_source_in_step: bool) -> CarriedStep {
        match outcome {
            // To keep the source in step, the mirror must end the transaction there with the outcome that
            // it gets here. That requires that the source still accepts the producer's epoch.
            SourceOutcome::Open if keep_source_in_step && anchor.position.is_some() => CarriedStep::Wait,
            SourceOutcome::Open => CarriedStep::FenceAtSource,
            SourceOutcome::Committed => CarriedStep::Commit,
            SourceOutcome::Aborted | SourceOutcome::Fenced | SourceOutcome::Unknown => CarriedStep::Done,
        }
    }
}
