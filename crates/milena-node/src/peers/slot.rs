//! One partition of an exchange, on the leader's side: how far the follower has come, and what it is told next.

use std::{collections::VecDeque, sync::Arc};

use milena_protocol::Records;
use milena_replicas::{FollowerSlot, Partition};
use milena_replication::{FollowerFetch, LeaderResponse, Refusal};
use milena_storage::StorageError;
use tracing::debug;
use uuid::Uuid;

use super::{
    Peers,
    throttled::{Growth, Throttled},
    wire::PartitionAnswer,
};

/// Answers of one partition that are on their way at a time: while the follower writes one, the next one comes.
const ON_THEIR_WAY: usize = 4;
/// Fewer bytes than this wait for the follower to have what is on its way: it gets all that has gathered then.
const AHEAD: usize = 256 * 1024;

/// One partition that is followed.
pub(super) struct Slot {
    topic: Uuid,
    index: i32,
    fetch: FollowerFetch,
    pub(super) partition: Option<Arc<Partition>>,
    pub(super) news: Arc<FollowerSlot>,
    state: State,
    /// Where answers end that were sent since that fetch, oldest first.
    sent: VecDeque<i64>,
    /// The high watermark and the log start that the follower was told last.
    told: (i64, i64),
    /// The follower's log began empty, and has not been in sync since.
    copies_anew: bool,
    /// What is sent beyond the rate of a copy.
    pub(super) growth: Growth,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// This broker does not lead in the follower's epoch (yet).
    Parked,
    /// The position counts; records go out as they come.
    Ready,
    /// The follower has to be told this.
    Say(LeaderResponse),
    /// The follower has something to do, and then asks anew.
    Told,
}

impl Slot {
    /// A slot of which the follower has said only what it follows.
    pub(super) fn new(topic: Uuid, index: i32, fetch: FollowerFetch, news: Arc<FollowerSlot>) -> Slot {
        let (state, sent, told) = (State::Parked, VecDeque::new(), (-1, -1));
        Slot {
            topic,
            index,
            fetch,
            partition: None,
            news,
            state,
            sent,
            told,
            copies_anew: false,
            growth: Growth::default(),
        }
    }

    /// Whether the slot is of that partition.
    pub(super) fn is_of(&self, topic: Uuid, index: i32) -> bool {
        (self.topic, self.index) == (topic, index)
    }

    /// The follower has everything below that offset. It asks for what it was sent already only where it could not use
    /// that.
    pub(super) fn note_fetch(&mut self, fetch: &FollowerFetch) {
        let at = self.sent.iter().position(|end| *end == fetch.offset);
        match at.filter(|_| fetch.leader_epoch == self.fetch.leader_epoch) {
            Some(at) => drop(self.sent.drain(..=at)),
            None => self.sent.clear(),
        }
        self.fetch = *fetch;
    }

    /// The follower cannot append what it was sent for its fetch.
    pub(super) fn note_stuck(&self, peers: &Peers) {
        if let Some(partition) = self.partition.as_ref().filter(|one| one.follower_cannot_append(&self.fetch))
        {
            peers.replication.check_isr(partition);
        }
    }

    /// Where the next answer begins.
    fn next_offset(&self) -> i64 {
        self.sent.back().copied().unwrap_or(self.fetch.offset)
    }

    /// The follower has all of the log to copy, or is in the middle of that.
    pub(super) fn note_copies_anew(&mut self) {
        self.copies_anew = true;
    }

    /// By what records for this follower are held back while it is not in sync: the topic says so (KIP-73), or it copies the
    /// whole log. Counts what producers have written meanwhile.
    pub(super) fn throttled_by(&mut self) -> Option<Throttled> {
        let partition = self.partition.as_ref().filter(|_| self.state == State::Ready)?;
        let (state, follower) = (partition.state(), self.fetch.replica);
        let mut growth = std::mem::take(&mut self.growth);
        // The state may still name the log that the follower has lost.
        if state.in_isr(follower.broker) == Some(follower.generation) {
            self.copies_anew = false;
            return None;
        }
        if partition.config().throttled_leaders.has(self.index, partition.member().broker) {
            return Some(Throttled::Named);
        }
        // Clients feel a copy less than they feel that acks=all is refused until it is done.
        let can_wait = || partition.spare_in_sync().is_some_and(|spare| spare >= 0);
        if !(state.adding.contains(&follower.broker) || (self.copies_anew && can_wait())) {
            return None;
        }
        let reader = partition.reader();
        growth.look(reader.size_in_bytes());
        self.growth = growth;
        (self.next_offset() < reader.log_end_offset()).then_some(Throttled::Added)
    }

