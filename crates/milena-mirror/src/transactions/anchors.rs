//! Decides when a transaction gets an [`Anchor`], and which requests the anchor holds back.

use std::sync::Arc;

use milena_control::cluster::{ClusterImage, Topic};
use milena_coordinators::transactions::{Add, Anchor, Producer, State, Transaction};

use super::scope::{concerns_source, is_local};
use crate::coordinators::{SourceOutcome, SourceTransaction, Stage};

/// A transaction that needs an anchor, or a log position for its anchor.
#[derive(Debug)]
pub struct MissingAnchor {
    /// A mirrored partition of the transaction.
    pub mirrored: Option<(Arc<str>, i32)>,
    producer: Producer,
    /// The start time in the stored anchor, if any.
    known_start_ms: Option<i64>,
}

impl MissingAnchor {
    /// Returns `None` if the stored anchor is sufficient, or if the producer's transaction, together with the
    /// partitions in `request`, has no local topic. `has_local_offsets` is true if the transaction commits
    /// group offsets that only this cluster stores.
    pub fn of(
        here: Option<&Transaction>,
        request: &Add,
        has_local_offsets: bool,
        is_mirrored: impl Fn(&str) -> bool,
    ) -> Option<MissingAnchor> {
        let producer = request.producer;
        let here = here.filter(|here| here.state == State::Ongoing && here.producer == producer);
        let added = here.map(|here| here.partitions.clone()).unwrap_or_default();
        let has_local = here.is_some_and(|here| has_local_offsets || here.anchor.is_some())
            || added.keys().chain(request.partitions.keys()).any(|name| is_local(name, &is_mirrored));
        if !has_local {
            return None;
        }
        let mut mirrored = added.iter().filter(|(name, _)| is_mirrored(name));
        let mirrored = mirrored.find_map(|(name, indexes)| Some((name.clone(), *indexes.first()?)));
        let known = here.and_then(Transaction::usable_anchor);
        if known.is_some_and(|known| known.position.is_some() || mirrored.is_none()) {
            return None;
        }
        Some(MissingAnchor { mirrored, producer, known_start_ms: known.map(|known| known.started_ms) })
    }

    /// Returns the start time for the new anchor, which is -1 if the source does not show it. Returns `None`
    /// if the stored anchor must stay.
    pub fn started_ms(&self, there: Option<SourceTransaction>) -> Option<i64> {
        let open = there.filter(|there| there.producer == self.producer && there.state == State::Ongoing);
        let started_ms = open.map_or(-1, |there| there.started_ms);
        // If the stored anchor has a different start time, it refers to an earlier transaction at the
        // source. Keep it, because the local transaction must get the outcome of that earlier
        // transaction.
        self.known_start_ms.is_none_or(|known| known == started_ms).then_some(started_ms)
    }
}

/// Returns the first partition of the mirrored topic whose name sorts first. Prefers topics that are not
/// compacted, because an offset gap after the anchor makes the outcome unknown.
pub fn first_partition(image: &ClusterImage, mirror: &str) -> Option<(Arc<str>, i32)> {
    let mirrored = || image.topics.values().filter(|topic| topic.follows(mirror));
    let topic = mirrored().find(|topic| !is_compacted(topic)).or_else(|| mirrored().next())?;
    Some((topic.name.clone(), 0))
}

fn is_compacted(topic: &Topic) -> bool {
    topic.config.get("cleanup.policy").is_some_and(|policy| policy.as_str().contains("compact"))
}

/// Returns the outcome of an anchored transaction if the source's log has no marker after the anchor.
pub fn outcome_without_marker(anchor: &Anchor) -> SourceOutcome {
    // If the anchor has a start time, the source's coordinator no longer shows this transaction, so a marker
    // should exist and the outcome is unknown. Without a start time, assume that the transaction is still open.
    if anchor.started_ms < 0 { SourceOutcome::Open } else { SourceOutcome::Unknown }
}

