//! Decides which cluster handles a mirror's groups and transactional ids, and which state is copied from the
//! source.

mod offsets;
mod share_offsets;

use std::fmt;

use milena_coordinators::transactions::Producer;
use milena_crds::mirror::Phase;

pub use offsets::{Known, OffsetFollower, Place, Theirs, is_source_behind, offsets_to_return};
pub use share_offsets::{ShareComparison, ShareFollower, StartOffsets};

/// How a broker handles requests for a mirrored group or transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Requests are proxied to the source.
    Following,
    /// Requests are proxied, except those that may end a transaction.
    Draining,
    /// Requests wait. Responses to requests that were already proxied are still applied.
    Holding,
    /// Requests wait, because the plan says that the source serves but no partition follows it.
    Unsure,
    /// Requests are handled locally.
    Here,
    /// A failback is in progress. Requests wait, except those that end a transaction.
    Returning,
}

impl Stage {
    /// Returns the stage for a phase. `is_cut` is true if the mirror has partitions and none follows the
    /// source. Both are needed because plans and partition states reach a broker separately, and either may
    /// be stale.
    pub fn of(phase: Phase, is_cut: bool) -> Stage {
        match phase {
            Phase::Here => Stage::Here,
            Phase::Returning => Stage::Returning,
            _ if is_cut => Stage::Unsure,
            Phase::Following => Stage::Following,
            Phase::Draining => Stage::Draining,
            Phase::Holding => Stage::Holding,
        }
    }

    /// Returns whether state from the source may be written to the local coordinators.
    pub fn takes_copies(self) -> bool {
        matches!(self, Stage::Following | Stage::Draining | Stage::Holding)
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stage::Following => "Following",
            Stage::Draining => "Draining",
            Stage::Holding => "Holding",
            Stage::Unsure => "Unsure",
            Stage::Here => "Here",
            Stage::Returning => "Returning",
        })
    }
}

/// How to update a local transactional id, given its producer at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Leave it unchanged.
    Keep,
    /// Use the source's producer id and epoch.
    Adopt,
    /// Assign an unused producer id. That fences all current producers, and the next producer cannot find a
    /// higher epoch in a log.
    Release,
}

impl Succession {
    /// Returns the action for a transactional id. `is_final` is true during cutover, when the source's
    /// producer epoch can no longer increase.
    pub fn of(here: Option<Producer>, there: Producer, is_final: bool) -> Succession {
        match here {
            // A transaction may time out locally just before it does at the source, which bumps the local
            // epoch.
            Some(here) if here.id == there.id && here.epoch >= there.epoch => Succession::Keep,
            _ if is_final => Succession::Adopt,
            Some(here) if here.id == there.id => Succession::Release,
            _ => Succession::Keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_plan_lets_nothing_be_copied_or_answered() {
        for phase in [Phase::Following, Phase::Draining, Phase::Holding] {
            assert!(Stage::of(phase, false).takes_copies());
            assert_eq!(Stage::of(phase, true), Stage::Unsure);
        }
        for is_cut in [false, true] {
            assert!(!Stage::of(Phase::Here, is_cut).takes_copies());
            assert!(!Stage::of(Phase::Returning, is_cut).takes_copies());
        }
        assert!(!Stage::Unsure.takes_copies());
    }

    #[test]
    fn a_fenced_producer_never_gets_its_id_back() {
        let producer = |id, epoch| Producer { id, epoch };
        let here = Some(producer(7, 3));
        for (here, there, before_the_cut, at_the_cut) in [
            (here, producer(7, 3), Succession::Keep, Succession::Keep),
            (here, producer(7, 2), Succession::Keep, Succession::Keep),
            (here, producer(7, 4), Succession::Release, Succession::Adopt),
            (here, producer(8, 0), Succession::Keep, Succession::Adopt),
            (None, producer(7, 4), Succession::Keep, Succession::Adopt),
        ] {
            assert_eq!(Succession::of(here, there, false), before_the_cut);
            assert_eq!(Succession::of(here, there, true), at_the_cut);
        }
    }
}
