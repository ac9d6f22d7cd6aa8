//! What replicas of one partition do with each other: a leader serves, a follower takes, and the ISR changes.

use std::sync::{Arc, atomic::Ordering};

use milena_crds::partition::{Member, PartitionKey};
use milena_protocol::Records;
use milena_replication::{
    Change, FollowerFetch, FollowerStep, Leader, LeaderResponse, Outcome, PeerHealth, Refusal, Replica,
    Served, Successor,
};
use milena_storage::{Log, StorageError};
use tracing::{debug, info, warn};

use super::{Partition, Waiter, exchanges::FollowerSlot, log_start, log_view::Seen, read::left_in_file};
use crate::{
    clock,
    stalls::{aside, watched},
};

/// Records of up to so many bytes are brought into memory for a follower: few calls cost less than no copy.
const FOLLOWERS_IN_MEMORY: usize = 32 * 1024;

/// What a follower did with an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Nothing that changes what it asks for.
    Nothing,
    /// The follower's log changed: it asks for more.
    Again,
    /// The follower could not append: to be tried again later.
    Failed,
}

impl Partition {
    /// The partition, as its state is kept.
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id, partition: self.index }
    }

    /// This broker, with the generation of its logs.
    pub fn member(&self) -> Member {
        self.me
    }

    /// Takes a follower's fetch in: its position counts from here on.
    pub fn serve_follower(&self, fetch: &FollowerFetch) -> Served {
        if self.is_held() && self.leads_in(fetch.leader_epoch) {
            // The follower would take this empty log for the partition's.
            return Served {
                answer: LeaderResponse::Refused(Refusal::NotLeader),
                moved: false,
                may_join: false,
            };
        }
        let reader = self.reader();
        let mut replica = self.replica.lock();
        // The follower may have what an append is about to tell of.
        let moved = self.note_ends(&mut replica, &reader);
        let served = replica.fetch(fetch, &Seen(&reader), clock::steady_ms());
        self.publish(&replica, moved || served.moved);
        if matches!(served.answer, LeaderResponse::Refused(Refusal::HigherEpoch { .. })) {
            warn!(partition = %self.name(), epoch = fetch.leader_epoch, "a follower knows a newer leader epoch: no longer led from here");
            self.leadership.end();
            drop(replica);
            self.announce_change();
        }
        served
    }

    /// A follower has left, for another broker leads: requests that wait here hear so, and those that come. Answers whether this
    /// broker led until now (rule 2).
    pub fn step_down_for(&self, successor: Successor) -> bool {
        let led = {
            let _log = self.log.lock();
            let mut replica = self.replica.lock();
            if self.leader().is_none_or(|known| known.epoch < successor.epoch) {
                self.successor.store(Some(Arc::new(successor)));
            }
            replica.saw_epoch(successor.epoch);
            replica.leader().is_none() && self.leadership.end()
        };
        if led {
            self.announce_change();
        }
        led
    }

    /// A follower cannot append what it was sent for that fetch; answers whether that is news.
    pub fn follower_cannot_append(&self, fetch: &FollowerFetch) -> bool {
        let news = self.replica.lock().leader_mut().is_some_and(|leader| leader.cannot_append(fetch));
        if news {
            warn!(partition = %self.name(), follower = fetch.replica.broker, "a follower cannot append: look at its disk");
        }
        news
    }

    /// Whether this broker leads in that epoch.
    pub fn leads_in(&self, epoch: i32) -> bool {
        self.is_leader() && self.state.load().leader_epoch == epoch
    }

    /// Records for a follower, up to the log's end, and the offset that it asks for when it has them; none where there
    /// are fewer than `at_least` bytes. Many of them stay in their file.
    ///
    /// # Errors
    /// What the log says.
    pub fn read_for_follower(
        &self,
        offset: i64,
        max_bytes: usize,
        at_least: usize,
    ) -> Result<Option<(Records, i64)>, StorageError> {
        let reader = self.reader();
        let located = reader.locate(offset, max_bytes, i64::MAX, true)?;
        let Some(slice) = located.filter(|slice| slice.len >= at_least) else { return Ok(None) };
        let next_offset = slice.next_offset;
        if slice.len > FOLLOWERS_IN_MEMORY {
            return Ok(Some((left_in_file(slice), next_offset)));
        }
        if let Ok(Some(bytes)) = slice.read() {
            return Ok(Some((Records::Memory(bytes), next_offset)));
        }
        // Truncated meanwhile, or broken: the careful way says which.
        reader.read(offset, max_bytes, i64::MAX, true)?;
        Ok(None)
    }

    /// Has a follower told of what comes here.
    pub fn add_exchange(&self, follower: &Arc<FollowerSlot>) {
        self.exchanges.add(follower);
    }

    /// Whether `flush.messages` asks for the disk to have what is here before this replica says that it has it; then
    /// `waiter` is woken when that may be so.
    pub fn waits_for_disk(&self, waiter: &Arc<Waiter>) -> bool {
        let is_behind = |log: &mut Log| log.durable_end() < log.log_end_offset();
        if !self.with_log(is_behind).unwrap_or(false) || self.reader().check_writable().is_err() {
            return false;
        }
        self.flush_waiters.add(waiter);
        self.with_log(|log| {
            // What was there before the start was never asked for.
            log.request_flush();
            is_behind(log)
        })
        .unwrap_or(false)
    }

    /// The leader that this replica follows, and what to ask it; none where it does not follow.
    pub fn next_fetch(&self) -> Option<(i32, FollowerFetch)> {
        // Not while an append is under way.
        let log = self.log.lock();
        log.as_ref()?;
        let replica = self.replica.lock();
        let follower = replica.follower()?;
        Some((follower.leader(), follower.next_fetch(&Seen(&self.reader()))))
    }

    /// Takes the leader's answer to `asked`.
    pub fn take_answer(&self, asked: &FollowerFetch, answer: &LeaderResponse, records: &[u8]) -> Taken {
        watched(|| self.take_watched(asked, answer, records))
    }

    fn take_watched(&self, asked: &FollowerFetch, answer: &LeaderResponse, records: &[u8]) -> Taken {
        let mut log = self.log.lock();
        let Some(log) = &mut *log else { return Taken::Nothing };
        let reader = self.reader();
        let step = |replica: &mut Replica| {
            Some(replica.follower_mut()?.apply_response(asked, answer, &Seen(&reader)))
        };
        let step = step(&mut self.replica.lock()).unwrap_or(FollowerStep::Ignore);
        let now_ms = clock::now_ms();
        let (before, began) = (log.log_end_offset(), log.log_start_offset());
        let done = match step {
            FollowerStep::Ignore => return Taken::Nothing,
            FollowerStep::Truncate(end) => {
                info!(partition = %self.name(), from = before, to = end, "cut: the leader's log goes on otherwise");
                log.truncate_to(end, now_ms).map(|_| ())
            }
            FollowerStep::StartAt(offset) => {
                info!(partition = %self.name(), offset, "begun anew: the leader's log begins later");
                log.truncate_fully_and_start_at(offset, now_ms)
            }
            FollowerStep::Append => {
                if before == began && !records.is_empty() {
                    self.note_copy_begun(log);
                }
                aside(log.has_cold_end(now_ms), || copy_from_leader(log, answer, records, now_ms))
            }
        };
        let (end, begins_later) = (log.log_end_offset(), log.log_start_offset() != began);
        if begins_later {
            log_start::save(log);
        }
        if done.is_ok() {
            self.release_hold(log);
        }
        // This replica may have stood down meanwhile, but follows no other: that takes the log's lock, too.
        let mut replica = self.replica.lock();
        let Some(follower) = replica.follower_mut() else { return Taken::Nothing };
        let watermark = match *answer {
            LeaderResponse::Records { high_watermark, .. } => high_watermark,
            _ => follower.high_watermark(),
        };
        follower.truncated(end);
        follower.appended(end, watermark);
        let watermark = follower.high_watermark();
        if self.high_watermark.swap(watermark, Ordering::AcqRel) != watermark {
            // Consumers read from followers, too (KIP-392).
            self.watchers.mark();
        }
        match done {
            // A request that deletes records waits to hear of it.
            Ok(())
                if matches!(answer, LeaderResponse::Records { .. })
                    && records.is_empty()
                    && !begins_later =>
            {
                Taken::Nothing
            }
            Ok(()) => Taken::Again,
            Err(error) => {
                self.storage_error(&error);
                debug!(partition = %self.name(), %error, "not replicated");
                Taken::Failed
            }
        }
    }

    /// The change of the ISR that is due, if one is (rules 1, 5 and 7).
    pub fn propose(&self, max_lag_ms: i64, belief: impl Fn(i32) -> PeerHealth) -> Option<Change> {
        self.isr_queued.store(false, Ordering::Release);
        let change = self.replica.lock().leader_mut()?.propose(clock::steady_ms(), max_lag_ms, belief)?;
        debug!(partition = %self.name(), state = %change.new, "proposing in-sync replicas");
        Some(change)
    }

    /// An attempt to change the ISR has ended.
    pub fn answered(&self, change: &Change, outcome: Outcome) {
        let mut replica = self.replica.lock();
        let moved = replica.answered(change, outcome);
        if let Some(state) = replica.state().filter(|_| outcome == Outcome::Succeeded) {
            self.state.store(Arc::new(state.clone()));
        }
        self.publish(&replica, moved);
    }

    /// Whether [`Partition::propose`] may have something to say as time passes.
    pub fn needs_isr_check(&self) -> bool {
        self.is_leader() && self.replica.lock().leader().is_some_and(|leader| leader.needs_isr_check())
    }

    /// Whether the partition has to be queued for an ISR check; it counts as queued then, until [`Partition::propose`].
    pub fn queue_for_isr(&self) -> bool {
        !self.isr_queued.swap(true, Ordering::AcqRel)
    }

    /// How many records the slowest replica lacks at least, where this broker leads.
    pub fn replication_lag(&self) -> i64 {
        let slowest = self.replica.lock().leader().and_then(Leader::slowest);
        slowest.map_or(0, |slowest| self.reader().log_end_offset().saturating_sub(slowest))
    }

    /// How many bytes replicas that are being added lack of it, where this broker leads.
    pub fn bytes_to_send(&self) -> u64 {
        if !self.is_leader() {
            return 0;
        }
        let state = self.state.load();
        if state.adding.is_empty() {
            return 0;
        }
        let behind = state.adding.iter().filter(|id| state.in_isr(**id).is_none());
        let ends: Vec<Option<i64>> = {
            let replica = self.replica.lock();
            let Some(leader) = replica.leader() else { return 0 };
            behind.map(|id| leader.follower_end(*id)).collect()
        };
        let reader = self.reader();
        // A replica that was not heard of lacks everything.
        ends.into_iter().map(|end| reader.bytes_from(end.unwrap_or(0))).sum()
    }

    /// How many in-sync replicas there are beyond `min.insync.replicas`, or lacking, where this broker leads.
    pub fn spare_in_sync(&self) -> Option<i64> {
        self.replica.lock().leader().map(|leader| leader.spare_in_sync())
    }
}

/// Appends what a leader sent, and lets go of what the leader has let go of.
fn copy_from_leader(
    log: &mut Log,
    answer: &LeaderResponse,
    records: &[u8],
    now_ms: i64,
) -> Result<(), StorageError> {
    if !records.is_empty() {
        match log.append_as_follower(records, now_ms) {
            // The leader's log begins within a batch: an empty log takes the whole of it.
            Err(StorageError::UnexpectedOffset { expected, got })
                if got < expected && log.log_start_offset() == log.log_end_offset() =>
            {
                log.truncate_fully_and_start_at(got, now_ms)?;
                log.append_as_follower(records, now_ms)?;
            }
            appended => {
                appended?;
            }
        }
    }
    if let LeaderResponse::Records { log_start, high_watermark } = *answer
        && log_start > log.log_start_offset()
    {
        let known = log_start.min(high_watermark).min(log.log_end_offset());
        if known > log.log_start_offset() {
            log.delete_records(known)?;
        }
    }
    Ok(())
}