    /// Judges the follower's fetch, where this broker leads.
    pub(super) fn evaluate_fetch(&mut self, peers: &Peers) {
        self.state = State::Parked;
        let Some(partition) = peers.node.view().hosted.partition(self.topic, self.index).cloned() else {
            self.partition = None;
            self.sent.clear();
            return;
        };
        if self.partition.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &partition)) {
            self.sent.clear();
            // Before the log is read: an append in between is not missed.
            partition.add_exchange(&self.news);
            self.partition = Some(partition.clone());
        }
        let served = partition.serve_follower(&self.fetch);
        if served.may_join {
            peers.replication.check_isr(&partition);
        }
        match served.answer {
            LeaderResponse::Refused(Refusal::NotLeader | Refusal::HigherEpoch { .. }) => self.sent.clear(),
            LeaderResponse::Records { high_watermark, log_start } => {
                self.state = State::Ready;
                if self.next_offset() < partition.reader().log_end_offset() {
                    self.news.urgent();
                } else if self.told != (high_watermark, log_start) {
                    self.news.queue();
                }
            }
            answer => {
                self.sent.clear();
                self.state = State::Say(answer);
                self.news.urgent();
            }
        }
    }

    /// What is to be said of this partition now, if anything is.
    pub(super) fn next_answer(
        &mut self,
        peers: &Peers,
        number: u32,
        max_bytes: usize,
    ) -> Option<PartitionAnswer<Records>> {
        self.news.taken();
        let (leader_epoch, offset) = (self.fetch.leader_epoch, self.next_offset());
        let told = |answer, records| PartitionAnswer { slot: number, leader_epoch, offset, answer, records };
        match self.state {
            State::Told => return None,
            State::Say(answer) => {
                self.state = State::Told;
                return Some(told(answer, Records::NONE));
            }
            State::Parked => {
                self.evaluate_fetch(peers);
                return None;
            }
            State::Ready => {}
        }
        let partition = self.partition.clone()?;
        if !partition.leads_in(leader_epoch) {
            self.state = State::Parked;
            return None;
        }
        let high_watermark = partition.high_watermark();
        let log_start = partition.reader().log_start_offset();
        let at_least = match self.sent.is_empty() {
            true => 0,
            // Behind a gap the follower asks for another offset than the next one that there is.
            false if partition.config().log.cleanup_compact => usize::MAX,
            false => AHEAD.min(max_bytes),
        };
        let found = match partition.read_for_follower(offset, max_bytes, at_least) {
            Ok(found) => found,
            Err(StorageError::OffsetOutOfRange { .. }) => {
                self.sent.clear();
                self.evaluate_fetch(peers);
                return None;
            }
            Err(error) => {
                debug!(partition = %partition.name(), %error, "cannot be read for a follower");
                self.state = State::Parked;
                return None;
            }
        };
        if !partition.leads_in(leader_epoch) {
            // What was read may be of a later epoch, with what stood before it cut: it does not continue that log.
            self.state = State::Parked;
            return None;
        }
        if found.is_none() && self.told == (high_watermark, log_start) {
            return None;
        }
        self.told = (high_watermark, log_start);
        let records = found.map_or(Records::NONE, |(records, next_offset)| {
            self.sent.push_back(next_offset);
            if self.sent.len() >= ON_THEIR_WAY {
                self.state = State::Told;
            } else if next_offset < partition.reader().log_end_offset() {
                self.news.urgent();
            }
            records
        });
        Some(told(LeaderResponse::Records { high_watermark, log_start }, records))
    }
}

#[cfg(test)]
mod tests {
    use milena_replicas::{Signal, testing::leads};
    use milena_replication::Source;

    use super::*;
    use crate::testing;

    /// A broker may be back before its leader has heard that it was gone.
    #[tokio::test]
    async fn an_empty_disk_is_throttled_while_the_state_still_names_the_lost_one() {
        let folder = tempfile::tempdir().unwrap();
        let (peers, partition) = (testing::peers(folder.path()), Arc::new(leads(4)));
        let state =
            "replicas=0,1 leader=0 leaderEpoch=6 partitionEpoch=60 isr=0.00000001-0,1.00000002-0 elr=";
        partition.act_on(&state.parse().unwrap(), Source::Store);
        testing::host(&peers, &partition);
        for (follower, is_throttled) in [("1.00000002-0", false), ("1.00000003-0", true)] {
            let replica = follower.parse().unwrap();
            let fetch = FollowerFetch { replica, leader_epoch: 6, offset: 0, last_epoch: -1 };
            let news = Arc::new(FollowerSlot::new(0, 1, Arc::new(Signal::default())));
            let mut slot = Slot::new(partition.topic_id, 0, fetch, news);
            slot.note_copies_anew();
            slot.evaluate_fetch(&peers);
            assert_eq!(slot.throttled_by().is_some(), is_throttled, "{follower}");
        }
    }
}
