//! Deprecated methods. Aliases of types and functions are in the modules that export them.

use crate::partition::{PartitionState, TransitionError};
use crate::{KafkaTopic, KafkaUser};

#[allow(deprecated)]
impl PartitionState {
    /// The former name of [`Self::restore_above`].
    ///
    /// # Errors
    /// [`TransitionError::EpochsUsedUp`].
    #[deprecated(note = "renamed to `restore_above`")]
    pub fn put_back(&self, seen: impl IntoIterator<Item = (i32, i32)>) -> Result<Self, TransitionError> {
        self.restore_above(seen)
    }

    /// Returns whether the ISR has `dead` followers, and can lose them without needing the ELR.
    #[deprecated(note = "only leaders remove ISR members; use `change_isr`")]
    #[must_use]
    pub fn can_remove_dead(&self, dead: impl Fn(i32) -> bool, min_insync_replicas: usize) -> bool {
        let stay = self.isr.iter().filter(|member| !dead(member.broker)).count();
        let leader_stays = self.leader.is_some_and(|leader| !dead(leader));
        leader_stays && self.elr.is_empty() && stay < self.isr.len() && stay >= min_insync_replicas
    }

    /// Removes the `dead` members if [`Self::can_remove_dead`] allows it, and raises no epoch.
    #[deprecated(note = "only leaders remove ISR members; use `change_isr`")]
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
    #[deprecated(note = "only leaders remove ISR members; use `change_isr`")]
    pub fn remove_dead(
        &self,
        dead: impl Fn(i32) -> bool,
        min_insync_replicas: usize,
    ) -> Result<Self, TransitionError> {
        if !self.can_remove_dead(&dead, min_insync_replicas) {
            return Err(TransitionError::Nothing);
        }
        let isr = self.clone().without_dead(dead, min_insync_replicas).isr;
        self.change_isr(self.leader_epoch, isr, min_insync_replicas)
    }

    /// The former name of [`Self::can_remove_dead`].
    #[deprecated(note = "renamed to `can_remove_dead`")]
    #[must_use]
    pub fn can_do_without(&self, dead: impl Fn(i32) -> bool, min_insync_replicas: usize) -> bool {
        self.can_remove_dead(dead, min_insync_replicas)
    }

    /// The former name of [`Self::without_dead`].
    #[deprecated(note = "renamed to `without_dead`")]
    #[must_use]
    pub fn doing_without(self, dead: impl Fn(i32) -> bool, min_insync_replicas: usize) -> Self {
        self.without_dead(dead, min_insync_replicas)
    }

    /// The former name of [`Self::is_target_in_sync`].
    #[deprecated(note = "renamed to `is_target_in_sync`")]
    #[must_use]
    pub fn has_arrived(&self) -> bool {
        self.is_target_in_sync()
    }

    /// The former name of [`Self::default_min_in_sync`].
    #[deprecated(note = "renamed to `default_min_in_sync`")]
    #[must_use]
    pub fn usual_min_in_sync(&self, usual: usize) -> usize {
        self.default_min_in_sync(usual)
    }
}

impl KafkaTopic {
    /// The former name of [`Self::unapplied_spec`].
    #[deprecated(note = "renamed to `unapplied_spec`")]
    #[must_use]
    pub fn not_followed(&self, partitions: i32) -> Option<(&'static str, String)> {
        self.unapplied_spec(partitions)
    }
}

impl KafkaUser {
    /// The former name of [`Self::unapplied_spec`].
    #[deprecated(note = "renamed to `unapplied_spec`")]
    #[must_use]
    pub fn not_followed(&self) -> Option<String> {
        self.unapplied_spec()
    }
}
