//! Applies `milena.acks.mode` to a replica: which writes wait for all in-sync replicas, and when the log syncs every
//! write (safety rule 30).

use std::sync::{Arc, atomic::Ordering};

use milena_config::{AcksMode, TopicConfig};
use milena_replication::BrokerZones;
use milena_storage::{Log, LogConfig, LogReader};

use super::{Acks, Partition, Waiter};

/// The value of `flush.messages` that syncs every write.
const EVERY_WRITE: i64 = 1;

/// Returns the offset below which the log is on disk.
pub(super) fn synced_end(reader: &LogReader) -> i64 {
    reader.durable_end(EVERY_WRITE)
}

impl Partition {
    /// Returns the replicas that must have a write whose Produce request has this value of `acks`.
    pub fn required_acks(&self, acks: i16) -> Acks {
        match acks {
            -1 => Acks::All,
            1 if self.config.load().acks_mode == AcksMode::Durable => Acks::All,
            _ => Acks::Leader,
        }
    }

    /// Makes the replica sync every write unless its ISR spans two of these `zones`, if `milena.acks.mode` requires
    /// that. Call this before the first [`Partition::act_on`], and whenever the zones or the config have changed.
    pub fn set_zones(&self, zones: &BrokerZones) {
        let zones = (self.config.load().acks_mode == AcksMode::Durable).then_some(zones);
        let mut replica = self.replica.lock();
        if replica.zones() != zones {
            let moved = replica.set_zones(zones.cloned());
            self.publish(&replica, moved);
            drop(replica);
            self.update_sync_mode();
        }
    }

    /// Waits until the log has no outstanding sync, or has failed.
    pub async fn wait_for_sync(&self) {
        let waiter = Arc::<Waiter>::default();
        while self.waits_for_disk(&waiter) {
            waiter.woken().await;
        }
    }

    /// Returns the config for this replica's log.
    pub(super) fn log_config(&self, config: &TopicConfig) -> Arc<LogConfig> {
        let mut log = self.mirroring.log_config(config);
        if self.syncs_every_write.load(Ordering::Acquire) {
            Arc::make_mut(&mut log).flush_messages = EVERY_WRITE;
        }
        log
    }

    /// Like [`Partition::apply_sync_mode`], but takes the log's lock, and only if the mode has changed.
    pub(super) fn update_sync_mode(&self) {
        let is_current = {
            let replica = self.replica.lock();
            replica.must_sync() == self.syncs_every_write.load(Ordering::Acquire)
        };
        if !is_current {
            self.with_log(|log| self.apply_sync_mode(log));
        }
    }

