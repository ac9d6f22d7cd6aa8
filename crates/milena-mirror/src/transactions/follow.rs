//! Decides how the local coordinator follows changes that the source made without a request from this cluster.

use milena_coordinators::transactions::{
    Adopt, Coordinator, Effects, End, Generation, Producer, State, Transaction,
};

use super::requests::adoption;
use crate::coordinators::{ProducerAction, SourceOutcome, Stage, anchor_token, requested_outcome};

/// How to end the local part of a transaction that the source has ended.
#[derive(Clone, Debug)]
pub enum Ending {
    /// Apply this request in place of the producer.
    End(End),
    /// Abort the transaction of this transactional id, and fence its producer.
    Fence(String),
}

impl Ending {
    /// Decides for an anchored transaction. Returns `None` unless the source has ended it. `new_id` is an unused
    /// producer id.
    pub fn of_anchored(id: &str, here: &Transaction, outcome: SourceOutcome, new_id: i64) -> Option<Ending> {
        let is_commit = match outcome {
            SourceOutcome::Open | SourceOutcome::Unknown => return None,
            SourceOutcome::Fenced => return Some(Ending::Fence(id.to_owned())),
            SourceOutcome::Committed => true,
            SourceOutcome::Aborted => false,
        };
        // If the anchor is blank, the producer may still be writing. Fence it, or the rest of its
        // transaction would get a separate outcome.
        let generation =
            if here.has_blank_anchor() { Generation::EpochPerTransaction } else { Generation::First };
        Some(Ending::End(End { id: id.to_owned(), producer: here.producer, is_commit, generation, new_id }))
    }

    /// Works like [`Self::of_anchored`] for a transaction without an anchor.
    pub fn of_unanchored(
        id: &str,
        here: &Transaction,
        source_producer: Producer,
        source_state: Option<State>,
        new_id: i64,
        is_mirrored: impl Fn(&str) -> bool,
    ) -> Option<Ending> {
        let is_committed = matches!(source_state, Some(State::PrepareCommit | State::CompleteCommit));
        let is_aborted = matches!(source_state, Some(State::PrepareAbort | State::CompleteAbort));
        let is_same = source_producer == here.producer;
        // A transaction that so far only commits offsets may begin here before it begins at the source. The
        // state that the source reports then belongs to the producer's previous transaction. So trust that
        // state only if this transaction includes a mirrored partition.
        let began_at_source = here.partitions.keys().any(|name| is_mirrored(name));
        let has_ended = if is_same { began_at_source && (is_committed || is_aborted) } else { true };
        if here.state != State::Ongoing || here.is_in_doubt || !has_ended {
            return None;
        }
        let (id, producer, generation) = (id.to_owned(), here.producer, Generation::First);
        Some(match is_same {
            true => Ending::End(End { id, producer, is_commit: is_committed, generation, new_id }),
            false => Ending::Fence(id),
        })
    }

    /// Ends the transaction, unless it has changed from `before` while the source was queried. After the
    /// cutover, only a user's decision about a blank anchor is applied.
    pub fn apply<R>(
        &self,
        here: &mut Coordinator<R>,
        before: &Transaction,
        stage: Stage,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let (Ending::End(End { id, .. }) | Ending::Fence(id)) = self;
        if here.describe(id) == Some(before) && (before.has_blank_anchor() || stage.accepts_source_state()) {
            match self {
                Ending::End(end) => here.end(end, token, now_ms, effects),
                Ending::Fence(id) => here.abort(&id.as_str().into(), now_ms, effects),
            }
        }
    }
}

/// Returns the outcome that the user has chosen for an anchored transaction; see [`requested_outcome`].
pub fn resolved_outcome(here: &Transaction, resolutions: &str) -> Option<SourceOutcome> {
    let is_commit = requested_outcome(&anchor_token(here), resolutions)?;
    Some(if is_commit { SourceOutcome::Committed } else { SourceOutcome::Fenced })
}

/// Returns the update of a local transactional id that has the producer `known` and no transaction at the
/// source. `producer` and `state` are the source's. `new_id` is an unused producer id.
pub fn producer_update(
    id: &str,
    known: Option<Producer>,
    producer: Producer,
    state: Option<State>,
    stage: Stage,
    new_id: i64,
) -> Option<Adopt> {
    let producer = match ProducerAction::of(known, producer, stage == Stage::Holding) {
        ProducerAction::Adopt if producer.epoch >= 0 => producer,
        ProducerAction::Release => Producer { id: new_id, epoch: 0 },
        ProducerAction::Keep | ProducerAction::Adopt => return None,
    };
    let is_committed = match state {
        Some(State::CompleteCommit) => Some(true),
        Some(State::CompleteAbort) => Some(false),
        _ => None,
    };
    Some(Adopt { is_committed, ..adoption(id, producer) })
}
