//! Partition reassignment (KIP-455): new replicas are added and join the ISR before old replicas are removed.
//!
//! During a reassignment, a partition has both sets of replicas. The operator starts or retargets it. The
//! leader completes it, because only a leader removes members (rule 7). Removing a replica raises the leader
//! epoch, so nothing that the broker reported earlier counts if it becomes a replica again (rule 14).

use super::{Member, PartitionState, TransitionError};

impl PartitionState {
    /// Returns whether a reassignment is in progress.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas after the reassignment.
    #[must_use]
    pub fn target(&self) -> Vec<i32> {
        without(&self.replicas, &self.removing)
    }

    /// Returns the replicas before the reassignment.
    #[must_use]
    pub fn original(&self) -> Vec<i32> {
        without(&self.replicas, &self.adding)
    }

    /// Returns the effective `min.insync.replicas`, capped at the replica count. Replicas that are being
    /// added do not count, so a reassignment never blocks writes.
    #[must_use]
    pub fn needed_in_sync(&self, min_insync_replicas: usize) -> usize {
        min_insync_replicas.min(self.replicas.len().saturating_sub(self.adding.len()))
    }

    /// Returns `min.insync.replicas` for a topic that does not set it. This is the cluster default `cluster_default`,
    /// capped at the replica count minus 1 (but at least 1), so that writes continue while one replica is
    /// down.
    #[must_use]
    pub fn default_min_in_sync(&self, cluster_default: usize) -> usize {
        let replicas = self.replicas.len().saturating_sub(self.adding.len());
        cluster_default.min(replicas.saturating_sub(1)).max(1)
    }

    /// Returns whether a reassignment is in progress and all target replicas are in the ISR.
    #[must_use]
    pub fn is_target_in_sync(&self) -> bool {
        self.is_reassigning() && self.target().iter().all(|id| self.in_isr(*id).is_some())
    }

    /// Starts or retargets a reassignment to `target`, in order of preference as leader.
    ///
    /// A replica that an earlier target added and `target` omits is removed immediately if it is in neither
    /// ISR nor ELR, which raises the leader epoch. Otherwise it is removed on completion. Reordering the same
    /// replicas takes effect immediately.
    ///
    /// # Errors
    /// [`TransitionError::Invalid`] if `target` is not a valid replica list, [`TransitionError::Nothing`] if it is
    /// already the target.
    pub fn reassign(&self, target: &[i32]) -> Result<Self, TransitionError> {
        if target.is_empty() {
            return Err(TransitionError::Invalid("a partition needs a replica"));
        }
        if target == self.target() {
            return Err(TransitionError::Nothing);
        }
        let original = self.original();
        let counts = |id: &i32| self.in_isr(*id).or(self.in_elr(*id)).is_some();
        let stays = |id: &&i32| !target.contains(id) && (original.contains(id) || counts(id));
        let removing: Vec<i32> = self.replicas.iter().filter(stays).copied().collect();
        let mut next = self.bump()?;
        next.adding = without(target, &original);
        next.replicas = target.iter().chain(&removing).copied().collect();
        next.removing = removing;
        if self.replicas.iter().any(|id| !next.replicas.contains(id)) {
            next.raise_leader_epoch()?;
        }
        next.sort_members();
        next.checked()
    }

    /// Completes the reassignment by removing the old replicas from the replicas and the ISR. The leader
    /// makes this change in its own epoch, and continues in the next epoch if a replica is removed.
    ///
    /// # Errors
    /// [`TransitionError::Nothing`] if there is no reassignment or a target replica is out of sync,
    /// [`TransitionError::Invalid`] if the leader is being removed, [`TransitionError::LeaderEpoch`] if the leader
    /// has changed.
    pub fn complete(&self, leader_epoch: i32) -> Result<Self, TransitionError> {
        let leader = self.leader.ok_or(TransitionError::Offline)?;
        if leader_epoch != self.leader_epoch {
            return Err(TransitionError::LeaderEpoch { current: self.leader_epoch, claimed: leader_epoch });
        }
        if !self.is_target_in_sync() {
            return Err(TransitionError::Nothing);
        }
        if self.removing.contains(&leader) {
            return Err(TransitionError::Invalid("a leader removed itself"));
        }
        let stays = |member: &&Member| !self.removing.contains(&member.broker);
        let mut next = self.bump()?;
        next.replicas = self.target();
        next.isr = self.isr.iter().filter(stays).copied().collect();
        next.elr.clear();
        next.adding.clear();
        if !std::mem::take(&mut next.removing).is_empty() {
            next.raise_leader_epoch()?;
        }
        next.checked()
    }

    fn raise_leader_epoch(&mut self) -> Result<(), TransitionError> {
        self.leader_epoch = self.leader_epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp)?;
        Ok(())
    }

    /// Sorts ISR and ELR in replica order.
    pub(super) fn sort_members(&mut self) {
        let replicas = &self.replicas;
        let place = |member: &Member| replicas.iter().position(|id| *id == member.broker);
        self.isr.sort_by_key(place);
        self.elr.sort_by_key(place);
    }
}

/// Checks that `new` follows from `old` by starting, retargeting or completing a reassignment.
pub(super) fn check_reassignment(old: &PartitionState, new: &PartitionState) -> Result<(), &'static str> {
    let begun = old.reassign(&new.target());
    let ended = old.complete(old.leader_epoch);
    if begun.as_ref() == Ok(new) || ended.as_ref() == Ok(new) {
        return Ok(());
    }
    Err("the replica list may change only by starting a reassignment, or by completing it once all target \
         replicas are in sync")
}

fn without(all: &[i32], some: &[i32]) -> Vec<i32> {
    all.iter().filter(|id| !some.contains(id)).copied().collect()
}
