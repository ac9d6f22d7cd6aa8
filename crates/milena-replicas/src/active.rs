//! Tracks the replicas that need periodic ISR checks, so that the checks skip idle partitions.
//!
//! Only a change of a replica's state machine can make a check necessary. Every mutable access to the state
//! machine therefore adds the replica to its broker's [`ActiveList`], and callers have nothing to remember.

use std::{
    ops::{Deref, DerefMut},
    sync::{Arc, Weak},
};

use milena_replication::Replica;
use parking_lot::Mutex;

use crate::Partition;

/// A broker's active replicas. Its locks are taken after a replication lock.
#[derive(Default)]
pub(super) struct ActiveList {
    active: Mutex<Vec<Weak<Partition>>>,
    /// The replicas that have resigned because they lacked committed records. Some may have caught up since.
    resigned: Mutex<Vec<Weak<Partition>>>,
}

impl ActiveList {
    /// Makes `partition` report its changes to this list instead of any other. It starts as active.
    pub(crate) fn track(self: &Arc<Self>, partition: &Arc<Partition>) {
        let mut tracked = partition.replica.lock();
        if tracked.list.as_ptr() != Arc::as_ptr(self) {
            tracked.list = Arc::downgrade(self);
            tracked.partition = Arc::downgrade(partition);
            tracked.is_listed = false;
            tracked.mark_active();
        }
    }

    /// Returns the replicas whose state machine may have changed since the previous call, and the leaders that need
    /// an ISR check or are being reassigned. Only those leaders stay in the list.
    pub(crate) fn take(&self) -> Vec<Arc<Partition>> {
        let listed = std::mem::take(&mut *self.active.lock());
        let active: Vec<_> = listed.iter().filter_map(Weak::upgrade).collect();
        active.iter().for_each(|partition| partition.replica.lock().visit());
        active
    }

    /// Returns the replicas that must not lead because they lack committed records.
    pub(crate) fn incomplete(&self) -> Vec<Arc<Partition>> {
        let resigned: Vec<_> = self.resigned.lock().iter().filter_map(Weak::upgrade).collect();
        resigned.into_iter().filter(|partition| partition.replica.lock().is_incomplete()).collect()
    }
}

/// A replication state machine that adds its partition to an [`ActiveList`] when it is borrowed mutably.
pub(super) struct TrackedReplica {
    replica: Replica,
    partition: Weak<Partition>,
    list: Weak<ActiveList>,
    /// Whether the partition is in the list. A busy partition thus takes the list's lock once per
    /// [`ActiveList::take`], not once per append.
    is_listed: bool,
}

impl TrackedReplica {
    /// Wraps `replica`. Changes are reported from [`ActiveList::track`] on.
    pub(crate) fn new(replica: Replica) -> TrackedReplica {
        TrackedReplica { replica, partition: Weak::new(), list: Weak::new(), is_listed: false }
    }

    /// Makes [`ActiveList::incomplete`] check this replica.
    pub(crate) fn mark_resigned(&self) {
        if let Some(list) = self.list.upgrade() {
            let mut resigned = list.resigned.lock();
            resigned.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&self.partition));
            resigned.push(self.partition.clone());
        }
    }

    fn mark_active(&mut self) {
        if !self.is_listed
            && let Some(list) = self.list.upgrade()
        {
            list.active.lock().push(self.partition.clone());
            self.is_listed = true;
        }
    }

    /// Handles the partition's removal from the list, and adds it again if it needs further checks.
    fn visit(&mut self) {
        let leader = self.replica.leader();
        self.is_listed = false;
        if leader.is_some_and(|leader| leader.needs_isr_check() || leader.state().is_reassigning()) {
            self.mark_active();
        }
    }
}

impl Deref for TrackedReplica {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl DerefMut for TrackedReplica {
    fn deref_mut(&mut self) -> &mut Replica {
        self.mark_active();
        &mut self.replica
    }
}

#[cfg(test)]
mod tests {
    use milena_crds::partition::PartitionState;
    use milena_replication::{FollowerFetch, Outcome, PeerHealth, Source};

    use super::*;
    use crate::{
        Hosted, HostedTopic,
        testing::{ME, leads, one_record},
    };

