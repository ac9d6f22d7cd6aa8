//! Decides whether a replica may replace damaged records with those of another replica (safety rule 26).

use milena_crds::partition::{Member, PartitionState};

/// What a replica knows about the history of its log up to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The leader epoch that wrote the offset.
    pub written_in: Option<i32>,
    /// The current leader epoch, if the replica is in sync and the offset is below its high watermark.
    pub committed_in: Option<i32>,
}

impl Lineage {
    /// Creates the lineage that another replica has reported.
    pub fn new(written_in: Option<i32>, committed_in: Option<i32>) -> Lineage {
        Lineage { written_in, committed_in }
    }

    /// Returns the lineage of an offset in the log of `replica`.
    pub fn of(
        replica: Member,
        state: &PartitionState,
        written_in: Option<i32>,
        is_committed: bool,
    ) -> Lineage {
        let is_in_sync = state.leader.is_some() && state.isr.contains(&replica);
        Lineage { written_in, committed_in: (is_in_sync && is_committed).then_some(state.leader_epoch) }
    }

    /// Returns whether two logs were given the same records up to the offset. Comparing `written_in` is not
    /// enough, because a replica that copied a compacted log does not know exactly where its epochs start.
    pub fn matches(self, other: Lineage) -> bool {
        self.written_in.is_some() && self.written_in == other.written_in
            || self.committed_in.is_some() && self.committed_in == other.committed_in
    }
}
