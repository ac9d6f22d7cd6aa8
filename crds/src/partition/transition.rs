//! The legal transitions of a partition's state. Each returns the next state with the partition epoch
//! incremented. The caller writes it by compare-and-swap against the text of the previous state.

use super::{Generation, Member, PartitionState, reassign};

/// The error for a transition that is not allowed in the current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransitionError {
    /// The resulting state would be invalid: its replica list or ISR has missing, repeated or unknown
    /// brokers.
    #[error("the resulting state is invalid: {0}")]
    Invalid(&'static str),
    /// The broker is in neither ISR nor ELR, so it cannot be elected.
    #[error("broker {0} is in neither ISR nor ELR")]
    NotEligible(i32),
    /// The partition has no leader.
    #[error("the partition has no leader")]
    Offline,
    /// The change comes from a leader of another epoch.
    #[error("the leader epoch is {current}, not {claimed}")]
    LeaderEpoch {
        /// The state's leader epoch.
        current: i32,
        /// The leader epoch of the leader that requested the change.
        claimed: i32,
    },
    /// A recovery election cannot elect the broker, because its disk is not the disk in its ISR or ELR entry,
    /// or its log generation is not newer than that entry's.
    #[error(
        "a recovery election cannot elect broker {0}: its disk was replaced, or its log generation is not \
         newer than the one in its ISR or ELR entry"
    )]
    OtherDisk(i32),
    /// An epoch would overflow.
    #[error("an epoch has reached its maximum")]
    EpochsUsedUp,
    /// The partition state would be the same after the transition.
    #[error("nothing changes")]
    Nothing,
}

/// The error for a state that is not a legal successor of another.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}: {old} -> {new}")]
pub struct IllegalTransition {
    why: &'static str,
    old: String,
    new: String,
}

impl PartitionState {
    /// Creates a partition led by the first member of `isr`, which must list the live `replicas` in replica
    /// order.
    ///
    /// # Errors
    /// [`TransitionError::Invalid`] if no replica is in sync or the lists break the invariants of a state.
    pub fn create(replicas: Vec<i32>, isr: Vec<Member>) -> Result<Self, TransitionError> {
        let leader = isr.first().map(|member| member.broker);
        let elr = Vec::new();
        let (adding, removing) = (Vec::new(), Vec::new());
        let state = Self {
            replicas,
            leader,
            leader_epoch: 0,
            partition_epoch: 0,
            isr,
            elr,
            adding,
            removing,
            mirror: None,
        };
        if leader.is_none() {
            return Err(TransitionError::Invalid("no replica is in sync"));
        }
        state.checked()
    }

