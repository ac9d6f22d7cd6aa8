//! Decides which cluster handles a request of a transactional producer, and how the source's response is
//! applied here.

use std::sync::Arc;

use milena_coordinators::transactions::{
    Add, Adopt, End, Error, Generation, Producer, State, Topics, Transaction,
};

use super::scope::{concerns_source, is_open_at_source};

/// How to handle a request that is not proxied and may end a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalEnd {
    /// The local coordinator handles the request.
    Proceed,
    /// The request waits, because it commits a partition of this mirror. The source would never learn of the
    /// commit, and would abort its part.
    WaitForMirror(Arc<str>),
    /// The request waits, because the transaction has a usable anchor. The producer may have ended it at the
    /// source, and now mean its next transaction.
    WaitForAnchor,
    /// The request aborts a transaction with a blank anchor; see [`super::anchors::blocks_abort`].
    CheckAbort,
}

impl LocalEnd {
    /// Decides for a request with the producer id and epoch `caller`, if any. `followed_mirror` returns a
    /// mirror from whose source one of the partitions takes its markers.
    pub fn of(
        here: &Transaction,
        caller: Option<Producer>,
        is_commit: bool,
        followed_mirror: impl FnOnce(&Topics) -> Option<Arc<str>>,
    ) -> LocalEnd {
        if here.state != State::Ongoing || !(here.is_in_doubt || caller == Some(here.producer)) {
            return LocalEnd::Proceed;
        }
        let commits = here.is_in_doubt || is_commit;
        let mirror = if commits { followed_mirror(&here.partitions) } else { None };
        match mirror {
            Some(mirror) => LocalEnd::WaitForMirror(mirror),
            None if here.usable_anchor().is_some() => LocalEnd::WaitForAnchor,
            None if here.anchor.is_some() && !commits => LocalEnd::CheckAbort,
            None => LocalEnd::Proceed,
        }
    }
}

/// Returns whether a request that adds partitions and is not proxied must wait; see
/// [`LocalEnd::WaitForAnchor`].
pub fn local_add_waits(here: Option<&Transaction>, producer: Producer) -> bool {
    here.filter(|one| one.producer == producer).and_then(Transaction::usable_anchor).is_some()
}

/// Returns whether this cluster has fenced the producer, usually after a transaction timeout, and is
/// waiting for abort markers from the source. If so, the producer's requests must not wait for the abort
/// to complete. The source writes the markers only after it gets an EndTxn request or the transaction
/// times out there too.
pub fn is_aborting(here: &Transaction, producer: Producer, is_mirrored: impl Fn(&str) -> bool) -> bool {
    here.state == State::PrepareAbort
        && here.producer.id == producer.id
        && producer.epoch.checked_add(1) == Some(here.producer.epoch)
        && concerns_source(&here.partitions, is_mirrored)
}

/// How to add mirrored partitions or a group to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddRoute {
    /// Reject the request, because this cluster has fenced the producer.
    Fenced,
    /// The local coordinator handles the request.
    Here,
    /// Add them first at the source and then in this cluster.
    Both {
        /// The partitions to add at the source.
        at_source: Topics,
        /// Whether the local transactional id must take over the request's producer id and epoch first.
        adopts: bool,
    },
}

impl AddRoute {
    /// Decides for AddPartitionsToTxn, or for AddOffsetsToTxn if `has_group` is true.
    pub fn of(
        here: Option<&Transaction>,
        request: &Add,
        has_group: bool,
        is_mirrored: impl Fn(&str) -> bool,
    ) -> AddRoute {
        let known = here.map(|here| here.producer);
        if known.is_some_and(|known| known.id == request.producer.id && known.epoch > request.producer.epoch)
        {
            return AddRoute::Fenced;
        }
        let open = here.filter(|here| here.state == State::Ongoing && here.producer == request.producer);
        let mut at_source = Topics::new();
        for (name, indexes) in request.partitions.iter().filter(|(name, _)| is_mirrored(name)) {
            let added = open.and_then(|open| open.partitions.get(name));
            // A producer that keeps its epoch may have ended the open transaction at the source, and be adding
            // the same partitions to its next transaction.
            if request.generation == Generation::First || added.is_none_or(|added| !indexes.is_subset(added))
            {
                at_source.insert(name.clone(), indexes.clone());
            }
        }
        if !has_group && at_source.is_empty() && open.is_none() {
            // The request adds only `__consumer_offsets` partitions, so handle it locally. The source learns
            // of the transaction later: once it is open in this cluster, the group's coordinator sends
            // AddOffsetsToTxn to the source.
            return AddRoute::Here;
        }
        AddRoute::Both { at_source, adopts: known != Some(request.producer) }
    }
}

