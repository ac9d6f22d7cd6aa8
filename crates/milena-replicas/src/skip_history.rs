//! Lets a new replica skip the records that the bucket has (safety rule 25).
//!
//! The leader shortens its log, and the new replica restarts at the new log start offset like any follower that fell
//! behind. That replica lacks the state of the producers that wrote before, so it fetches again only after it has
//! loaded their state from the bucket. It cannot join the ISR until then. A marker file keeps this across restarts.
//!
//! The replicas of later moves start at the shortened offset too. They wait only for their first attempt to load the
//! state, so that they can join while the bucket is down.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use milena_config::SkipHistory;
use milena_crds::partition::{Member, MoveRecord, PartitionState};
use milena_storage::{Log, StorageError};
use parking_lot::Mutex;
use tracing::warn;

use super::{Partition, Waiter};
use crate::{clock, write_times::WriteTimes};

const MARKER_FILE: &str = "skipped-history";

/// A copy of the log for which the leader may shorten it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCopy {
    /// A reassignment adds replicas.
    Move {
        /// The start of the move, in milliseconds since the Unix epoch.
        started_ms: i64,
    },
    /// This replica started with an empty log.
    Rebuild(Member),
}

/// What one replica knows about skipped history.
pub(super) struct SkipState {
    running_move: ArcSwapOption<MoveRecord>,
    /// Whether this replica has skipped history, and has not been in the ISR since.
    has_skipped: AtomicBool,
    /// Whether a load of the producer state has succeeded or failed since this replica was last in the ISR.
    has_tried_load: AtomicBool,
    write_times: Mutex<WriteTimes>,
}

impl SkipState {
    /// Returns the state of a log that was just opened.
    pub(super) fn of(log: &Log) -> SkipState {
        let has_skipped = log.log_start_offset() > 0 && log.dir().join(MARKER_FILE).exists();
        SkipState {
            running_move: ArcSwapOption::empty(),
            has_skipped: has_skipped.into(),
            has_tried_load: false.into(),
            write_times: Mutex::default(),
        }
    }
}

impl Partition {
    /// Applies the control plane's record of the partition's running move.
    pub fn observe_move(&self, record: Option<&MoveRecord>) {
        if self.skip.running_move.load().as_deref() != record {
            self.skip.running_move.store(record.cloned().map(Arc::new));
        }
    }

    /// Returns the copy for which this leader may shorten its log now, and the offset that it has reached.
    pub fn skippable_copy(&self) -> Option<(LogCopy, i64)> {
        if !self.may_have_skippable_copy() {
            return None;
        }
        let state = self.state();
        let log_start = self.reader().log_start_offset();
        if state.adding.is_empty() {
            let rebuilding = self.followers.rebuilding();
            let replica = self.replica.lock();
            let leader = replica.leader()?;
            // Two rebuilds at once do not qualify, because the other replicas must be in sync.
            let (member, log_end) = rebuilding
                .into_iter()
                .find_map(|rebuilt| leader.slowest_copy(|id| id == rebuilt, log_start))?;
            return Some((LogCopy::Rebuild(member), log_end));
        }
        let record = self.skip.running_move.load_full()?;
        if !record.is_running_in(&state) || !record.cause.may_skip_history() {
            return None;
        }
        let (_, log_end) =
            self.replica.lock().leader()?.slowest_copy(|id| state.adding.contains(&id), log_start)?;
        Some((LogCopy::Move { started_ms: record.started_ms }, log_end))
    }

    /// Records that the committed records have been written by now, if the log may ever be shortened.
    pub fn sample_write_time(&self) {
        if self.config.load().skip_history == SkipHistory::Never {
            return;
        }
        let truncations = self.reader().truncations();
        let end = self.high_watermark();
        self.skip.write_times.lock().record(clock::now_ms(), end, truncations);
    }

    /// Returns the offset of the first batch that may have been written at or after `since_ms`. That is at most the last
    /// committed batch, because followers prove with it that their logs match.
    ///
    /// # Errors
    /// A file or an index cannot be read.
    pub fn first_batch_written_since(&self, since_ms: i64) -> Result<i64, StorageError> {
        let reader = self.reader();
        let truncations = reader.truncations();
        let old_end = self.skip.write_times.lock().end_before(since_ms, truncations);
        reader.first_batch_written_since(since_ms, old_end, self.high_watermark())
    }

    fn may_have_skippable_copy(&self) -> bool {
        match self.config.load().skip_history {
            SkipHistory::Never => false,
            SkipHistory::Moves => !self.state.load().adding.is_empty(),
            SkipHistory::MovesAndRebuilds => true,
        }
    }