    /// Elects `broker` (rule 7) and increments the leader epoch. `broker` may be the previous leader after a
    /// restart (rule 2).
    ///
    /// If `broker` is in the ISR, the ISR is unchanged. If it is in the ELR, it becomes the only ISR member,
    /// and the former ISR members move to the ELR. An election never drops a replica entirely; use
    /// [`PartitionState::without_dead`] to drop dead replicas.
    ///
    /// # Errors
    /// [`TransitionError::NotEligible`] if `broker` is in neither ISR nor ELR.
    pub fn elect(&self, broker: i32) -> Result<Self, TransitionError> {
        let mut next = self.bump()?;
        next.leader_epoch = self.leader_epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp)?;
        next.leader = Some(broker);
        if self.in_isr(broker).is_none() {
            let generation = self.in_elr(broker).ok_or(TransitionError::NotEligible(broker))?;
            next.set_isr(self, vec![Member { broker, generation }]);
        }
        next.checked()
    }

    /// Removes the leader because no eligible replica is alive. The leader epoch rises, so a leader that is
    /// only slow steps down.
    ///
    /// # Errors
    /// [`TransitionError::Offline`] if there is no leader.
    pub fn offline(&self) -> Result<Self, TransitionError> {
        if self.leader.is_none() {
            return Err(TransitionError::Offline);
        }
        let mut next = self.bump()?;
        next.leader_epoch = self.leader_epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp)?;
        next.leader = None;
        next.checked()
    }

    /// Applies the leader's ISR expansion or shrink (rules 5 and 7).
    ///
    /// If the new ISR is smaller than `min_insync_replicas`, removed members join the ELR with their
    /// generation. Otherwise the ELR is cleared, even if the ISR is unchanged and only `min_insync_replicas`
    /// was lowered.
    ///
    /// # Errors
    /// [`TransitionError::LeaderEpoch`] if the leader has changed, [`TransitionError::Invalid`] if `isr` is not a set of
    /// replicas that keeps the leader, [`TransitionError::Nothing`] if neither ISR nor ELR changes.
    pub fn change_isr(
        &self,
        leader_epoch: i32,
        isr: Vec<Member>,
        min_insync_replicas: usize,
    ) -> Result<Self, TransitionError> {
        let leader = self.leader.ok_or(TransitionError::Offline)?;
        if leader_epoch != self.leader_epoch {
            return Err(TransitionError::LeaderEpoch { current: self.leader_epoch, claimed: leader_epoch });
        }
        let mut next = self.bump()?;
        next.set_isr(self, isr);
        if next.isr.len() >= min_insync_replicas {
            next.elr.clear();
        }
        if (&next.isr, &next.elr) == (&self.isr, &self.elr) {
            return Err(TransitionError::Nothing);
        }
        if next.in_isr(leader) != self.in_isr(leader) {
            return Err(TransitionError::Invalid("a leader must not change or remove its own ISR entry"));
        }
        next.checked()
    }

    /// Applies a recovery election (rule 8). It is needed when every ISR and ELR member may have lost
    /// records, as after a power failure, and so has a new log generation. All members must have reported
    /// their log end offset.
    ///
    /// `broker` must have the longest log and must still have its disk. It becomes leader, and its ISR or ELR
    /// entry gets the new `generation`. The other members' entries are unchanged.
    ///
    /// If the ISR is unknown because the partition's state was lost, all replicas must have reported their
    /// log end offset, and `broker` becomes the only ISR member.
    ///
    /// `refused` is the highest leader epoch that any of the replicas has promised to reject.
    ///
    /// # Errors
    /// [`TransitionError::NotEligible`], or [`TransitionError::OtherDisk`] if `generation` is not a later one of the same disk.
    pub fn recover(
        &self,
        broker: i32,
        generation: Generation,
        refused: i32,
    ) -> Result<Self, TransitionError> {
        if !self.is_unproven() {
            let known = self.in_isr(broker).or_else(|| self.in_elr(broker));
            let known = known.ok_or(TransitionError::NotEligible(broker))?;
            if known.disk != generation.disk || generation.unclean_starts <= known.unclean_starts {
                return Err(TransitionError::OtherDisk(broker));
            }
        }
        self.recover_from_replica(broker, generation, refused)
    }

    /// Elects any replica after a comparison of logs, as [`PartitionState::recover`] elects a member. The caller
    /// must have checked that its log contains every committed record that a member still has. [`check_transition`] sees no logs, so it
    /// accepts only the election of a member.
    ///
    /// # Errors
    /// [`TransitionError::NotEligible`] if `broker` is not a replica.
    pub fn recover_from_replica(
        &self,
        broker: i32,
        generation: Generation,
        refused: i32,
    ) -> Result<Self, TransitionError> {
        if !self.replicas.contains(&broker) {
            return Err(TransitionError::NotEligible(broker));
        }
        let mut next = self.bump()?;
        let above = self.leader_epoch.max(refused);
        next.leader_epoch = above.checked_add(1).ok_or(TransitionError::EpochsUsedUp)?;
        next.leader = Some(broker);
        let renewed = Member { broker, generation };
        let isr = match self.in_isr(broker) {
            Some(_) => self.isr.iter().map(|m| if m.broker == broker { renewed } else { *m }).collect(),
            None => vec![renewed],
        };
        next.set_isr(self, isr);
        next.checked()
    }

    /// Returns whether `self` can follow the leaderless state `old` by [`PartitionState::recover_from_replica`].
    #[must_use]
    pub fn is_recovery_of(&self, old: &Self) -> bool {
        let refused = self.leader_epoch.saturating_sub(1);
        let again = |leader| old.recover_from_replica(leader, self.in_isr(leader)?, refused).ok();
        old.leader.is_none() && self.leader.and_then(again).as_ref() == Some(self)
    }

    pub(super) fn bump(&self) -> Result<Self, TransitionError> {
        let partition_epoch = self.partition_epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp)?;
        Ok(Self { partition_epoch, ..self.clone() })
    }

    /// Replaces the ISR of `old` with `isr`. Removed members join the ELR (rule 7).
    fn set_isr(&mut self, old: &Self, mut isr: Vec<Member>) {
        isr.sort_by_key(|member| self.replicas.iter().position(|id| *id == member.broker));
        self.isr = isr;
        let left = |broker: &i32| {
            let generation = old.in_isr(*broker).or_else(|| old.in_elr(*broker))?;
            self.in_isr(*broker).is_none().then_some(Member { broker: *broker, generation })
        };
        self.elr = self.replicas.iter().filter_map(left).collect();
    }

    pub(super) fn checked(self) -> Result<Self, TransitionError> {
        self.validate().map_err(TransitionError::Invalid)?;
        Ok(self)
    }
}