/// The check that precedes a proxied EndTxn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndCheck {
    /// End the local transaction if the source has already ended it, because the source would apply the
    /// request to a later transaction.
    FollowAnchor,
    /// See [`super::anchors::blocks_abort`].
    CheckAbort,
}

impl EndCheck {
    /// Returns the check, if any. `is_unknown` is true if the transaction's outcome was reported as unknown.
    pub fn of(here: &Transaction, is_commit: bool, is_unknown: bool) -> Option<EndCheck> {
        // A commit normally checks its anchor after it is recorded as in doubt, so that it is recorded even if
        // the source is unreachable.
        if here.usable_anchor().is_some() && (is_unknown || !is_commit) {
            Some(EndCheck::FollowAnchor)
        } else {
            (!is_commit).then_some(EndCheck::CheckAbort)
        }
    }
}

/// How to handle EndTxn while the source coordinates the transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndRoute {
    /// The local coordinator handles the request.
    Here,
    /// Record the commit as in doubt, and commit the open transaction in both clusters.
    Commit,
    /// Abort the open transaction in both clusters.
    Abort,
    /// Proxy the request, although the producer has no open transaction here.
    Forward {
        /// Whether the local transactional id has the request's producer id.
        is_known: bool,
    },
}

impl EndRoute {
    /// Decides from the local state of the transactional id, after its pending change has completed.
    pub fn of(here: Option<&Transaction>, request: &End, is_mirrored: impl Fn(&str) -> bool) -> EndRoute {
        let here = here.filter(|here| here.producer.id == request.producer.id);
        if here.is_some_and(|here| is_open_at_source(here, request.producer, is_mirrored)) {
            return if request.is_commit { EndRoute::Commit } else { EndRoute::Abort };
        }
        // The local coordinator responds if the producer is fenced, or if the source knows nothing of the open
        // transaction. A request that looks like a retry is proxied, because it may instead end a transaction
        // that the producer began at the source.
        let is_decided_here = |here: &Transaction| {
            here.producer.epoch > request.producer.epoch
                || (here.producer == request.producer && here.state == State::Ongoing)
        };
        if here.is_some_and(is_decided_here) {
            EndRoute::Here
        } else {
            EndRoute::Forward { is_known: here.is_some() }
        }
    }

    /// Returns whether the local coordinator handles the request after the source responded with `code`.
    pub fn is_local_retry(self, is_commit: bool, code: i16) -> bool {
        // If the source has no such producer or nothing to abort, the request can only be a local retry.
        let has_nothing_to_end = code == Error::InvalidProducerIdMapping.code()
            || (!is_commit && code == Error::InvalidTxnState.code());
        has_nothing_to_end && self == EndRoute::Forward { is_known: true }
    }
}

/// Returns the producer id and epoch in the source's EndTxn response, if they replace `current`.
pub fn next_producer(current: Producer, in_response: Producer) -> Option<Producer> {
    Some(in_response).filter(|next| next.id >= 0 && *next != current)
}

/// Returns the local EndTxn request that bumps the producer epoch if the source did. `next` is the result of
/// [`next_producer`].
pub fn end_like_source(mut end: End, next: Option<Producer>) -> End {
    end.generation = if next.is_some() { Generation::EpochPerTransaction } else { Generation::First };
    end.new_id = next.map_or(end.new_id, |next| next.id);
    end
}

/// Builds the request that assigns the source's producer id and epoch to a local transactional id, for a
/// producer that has not begun a transaction.
pub fn adoption(id: &str, producer: Producer) -> Adopt {
    Adopt {
        id: id.to_owned(),
        producer,
        last_epoch: None,
        timeout_ms: None,
        is_committed: None,
        replaces: None,
    }
}
