//! Pauses the appends of producers before a planned election (safety rule 11).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use milena_replication::Leader;
use tokio::time::timeout;

use super::{Partition, Waiter};
use crate::clock;

impl Partition {
    /// Defers the appends of producers for `duration`, or until the leadership ends. Returns false unless this
    /// broker leads in `leader_epoch`.
    pub fn pause_appends(&self, leader_epoch: i32, duration: Duration) -> bool {
        let mut replica = self.replica.lock();
        let Some(leader) = replica.leader_mut().filter(|leader| leader.epoch() == leader_epoch) else {
            return false;
        };
        let duration_ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        leader.pause_appends(clock::steady_ms().saturating_add(duration_ms));
        true
    }

    /// Ends the pause early.
    pub fn resume_appends(&self) {
        if let Some(leader) = self.replica.lock().leader_mut() {
            leader.resume_appends();
        }
        self.waiters.wake();
    }

    /// Returns whether appends are paused.
    pub fn is_paused(&self) -> bool {
        self.remaining_pause().is_some()
    }

    /// Waits until appends are no longer paused, because the pause is over or another broker leads.
    pub async fn until_unpaused(&self) {
        let waiter = Arc::<Waiter>::default();
        loop {
            self.waiters.add(&waiter);
            let Some(remaining) = self.remaining_pause() else { return };
            let _ = timeout(remaining, waiter.woken()).await;
        }
    }

    /// Returns whether an append from before the pause may still be committed. This never waits for the disk.
    pub fn awaits_commit(&self) -> bool {
        // A mirror keeps appending, and the next leader copies the same records again.
        if !self.is_leader() || self.is_mirrored() {
            return false;
        }
        // An append that began before the pause holds the log's lock until the leader has counted its records.
        let Some(_log) = self.log.try_lock_until(Instant::now()) else { return true };
        self.replica.lock().leader().is_some_and(Leader::awaits_commit)
    }

    fn remaining_pause(&self) -> Option<Duration> {
        let remaining_ms = self.replica.lock().leader()?.remaining_pause_ms(clock::steady_ms())?;
        Some(Duration::from_millis(remaining_ms.unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use kafka_protocol::ResponseError;
    use milena_replication::{FollowerFetch, Source};

    use super::*;
    use crate::{
        Acks, Append, Deferral, PartitionError, ProduceVersion, Produced,
        testing::{ME, TEST_TIMEOUT, leads, one_record},
    };

    const OTHER: &str = "1.00000002-0";

    fn elect(partition: &Partition, leader: i32, epoch: i32) {
        let state = format!(
            "replicas=0,1 leader={leader} leaderEpoch={epoch} partitionEpoch={epoch}0 isr={ME},{OTHER} elr="
        );
        partition.act_on(&state.parse().unwrap(), Source::Store);
    }

    fn leads_with_follower() -> Partition {
        let partition = leads(4);
        elect(&partition, 0, 6);
        partition
    }

    fn produce(partition: &Partition) -> Result<Produced, PartitionError> {
        partition.append(Append::new(one_record(), Acks::All, ProduceVersion(9)))
    }

    fn replicate(partition: &Partition, offset: i64) {
        let fetch = FollowerFetch { replica: OTHER.parse().unwrap(), leader_epoch: 6, offset, last_epoch: 6 };
        partition.serve_follower_with_committed(&fetch, 0);
    }

    #[tokio::test]
    async fn handover_commits_earlier_appends_and_defers_later_ones() {
        let partition = leads_with_follower();
        let earlier = produce(&partition).unwrap();
        assert!(!partition.pause_appends(5, TEST_TIMEOUT) && !partition.is_paused());
        assert!(partition.pause_appends(6, TEST_TIMEOUT));
        assert_eq!(produce(&partition).unwrap_err().deferral, Some(Deferral::Handover));
        assert!(partition.awaits_commit());
        replicate(&partition, 2);
        assert!(!partition.awaits_commit());

        let mut unpaused = pin!(partition.until_unpaused());
        assert!(poll!(&mut unpaused).is_pending());
        elect(&partition, 1, 7);
        assert!(poll!(&mut unpaused).is_ready());
        assert_eq!(produce(&partition).unwrap_err().leader, Some((1, 7)));
        assert_eq!(partition.acknowledgement(&earlier, Acks::All), Some(Ok(())));
    }

    #[test]
    fn former_leader_acknowledges_only_what_it_committed() {
        let partition = leads_with_follower();
        let committed = produce(&partition).unwrap();
        let uncommitted = produce(&partition).unwrap();
        replicate(&partition, 2);
        elect(&partition, 1, 7);
        let code = |produced| partition.acknowledgement(produced, Acks::All).unwrap().err().map(|it| it.code);
        assert_eq!([&committed, &uncommitted].map(code), [None, Some(ResponseError::NotLeaderOrFollower)]);
    }

    #[tokio::test]
    async fn pause_ends_without_an_election() {
        let partition = leads_with_follower();
        partition.pause_appends(6, Duration::from_millis(5));
        partition.until_unpaused().await;
        produce(&partition).unwrap();

        partition.pause_appends(6, TEST_TIMEOUT);
        let mut unpaused = pin!(partition.until_unpaused());
        assert!(poll!(&mut unpaused).is_pending());
        partition.resume_appends();
        assert!(poll!(&mut unpaused).is_ready());
        produce(&partition).unwrap();
    }

    #[test]
    fn append_in_progress_counts_as_uncommitted() {
        let partition = leads(4);
        assert!(!partition.awaits_commit());
        let _appending = partition.log.lock();
        assert!(partition.awaits_commit());
    }
}