/// How to check that a request that adds partitions belongs to the transaction that is open here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddCheck<'a> {
    /// The request waits, because a commit is in doubt.
    Wait,
    /// The transaction has no usable anchor; see [`blocks_add`].
    CheckLatest,
    /// Add this partition at the source again, if any. Then apply the outcome that the anchor shows.
    FollowAnchor(Option<(&'a str, i32)>),
}

impl<'a> AddCheck<'a> {
    /// Decides for a request of the transaction's producer.
    pub fn of(here: &'a Transaction) -> AddCheck<'a> {
        if here.is_in_doubt {
            return AddCheck::Wait;
        }
        let Some(anchor) = here.usable_anchor() else { return AddCheck::CheckLatest };
        // Without a start time, only the marker shows that the transaction has ended. The source rejects
        // a request to add a partition until it has written that marker.
        let position = anchor.position.as_ref().filter(|_| anchor.started_ms < 0);
        AddCheck::FollowAnchor(position.map(|(name, index, _)| (&**name, *index)))
    }
}

/// Returns whether `here` has a blank anchor and was open at the source. Its producer's requests then depend on
/// the outcome of the producer's latest transaction there.
pub fn needs_latest_outcome(here: &Transaction, is_mirrored: impl Fn(&str) -> bool) -> bool {
    here.has_blank_anchor() && concerns_source(&here.partitions, is_mirrored)
}

/// Returns whether a request that adds partitions must wait, because it begins a later transaction; see
/// [`needs_latest_outcome`].
pub fn blocks_add(latest: Option<SourceOutcome>) -> bool {
    matches!(latest, Some(SourceOutcome::Committed | SourceOutcome::Aborted))
}

/// Returns whether an abort must wait, because the source may have committed the transaction; see
/// [`needs_latest_outcome`].
pub fn blocks_abort(latest: Option<SourceOutcome>) -> bool {
    latest == Some(SourceOutcome::Committed)
}

/// Returns whether a transaction has exceeded its timeout by at least `least_ms`.
pub fn is_overdue(transaction: &Transaction, least_ms: i64, now_ms: i64) -> bool {
    let age_ms = now_ms.saturating_sub(transaction.started_ms);
    age_ms.saturating_sub(i64::from(transaction.timeout_ms)) >= least_ms
}

/// Returns whether [`is_running`] applies to a transaction with a blank anchor. `is_reported` is true if its
/// outcome was reported as unknown.
pub fn may_be_running(here: &Transaction, is_reported: bool, stage: Stage, now_ms: i64) -> bool {
    // Once the source has shown that the transaction ended, an open transaction there is a later one.
    !is_reported && !is_overdue(here, 0, now_ms) && stage.accepts_source_state()
}

/// Returns whether the source shows that the producer of a transaction with a blank anchor may still be
/// writing it.
pub fn is_running(
    here: &Transaction,
    there: Option<SourceTransaction>,
    is_mirrored: impl Fn(&str) -> bool,
) -> bool {
    let is_only_local = !concerns_source(&here.partitions, is_mirrored);
    let there = there.filter(|there| there.producer == here.producer);
    there.is_some_and(|there| is_only_local || there.state == State::Ongoing)
}

/// Returns whether InitProducerId of `caller` aborts a transaction with a blank anchor. A producer that
/// initializes again gives up its own transaction.
pub fn init_gives_up(here: &Transaction, caller: Option<Producer>) -> bool {
    caller == Some(here.producer) && here.has_blank_anchor()
}

/// Returns whether InitProducerId of `caller` would abort an anchored transaction at the source without
/// leaving a marker that shows it.
pub fn init_hides_abort(here: &Transaction, caller: Option<Producer>) -> bool {
    let has_no_marker = here.anchor.as_ref().is_some_and(|anchor| anchor.position.is_none());
    has_no_marker && caller.is_none_or(|caller| caller == here.producer)
}