    /// Wakes the tiering task after a follower's first fetches, because they may allow it to shorten the log.
    pub(super) fn note_early_fetch(&self) {
        if let Some(archived) = self.archived()
            && self.may_have_skippable_copy()
        {
            archived.wake_keeper();
        }
    }

    /// Marks this follower before it discards its log to start at a later offset, if its leader may have shortened the
    /// log for it. A leader does not do that for an empty log.
    pub(super) fn mark_if_skipping(&self, log: &Log) {
        let state = self.state();
        let mode = self.config.load().skip_history;
        let may_skip = if state.adding.contains(&self.me.broker) {
            // The leader may know a record that this replica lacks, for example after a start from cached metadata.
            let record = self.skip.running_move.load_full();
            mode != SkipHistory::Never && record.is_none_or(|record| record.cause.may_skip_history())
        } else {
            mode == SkipHistory::MovesAndRebuilds && self.has_rebuild_marker.load(Ordering::Relaxed)
        };
        if !may_skip || log.log_start_offset() == log.log_end_offset() {
            return;
        }
        self.skip.has_skipped.store(true, Ordering::Release);
        // The truncation that follows syncs the directory.
        if let Err(error) = fs::File::create(log.dir().join(MARKER_FILE)) {
            warn!(
                partition = %self.name(), %error,
                "cannot create the skipped-history marker file; after a restart, this replica may not wait for the producer state"
            );
        }
    }

    /// Ends the effects of [`Partition::mark_if_skipping`] and [`Partition::note_producer_load_attempt`], if `state` has
    /// this replica in the ISR.
    pub(super) fn clear_skipped(&self, log: &Log, state: &PartitionState) {
        if !state.isr.contains(&self.me) {
            return;
        }
        self.skip.has_tried_load.store(false, Ordering::Release);
        if self.skip.has_skipped.swap(false, Ordering::AcqRel) {
            // If the removal fails, it is repeated after the next restart.
            let _ = fs::remove_file(log.dir().join(MARKER_FILE));
        }
    }

    /// Records that a load of the producer state has succeeded or failed. After a failure, only a replica that has
    /// skipped history keeps waiting.
    pub fn note_producer_load_attempt(&self) {
        if !self.state.load().isr.contains(&self.me) {
            self.skip.has_tried_load.store(true, Ordering::Release);
        }
        self.flush_waiters.wake();
    }

    /// Returns whether this follower must load the producer state from the bucket before it fetches.
    pub fn needs_producer_state(&self) -> bool {
        self.may_need_producer_state()
            && self.with_log(|log| log.lacks_producers_before()).flatten().is_some()
    }

    /// Like [`Partition::needs_producer_state`]. If the result is true, `waiter` is woken when it may have changed.
    pub fn waits_for_producer_state(&self, waiter: &Arc<Waiter>) -> bool {
        if !self.may_need_producer_state() {
            return false;
        }
        self.flush_waiters.add(waiter);
        self.needs_producer_state()
    }

    fn may_need_producer_state(&self) -> bool {
        if self.config.load().skip_history == SkipHistory::Never || self.archived.is_none() {
            return false;
        }
        if self.skip.has_skipped.load(Ordering::Acquire) {
            return true;
        }
        // Only a move can afford to wait, because the old replicas keep the partition available.
        let state = self.state.load();
        if !state.adding.contains(&self.me.broker) || state.isr.contains(&self.me) {
            return false;
        }
        let reader = self.reader();
        reader.log_start_offset() == reader.log_end_offset()
            && !self.skip.has_tried_load.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_archive::{
        bucket::Bucket,
        layout::PartitionFolder,
        tier::{Archive, ArchivedLog, Limits},
    };
    use milena_config::{BrokerConfig, TopicConfig, Values};
    use milena_replication::{FollowerFetch, LeaderResponse, Source};

    use super::*;
    use crate::{
        FollowerSlot,
        testing::{ME, leads_in},
    };

    const OLD: &str = "1.00000002-0";
    const NEW: &str = "2.00000003-0";

    /// Returns a replica of a tiered topic in `state`. Its log has one record.
    fn replica(dir: &Path, mode: &str, cause: Option<&str>, state: &str) -> Partition {
        let partition = leads_in(dir, 4);
        let own = [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "7200000"),
            ("milena.replica.skip.history", mode),
        ];
        let own = own.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
        partition.set_config(Arc::new(TopicConfig::resolve(&BrokerConfig::new(Values::default()), &own)));
        let limits = Limits { copiers: 1, readers: 1, cache_dirs: vec![dir.to_owned()] };
        let folder = PartitionFolder { topic_id: partition.topic_id, partition: 0 };
        let archive = Archive::new(Bucket::in_memory(), limits, usize::MAX);
        let partition = partition.with_bucket(ArchivedLog::new(archive, folder), false);
        let state: PartitionState = state.parse().unwrap();
        let adding = state.adding.first().unwrap_or(&0);
        let record = cause.map(|cause| format!("cause={cause} adding={adding} startedMs=7").parse().unwrap());
        partition.observe_move(record.as_ref());
        partition.act_on(&state, Source::Store);
        partition
    }