/// Checks that `new` is a legal successor of `old`, whether the leader or the operator made the change. Used
/// by tests.
///
/// # Errors
/// Returns the rule that the transition breaks.
pub fn check_transition(
    old: &PartitionState,
    new: &PartitionState,
    min_insync_replicas: usize,
) -> Result<(), IllegalTransition> {
    check_step(old, new, min_insync_replicas).map_err(|why| IllegalTransition {
        why,
        old: old.to_string(),
        new: new.to_string(),
    })
}

fn check_step(
    old: &PartitionState,
    new: &PartitionState,
    min_insync_replicas: usize,
) -> Result<(), &'static str> {
    old.validate()?;
    new.validate()?;
    if old.partition_epoch.checked_add(1) != Some(new.partition_epoch) {
        return Err("a change must increment the partition epoch by 1");
    }
    if old.mirror != new.mirror {
        let alone = old.with_mirror(new.mirror.clone()).is_ok_and(|alone| alone == *new);
        return if alone { Ok(()) } else { Err("a change of `mirror` must not change other fields") };
    }
    let placed = |state: &PartitionState| [&state.replicas, &state.adding, &state.removing].map(Clone::clone);
    if placed(old) != placed(new) {
        return reassign::check_reassignment(old, new);
    }
    if let Some(before) = new.before_removal(old) {
        if new.isr.len() < min_insync_replicas {
            return Err("an election must not shrink the ISR below the minimum");
        }
        return check_step(old, &before, min_insync_replicas);
    }
    let mut by_rule = old.clone();
    by_rule.set_isr(old, new.isr.clone());
    let emptied = new.elr.is_empty() && new.isr.len() >= min_insync_replicas;
    if by_rule.elr != new.elr && !(emptied && new.leader_epoch == old.leader_epoch) {
        return Err(
            "a replica that leaves the ISR must join the ELR, and only the leader may empty the ELR, once the ISR \
             has min.insync.replicas members",
        );
    }
    if new.leader_epoch == old.leader_epoch {
        return check_same_leader_epoch(old, new);
    }
    if new.leader_epoch < old.leader_epoch {
        return Err("the leader epoch must not decrease");
    }
    let Some(leader) = new.leader else {
        let taken_away = old.leader.is_some() && new.isr == old.isr;
        return if taken_away {
            Ok(())
        } else {
            Err("taking a partition offline must remove its leader and keep its ISR")
        };
    };
    check_election(old, new, leader)
}

/// Checks a transition within one leader epoch, where only the leader's ISR changes are allowed.
fn check_same_leader_epoch(old: &PartitionState, new: &PartitionState) -> Result<(), &'static str> {
    let Some(leader) = old.leader else {
        return Err("a partition without a leader changes only by election");
    };
    if new.leader != old.leader {
        return Err("a change of leader must raise the leader epoch");
    }
    if new.isr == old.isr && new.elr == old.elr {
        return Err("nothing changed");
    }
    if new.in_isr(leader) != old.in_isr(leader) {
        return Err("a leader must not change or remove its own ISR entry");
    }
    Ok(())
}

/// Checks that the change from `old` to `new` is a legal election of `leader`. An election from the ISR keeps
/// the ISR, and an election from the ELR makes the leader the only ISR member. The leader's entry keeps its
/// log generation, except that a recovery election (rule 8) may give it a newer generation of the same disk.
fn check_election(old: &PartitionState, new: &PartitionState, leader: i32) -> Result<(), &'static str> {
    let Some(now) = new.in_isr(leader) else { return Err("the leader is not in the ISR") };
    let others =
        |state: &PartitionState| state.isr.iter().filter(|m| m.broker != leader).copied().collect::<Vec<_>>();
    let before = match (old.in_isr(leader), old.in_elr(leader)) {
        (Some(before), _) if others(old) == others(new) => before,
        (None, Some(before)) if others(new).is_empty() => before,
        (None, None) if old.is_unproven() && others(new).is_empty() => return Ok(()),
        (None, None) => return Err("the new leader must have been in the ISR or the ELR"),
        _ => return Err("an election must keep the ISR, or reduce it to a leader from the ELR"),
    };
    let recovered = now.disk == before.disk && now.unclean_starts > before.unclean_starts;
    if now == before || recovered {
        Ok(())
    } else {
        Err("the new leader's log generation does not match its previous ISR or ELR entry")
    }
}
