//! Rule 7: a broker that is believed dead leaves the in-sync replicas with the write that elects others, where the leader can
//! do without it. So a broker's death costs one write for each KafkaPartitions object, and acks=all goes on at once.

use std::collections::BTreeMap;

use milena_crds::partition::{Generation, PartitionKey, PartitionState};

use crate::broker::Liveness;
use crate::controller::Controller;

impl Controller {
    /// Brokers that have just said that they run, with the generation of their logs. It counts for the next plan alone:
    /// a broker that leads by it has the log that its entry names, and what a Lease says of that may be old.
    pub fn confirm_alive(&mut self, confirmed: BTreeMap<i32, Generation>) {
        self.confirmed = confirmed;
    }

    fn is_dead(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_none_or(|broker| broker.liveness == Liveness::Dead)
    }

    /// How many in-sync replicas have to stay where some are dead and the leader has said that it runs; `None` where none is
    /// to leave.
    fn to_stay(&self, key: PartitionKey, state: &PartitionState) -> Option<usize> {
        let leader = state.leader?;
        let confirmed = self.confirmed.get(&leader).copied();
        let leaves = state.isr.iter().any(|member| self.is_dead(member.broker));
        (leaves && confirmed.is_some() && confirmed == state.in_isr(leader))
            .then(|| state.needed_in_sync(self.min_in_sync(key, state)))
    }

    /// What an election has led to, without the dead.
    pub(crate) fn without_dead(&self, key: PartitionKey, next: PartitionState) -> PartitionState {
        match self.to_stay(key, &next) {
            Some(stay) => next.doing_without(|id| self.is_dead(id), stay),
            None => next,
        }
    }

    /// The state without the dead, where the leader stays; `None` where none leaves.
    pub(crate) fn remove_dead(&self, key: PartitionKey, state: &PartitionState) -> Option<PartitionState> {
        let stay = self.to_stay(key, state)?;
        state.remove_dead(|id| self.is_dead(id), stay).ok()
    }
}
