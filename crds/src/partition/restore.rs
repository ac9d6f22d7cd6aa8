//! Ordering of partition states, and recovery of the newest state after an etcd restore (rule 13).

use super::{PartitionState, TransitionError};

/// A broker's locally saved copy of a partition's state. The operator collects these after an etcd restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RememberedState {
    /// The newest partition state that the broker has saved, if any. A broker saves each state before it acts
    /// on it.
    pub state: Option<PartitionState>,
    /// The highest leader epoch that the broker has fenced. From now on it rejects this epoch and all lower
    /// ones.
    pub refuses: i32,
}

impl PartitionState {
    /// Returns the leader epoch and the partition epoch.
    #[must_use]
    pub fn epochs(&self) -> (i32, i32) {
        (self.leader_epoch, self.partition_epoch)
    }

    /// Returns whether this state equals `known` or can follow it. Every change raises the partition epoch,
    /// and none lowers the leader epoch, so `false` means that the state was rolled back.
    #[must_use]
    pub fn is_successor_of(&self, known: &Self) -> bool {
        self == known
            || (self.leader_epoch >= known.leader_epoch && self.partition_epoch > known.partition_epoch)
    }

    /// Returns this state without a leader and with raised epochs, so that brokers accept it as the newest
    /// state. The epochs exceed this state's and every (leader epoch, partition epoch) pair in `seen`.
    ///
    /// # Errors
    /// [`TransitionError::EpochsUsedUp`].
    pub fn restore_above(&self, seen: impl IntoIterator<Item = (i32, i32)>) -> Result<Self, TransitionError> {
        let highest = |(leader, partition): (i32, i32), (other_leader, other_partition): (i32, i32)| {
            (leader.max(other_leader), partition.max(other_partition))
        };
        let (leader_epoch, partition_epoch) = seen.into_iter().fold(self.epochs(), highest);
        let above = |epoch: i32| epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp);
        Ok(Self {
            leader: None,
            leader_epoch: above(leader_epoch)?,
            partition_epoch: above(partition_epoch)?,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(leader_epoch: i32, partition_epoch: i32, isr: &str) -> PartitionState {
        let text = format!(
            "replicas=0,1 leader=0 leaderEpoch={leader_epoch} partitionEpoch={partition_epoch} isr={isr} elr="
        );
        text.parse().unwrap()
    }

    #[test]
    fn a_change_raises_the_partition_epoch_and_never_lowers_the_leader_epoch() {
        let known = state(3, 5, "0.0000000a-0");
        assert!(known.is_successor_of(&known));
        for (leader, partition, newer) in
            [(3, 6, true), (4, 6, true), (9, 90, true), (2, 9, false), (4, 5, false), (4, 4, false)]
        {
            assert_eq!(state(leader, partition, "0.0000000a-0").is_successor_of(&known), newer);
        }
        // Two states with the same epochs but different ISRs have diverged from a common older state, so
        // neither is a successor of the other.
        assert!(!state(3, 5, "0.0000000a-0,1.0000000b-0").is_successor_of(&known));
    }

    #[test]
    fn restored_state_is_newer_than_all_seen_states() {
        let newest = state(7, 12, "0.0000000a-0");
        let back = newest.restore_above([(3, 20), (9, 1)]).unwrap();
        assert_eq!(
            back.to_string(),
            "replicas=0,1 leader=none leaderEpoch=10 partitionEpoch=21 isr=0.0000000a-0 elr="
        );
        assert!(back.is_successor_of(&newest) && back.is_successor_of(&state(9, 20, "0.0000000a-1")));
        assert_eq!(newest.restore_above([(i32::MAX, 0)]), Err(TransitionError::EpochsUsedUp));
    }
}
