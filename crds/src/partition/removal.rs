//! Lets the operator remove dead brokers from the ISR, either as part of an election or without changing the
//! leader. Writes with `acks=all` can then continue without waiting for each leader to shrink its ISR (rule
//! 7).
//!
//! The operator acts on the leader's behalf. The caller must therefore ensure that the leader has just
//! confirmed two things: it is running, and it still has the log generation in its ISR entry, so it has lost
//! no records.

use super::{Member, PartitionState, TransitionError};

impl PartitionState {
    /// Returns whether the operator may remove the `dead` brokers from the ISR. It may if the leader is
    /// alive, at least `min_insync_replicas` members remain, and the ELR is empty. Otherwise only the leader
    /// may remove them. They then move to the ELR if fewer than `min_insync_replicas` members remain.
    #[must_use]
    pub(crate) fn can_remove_dead(&self, dead: impl Fn(i32) -> bool, min_insync_replicas: usize) -> bool {
        let stay = self.isr.iter().filter(|member| !dead(member.broker)).count();
        let leader_stays = self.leader.is_some_and(|leader| !dead(leader));
        leader_stays && self.elr.is_empty() && stay < self.isr.len() && stay >= min_insync_replicas
    }

    /// Removes the `dead` members from the ISR if [`PartitionState::can_remove_dead`] allows it. This raises
    /// no epoch, because the removal is written together with the change that produced `self`, such as an
    /// election.
    #[must_use]
    pub fn without_dead(mut self, dead: impl Fn(i32) -> bool, min_insync_replicas: usize) -> Self {
        if self.can_remove_dead(&dead, min_insync_replicas) {
            self.isr.retain(|member| !dead(member.broker));
        }
        self
    }

    /// Removes the `dead` members from the ISR without changing the leader.
    ///
    /// # Errors
    /// [`TransitionError::Nothing`] if [`PartitionState::can_remove_dead`] is false.
    pub fn remove_dead(
        &self,
        dead: impl Fn(i32) -> bool,
        min_insync_replicas: usize,
    ) -> Result<Self, TransitionError> {
        if !self.can_remove_dead(&dead, min_insync_replicas) {
            return Err(TransitionError::Nothing);
        }
        self.bump()?.without_dead(dead, min_insync_replicas).checked()
    }

    /// If the change from `old` to `self` combined an election with the removal of dead ISR members, returns
    /// the state after the election alone, so that the election can be checked separately. Returns `None` for
    /// any other change.
    pub(super) fn before_removal(&self, old: &Self) -> Option<Self> {
        let by_election = self.leader_epoch > old.leader_epoch && old.in_isr(self.leader?).is_some();
        let gone = |member: &&Member| self.in_isr(member.broker).or(self.in_elr(member.broker)).is_none();
        let gone: Vec<Member> = old.isr.iter().filter(gone).copied().collect();
        if !by_election || gone.is_empty() {
            return None;
        }
        let mut before = self.clone();
        before.isr.extend(gone);
        before.sort_members();
        Some(before)
    }
}

#[cfg(test)]
mod tests {
    use super::super::check_transition;
    use super::*;

    fn three() -> PartitionState {
        let text = "replicas=0,1,2 leader=0 leaderEpoch=3 partitionEpoch=5 \
                    isr=0.0000000a-0,1.0000000b-0,2.0000000c-0 elr=";
        text.parse().unwrap()
    }

    #[test]
    fn election_removes_dead_members() {
        let new = three().elect(1).unwrap().without_dead(|id| id == 0, 2);
        let text =
            "replicas=0,1,2 leader=1 leaderEpoch=4 partitionEpoch=6 isr=1.0000000b-0,2.0000000c-0 elr=";
        assert_eq!(new.to_string(), text);
        check_transition(&three(), &new, 2).unwrap();
        check_transition(&three(), &new, 3).unwrap_err();
    }

    #[test]
    fn removal_keeps_the_leader_and_min_isr() {
        let old = three();
        assert_eq!(old.remove_dead(|id| id > 0, 2), Err(TransitionError::Nothing));
        assert_eq!(old.remove_dead(|id| id == 0, 1), Err(TransitionError::Nothing));
        assert_eq!(old.remove_dead(|_| false, 1), Err(TransitionError::Nothing));
        assert_eq!(old.offline().unwrap().remove_dead(|id| id == 2, 1), Err(TransitionError::Nothing));
        let new = old.remove_dead(|id| id > 0, 1).unwrap();
        assert_eq!((new.isr.len(), new.elr.len(), new.leader_epoch), (1, 0, 3));
        check_transition(&old, &new, 1).unwrap();
    }
}