    const OTHER: &str = "1.00000002-0";

    fn state(epoch: i32, isr: &str) -> PartitionState {
        let text =
            format!("replicas=0,1 leader=0 leaderEpoch={epoch} partitionEpoch={epoch}0 isr={isr} elr=");
        text.parse().unwrap()
    }

    fn fetch(partition: &Partition, offset: i64, last_epoch: i32) {
        let (replica, leader_epoch) = (OTHER.parse().unwrap(), partition.state().leader_epoch);
        partition
            .serve_follower_with_committed(&FollowerFetch { replica, leader_epoch, offset, last_epoch }, 0);
    }

    /// Returns the number of replicas that each of the next 3 periodic checks visits.
    fn visits(hosted: &Hosted) -> [usize; 3] {
        [(); 3].map(|()| hosted.take_active().len())
    }

    /// Returns a broker's replicas with one idle leader, which is the only ISR member.
    fn idle_leader() -> (Hosted, Arc<Partition>) {
        let (mut hosted, partition) = (Hosted::default(), leads(4).share());
        let open = [(0, partition.clone())].into();
        hosted.put(partition.topic_id, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
        assert_eq!(visits(&hosted), [1, 0, 0]);
        (hosted, partition)
    }

    #[test]
    fn reads_do_not_make_a_replica_active() {
        let (hosted, partition) = idle_leader();
        assert_eq!((partition.replication_lag(), partition.spare_in_sync()), (0, Some(0)));
        assert_eq!(visits(&hosted), [0, 0, 0]);
    }

    #[test]
    fn leader_is_active_while_an_isr_member_lags() {
        let (hosted, partition) = idle_leader();
        partition.act_on(&state(6, &format!("{ME},{OTHER}")), Source::Store);
        assert_eq!(visits(&hosted), [1, 1, 1], "the follower has not fetched in this epoch");
        fetch(&partition, 1, 2);
        assert_eq!(visits(&hosted), [1, 0, 0]);
        for _ in 0..2 {
            partition.write_test_batch(&one_record()).unwrap();
        }
        assert_eq!(visits(&hosted), [1, 1, 1]);
        fetch(&partition, 3, 6);
        assert_eq!(visits(&hosted), [1, 0, 0]);
    }

    #[test]
    fn leader_is_active_until_a_caught_up_follower_has_joined() {
        let (hosted, partition) = idle_leader();
        fetch(&partition, 1, 2);
        assert_eq!(visits(&hosted), [1, 1, 1]);
        let change = partition.propose(i64::MAX, |_| PeerHealth::Well).unwrap();
        assert_eq!(visits(&hosted), [1, 0, 0], "thousands of changes can wait for the control plane");
        partition.answered(&change, Outcome::Succeeded);
        assert_eq!(visits(&hosted), [1, 0, 0]);
    }

    #[test]
    fn leader_is_active_while_a_change_needs_a_retry() {
        let (hosted, partition) = idle_leader();
        partition.act_on(&state(6, &format!("{ME},{OTHER}")), Source::Store);
        fetch(&partition, 1, 2);
        let removal = partition.propose(i64::MAX, |_| PeerHealth::Dead).unwrap();
        assert_eq!(visits(&hosted), [1, 0, 0]);
        partition.answered(&removal, Outcome::Unknown);
        assert_eq!(visits(&hosted), [1, 1, 1]);
    }

    #[test]
    fn leader_is_active_during_a_reassignment() {
        let (hosted, partition) = idle_leader();
        let mut reassigning = state(6, ME);
        reassigning.adding = [1].into_iter().collect();
        partition.act_on(&reassigning, Source::Store);
        assert!(!partition.needs_isr_check() && partition.bytes_to_send() > 0);
        assert_eq!(visits(&hosted), [1, 1, 1]);
    }

    #[test]
    fn removed_topic_is_skipped_until_it_returns() {
        let (mut hosted, partition) = idle_leader();
        let topic = hosted.remove(partition.topic_id).unwrap();
        fetch(&partition, 1, 2);
        assert_eq!(visits(&hosted), [0, 0, 0]);
        hosted.put(partition.topic_id, topic);
        assert_eq!(visits(&hosted), [1, 1, 1]);
    }
}