    /// Starts or stops syncing every write, as the replication state machine requires. A leader's state machine
    /// already commits only synced records, so a late call delays writes but does not endanger them.
    pub(super) fn apply_sync_mode(&self, log: &mut Log) {
        let has_changed = {
            let replica = self.replica.lock();
            let must_sync = replica.must_sync();
            self.syncs_every_write.swap(must_sync, Ordering::AcqRel) != must_sync
        };
        if has_changed {
            log.set_config(self.log_config(&self.config.load()));
            // The log may be idle, and its committed records may now be in one zone only.
            log.request_flush();
            self.advance();
            self.flush_waiters.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_config::{BrokerConfig, Values};
    use milena_replication::{FollowerFetch, Outcome, PeerHealth, Source};

    use super::*;
    use crate::testing::{ME, leads_in, one_record};

    const OTHER: &str = "1.00000002-0";

    fn act_on(partition: &Partition, leader: i32, partition_epoch: i32, isr: &[&str]) {
        let (isr, epoch) = (isr.join(","), 6 + leader);
        let state = format!(
            "replicas=0,1 leader={leader} leaderEpoch={epoch} partitionEpoch={partition_epoch} isr={isr} elr="
        );
        partition.act_on(&state.parse().unwrap(), Source::Store);
    }

    fn two_zones() -> BrokerZones {
        [(0, "a".into()), (1, "b".into())].into_iter().collect()
    }

    fn syncs(partition: &Partition) -> bool {
        partition.with_log(|log| log.config().flush_messages).unwrap() == 1
    }

    fn set_mode(partition: &Partition, mode: &str) {
        let own = [("milena.acks.mode".to_owned(), mode.into())].into();
        partition.set_config(TopicConfig::resolve(&BrokerConfig::new(Values::default()), &own).into());
        partition.set_zones(&two_zones());
    }

    /// Syncs the log. It is in no data directory, so it has no flush thread.
    fn flush(partition: &Partition) {
        partition.with_log(Log::flush).unwrap().unwrap();
        partition.flushed();
    }

    #[test]
    fn shrink_to_one_zone_commits_only_synced_records() {
        let dir = tempfile::tempdir().unwrap();
        let partition = leads_in(dir.path(), 4);
        act_on(&partition, 0, 10, &[ME, OTHER]);
        partition.set_zones(&two_zones());
        let write = || partition.write_test_batch(&one_record()).unwrap();
        let (replicated, unreplicated) = (write(), write());
        let fetch =
            FollowerFetch { replica: OTHER.parse().unwrap(), leader_epoch: 6, offset: 2, last_epoch: 6 };
        partition.serve_follower_with_committed(&fetch, 0);
        assert_eq!(
            (partition.acknowledgement(&replicated, Acks::All), syncs(&partition)),
            (Some(Ok(())), false)
        );

        let shrink = partition.propose(10_000, |_| PeerHealth::Dead).unwrap();
        assert!(syncs(&partition), "the change may be stored at any time");
        partition.answered(&shrink, Outcome::Succeeded);
        assert_eq!(partition.acknowledgement(&unreplicated, Acks::All), None);
        flush(&partition);
        assert_eq!(partition.acknowledgement(&unreplicated, Acks::All), Some(Ok(())));

        act_on(&partition, 0, 20, &[ME, OTHER]);
        assert!(!syncs(&partition));
    }

    #[test]
    fn follower_in_one_zone_syncs_before_it_fetches() {
        let dir = tempfile::tempdir().unwrap();
        let (partition, waiter) = (leads_in(dir.path(), 4), Arc::default());
        act_on(&partition, 1, 10, &[ME, OTHER]);
        partition.set_zones(&two_zones());
        assert!(!partition.waits_for_disk(&waiter));
        partition.set_zones(&[(0, "a".into()), (1, "a".into())].into_iter().collect());
        assert!(partition.waits_for_disk(&waiter));
        flush(&partition);
        assert!(!partition.waits_for_disk(&waiter));
    }

    #[test]
    fn deletion_is_reported_after_its_sync() {
        let dir = tempfile::tempdir().unwrap();
        let (partition, waiter) = (leads_in(dir.path(), 4), Arc::default());
        set_mode(&partition, "durable");
        partition.write_test_batch(&one_record()).unwrap();
        flush(&partition);
        partition.delete_records(1).unwrap();
        assert_eq!(partition.low_watermark(|_| false), 0);
        assert!(partition.waits_for_disk(&waiter), "a follower's next fetch reports its log start offset");
        flush(&partition);
        assert_eq!(partition.low_watermark(|_| false), 1);
        assert!(!partition.waits_for_disk(&waiter));

        set_mode(&partition, "kafka");
        partition.delete_records(2).unwrap();
        assert_eq!(partition.low_watermark(|_| false), 2);
        assert!(!partition.waits_for_disk(&waiter));
    }

    #[test]
    fn kafka_mode_releases_waiting_writes_and_restores_acks_1() {
        let dir = tempfile::tempdir().unwrap();
        let partition = leads_in(dir.path(), 4);
        let required = || [0, 1, -1].map(|acks| partition.required_acks(acks));
        set_mode(&partition, "durable");
        let produced = partition.write_test_batch(&one_record()).unwrap();
        assert_eq!(partition.acknowledgement(&produced, Acks::All), None);
        assert_eq!((required(), syncs(&partition)), ([Acks::Leader, Acks::All, Acks::All], true));
        set_mode(&partition, "kafka");
        assert_eq!(partition.acknowledgement(&produced, Acks::All), Some(Ok(())));
        assert_eq!((required(), syncs(&partition)), ([Acks::Leader, Acks::Leader, Acks::All], false));
    }
}