    #[tokio::test]
    async fn leader_shortens_only_for_the_chosen_copies() {
        const MOVE: &str = " adding=2 removing=1";
        let moved = Some(LogCopy::Move { started_ms: 7 });
        let rebuilt = Some(LogCopy::Rebuild(NEW.parse().unwrap()));
        for (mode, cause, reassignment, expected) in [
            ("moves", Some("join"), MOVE, moved),
            ("moves", Some("drain"), MOVE, moved),
            ("moves", Some("request"), MOVE, moved),
            ("moves", None, MOVE, None),
            ("never", Some("join"), MOVE, None),
            ("moves-and-rebuilds", Some("balancing"), MOVE, None),
            ("moves-and-rebuilds", Some("replication-factor"), " adding=2 removing=", None),
            ("moves", None, "", None),
            ("moves-and-rebuilds", None, "", rebuilt),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let state = format!(
                "replicas=0,2,1 leader=0 leaderEpoch=6 partitionEpoch=60 isr={ME},{OLD} elr={reassignment}"
            );
            let leader = replica(dir.path(), mode, cause, &state);
            let slot = Arc::new(FollowerSlot::new(0, 2, Arc::default()));
            slot.set_rebuilding(true);
            leader.add_exchange(&slot);
            for follower in [OLD, NEW] {
                let fetch = FollowerFetch {
                    replica: follower.parse().unwrap(),
                    leader_epoch: 6,
                    offset: 1,
                    last_epoch: 2,
                };
                leader.serve_follower_with_committed(&fetch, 0);
            }
            assert_eq!(leader.skippable_copy().map(|(copy, _)| copy), expected, "{mode} {cause:?}");
        }
    }

    fn restart_at(follower: &Partition, log_start: i64) {
        let (_, fetch) = follower.next_fetch().unwrap();
        follower.take_answer(&fetch, &LeaderResponse::StartsLater { log_start }, &[]);
        assert_eq!(follower.reader().log_end_offset(), log_start);
    }

    fn added(isr: &str, partition_epoch: i32) -> String {
        format!(
            "replicas=0,1,2 leader=1 leaderEpoch=6 partitionEpoch={partition_epoch} isr={isr} elr= adding=0 removing=2"
        )
    }

    #[tokio::test]
    async fn replica_that_skipped_history_waits_until_it_has_the_producer_state() {
        let dir = tempfile::tempdir().unwrap();
        let follower = replica(dir.path(), "moves", Some("join"), &added(OLD, 60));
        let waits = || follower.waits_for_producer_state(&Arc::default());
        let is_marked = || follower.with_log(|log| SkipState::of(log).has_skipped.into_inner()).unwrap();
        for log_start in [10, 20] {
            restart_at(&follower, log_start);
            follower.note_producer_load_attempt();
            assert!(waits() && is_marked());
            follower.with_log(|log| log.add_earlier_producers(&[], 0));
            assert!(!waits());
        }
        follower.act_on(&added(&format!("{ME},{OLD}"), 61).parse().unwrap(), Source::Store);
        assert!(!is_marked());
    }

    #[tokio::test]
    async fn only_other_moves_wait_and_only_for_their_first_attempt() {
        let returning = format!("replicas=0,1 leader=1 leaderEpoch=6 partitionEpoch=60 isr={OLD} elr=");
        for (mode, cause, state, is_empty, waits) in [
            ("moves", Some("join"), added(OLD, 60), true, true),
            ("moves", Some("balancing"), added(OLD, 60), false, true),
            ("never", Some("join"), added(OLD, 60), false, false),
            ("moves-and-rebuilds", None, returning, false, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let follower = replica(dir.path(), mode, cause, &state);
            if is_empty {
                follower.with_log(|log| log.truncate_fully_and_start_at(0, 0).unwrap());
            }
            restart_at(&follower, 10);
            assert_eq!(follower.needs_producer_state(), waits, "{mode} {cause:?} {state}");
            follower.note_producer_load_attempt();
            assert!(!follower.needs_producer_state(), "{mode} {cause:?} {state}");
            // A leader that keeps deleting records cannot hold the replica back.
            restart_at(&follower, 20);
            assert!(!follower.needs_producer_state(), "{mode} {cause:?} {state}");
        }
    }
}
