//! Unclean elections, which elect a replica whose current generation is in neither ISR nor ELR. They may lose
//! acknowledged records, so they run only if a user or a config requests them.

use super::{Generation, Member, PartitionState, TransitionError};

impl PartitionState {
    /// Elects `broker` regardless of its log. It becomes the only ISR member, and the ELR is cleared. The
    /// other replicas truncate their logs to match.
    ///
    /// # Errors
    /// [`TransitionError::NotEligible`] if `broker` is not a replica.
    pub fn elect_unclean(&self, broker: i32, generation: Generation) -> Result<Self, TransitionError> {
        if !self.replicas.contains(&broker) {
            return Err(TransitionError::NotEligible(broker));
        }
        let above = |epoch: i32| epoch.checked_add(1).ok_or(TransitionError::EpochsUsedUp);
        Ok(Self {
            leader: Some(broker),
            leader_epoch: above(self.leader_epoch)?,
            partition_epoch: above(self.partition_epoch)?,
            isr: vec![Member { broker, generation }],
            elr: Vec::new(),
            ..self.clone()
        })
    }

    /// Returns whether `self` can follow `old` by an unclean election.
    #[must_use]
    pub fn is_unclean_successor_of(&self, old: &Self) -> bool {
        let leads = |leader| self.isr.first().filter(|member| member.broker == leader);
        let again = self.leader.and_then(leads).and_then(|m| old.elect_unclean(m.broker, m.generation).ok());
        again.as_ref() == Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::super::check_transition;
    use super::*;

    #[test]
    fn unclean_leader_becomes_the_only_member() {
        let text =
            "replicas=0,1,2 leader=none leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-0 elr=1.0000000b-0";
        let old: PartitionState = text.parse().unwrap();
        let generation = Generation { disk: 0xc, unclean_starts: 2 };
        let new = old.elect_unclean(2, generation).unwrap();
        let expected = "replicas=0,1,2 leader=2 leaderEpoch=4 partitionEpoch=6 isr=2.0000000c-2 elr=";
        assert_eq!(new.to_string(), expected);
        assert!(new.is_unclean_successor_of(&old) && check_transition(&old, &new, 1).is_err());
        assert!(!old.is_unclean_successor_of(&new));
        assert_eq!(old.elect_unclean(7, generation), Err(TransitionError::NotEligible(7)));
    }
}
