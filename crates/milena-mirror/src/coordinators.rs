//! Groups and transactional ids of a mirror: which cluster answers for them, and what is taken over from the source.

mod offsets;
mod share_offsets;

use milena_coordinators::transactions::Producer;
use milena_crds::mirror::Phase;

pub use offsets::{Known, OffsetFollower, Place, Theirs, is_source_behind, offsets_to_return};
pub use share_offsets::{ShareComparison, ShareFollower, StartOffsets};

/// What a broker does with a request of a mirror's group or transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It is passed on.
    Following,
    /// It is proxied, unless it may end a transaction.
    Draining,
    /// It waits. Answers of the source that are on their way still count.
    Holding,
    /// It waits: the plan says that the source serves, and the partitions say that it does not.
    Unsure,
    /// It is answered here.
    Here,
    /// It waits, unless it ends a transaction.
    Returning,
}

impl Stage {
    /// `is_cut`: the mirror has partitions, and none follows the source. Plans and partitions reach a broker by different
    /// ways, and either may be the older one.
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

    /// Whether what the source says may be written here.
    pub fn takes_copies(self) -> bool {
        matches!(self, Stage::Following | Stage::Draining | Stage::Holding)
    }
}

/// What becomes of a transactional id here, given the source's producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Nothing.
    Keep,
    /// It gets the source's producer id and epoch.
    Adopt,
    /// It gets an unused producer id: that fences every producer, and the next one cannot meet a higher epoch in a log.
    Release,
}

impl Succession {
    /// `is_final`: the source's producer cannot go on to further epochs, for this is the cut.
    pub fn of(here: Option<Producer>, there: Producer, is_final: bool) -> Succession {
        match here {
            // A transaction may time out here a moment before it does there, which raises the epoch.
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
