//! Protects committed records from a leader that has lost them without noticing (safety rule 6).

use milena_crds::partition::{Member, PartitionState};

/// A disagreement between a leader and a follower about committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dispute {
    /// This follower keeps committed records that its leader lacks.
    Keeping {
        /// Broker id of the leader.
        leader: i32,
        /// The offset after the last committed record.
        committed: i64,
    },
    /// This replica lacks committed records that an ISR or ELR member has. It does not lead until it has them.
    Incomplete {
        /// Broker id of the member.
        follower: i32,
        /// The offset after the last committed record.
        committed: i64,
    },
    /// This leader lacks records that a replica outside the ISR and ELR knows as committed. That replica waits
    /// until a member's log shows whether an election gave up the records.
    Undecided {
        /// Broker id of the waiting replica.
        follower: i32,
        /// The offset after the last committed record.
        committed: i64,
    },
}

/// What the partition's states prove about the records that a replica knows as committed.
///
/// No election that may lose records leaves a follower in the ISR or ELR with its current log generation. An
/// unclean election empties both, and a recovery election requires that every generation has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    /// The replica is in the ISR or ELR, so the leader must have the records.
    Current,
    /// The replica was a member, and has seen that every election since was clean.
    Former,
    /// An election may have lost the records.
    Unknown,
}

impl Membership {
    /// Returns the membership of `me` after it has learned the state `new`.
    pub(crate) fn after(self, me: Member, old: Option<&PartitionState>, new: &PartitionState) -> Membership {
        if members(new).any(|member| member == me) {
            Membership::Current
        } else if self != Membership::Unknown && old.is_some_and(|old| is_lossless(old, new)) {
            Membership::Former
        } else {
            Membership::Unknown
        }
    }
}

/// Returns the ISR and ELR members.
pub(crate) fn members(state: &PartitionState) -> impl Iterator<Item = Member> {
    state.isr.iter().chain(&state.elr).copied()
}

/// Returns whether no election between the two states can have lost records.
fn is_lossless(old: &PartitionState, new: &PartitionState) -> bool {
    let is_next = old.partition_epoch.checked_add(1) == Some(new.partition_epoch);
    let was_member = |member| members(old).any(|known| known == member);
    old.leader_epoch == new.leader_epoch || (is_next && !new.is_unproven() && members(new).all(was_member))
}
