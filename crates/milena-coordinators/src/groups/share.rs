//! Share groups (KIP-932): several members may have one partition, and its leader hands the records out among them.
//!
//! ```text
//!   a member joins, leaves, subscribes to something else; topics change
//!        |
//!        v             share coordinators write a first             an assignor,        each member's
//!   group epoch + 1 -- state for partitions that have none --> at work elsewhere --> next heartbeat
//! ```
//!
//! Members give nothing up before others get it, so a member has its target with its next heartbeat. The group keeps no
//! offsets: it only knows which partitions have a state in `__share_group_state`, and has that written, reset and deleted
//! (`jobs`). No member gets a partition without one.

mod assignor;
mod heartbeat;
mod jobs;
mod requests;
mod state;
mod targets;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use heartbeat::Waiting;
use jobs::Running;

pub use assignor::{Assigned, Assigning};
pub use jobs::{Failure, Failures, StateChange, StateJob};
pub use requests::{DescribedMember, Description, HeartbeatRequest, OffsetsResponse, StartOffsets};
pub(crate) use state::State;

use crate::groups::classic::Context;
use crate::groups::effects::{Completion, Response};
use crate::groups::log::{Partitions, Record, ShareRecord};
use crate::groups::offsets::{CommitRequest, ExpiryBase};
use crate::groups::{Error, Timeouts};

/// Records that are written at a time.
const MAX_RECORDS: usize = 1_000;
/// A deadline that never comes.
const NEVER: i64 = i64::MAX;

/// Settings of share groups, under Kafka's names, with Kafka's defaults.
#[derive(Debug, Clone)]
pub struct Config {
    /// `group.share.session.timeout.ms`, `group.share.heartbeat.interval.ms` and `group.share.assignment.interval.ms`.
    pub timeouts: Timeouts,
    /// Those of groups that have settings of their own, by group id.
    pub timeouts_by_group: HashMap<String, Timeouts>,
    /// `group.share.max.size`: members of one group.
    pub max_size: usize,
    /// `group.share.initialize.retry.interval.ms`: a first state that was not written is tried again so soon at the latest.
    pub initialize_retry_ms: i64,
}

impl Default for Config {
    fn default() -> Self {
        let timeouts =
            Timeouts { session_ms: 45_000, heartbeat_interval_ms: 5_000, assignment_interval_ms: 1_000 };
        Self { timeouts, timeouts_by_group: HashMap::new(), max_size: 200, initialize_retry_ms: 30_000 }
    }
}

/// One share group.
#[derive(Debug)]
pub(crate) struct Group<R> {
    group_id: Arc<str>,
    state: State,
    /// When each member's session ends.
    sessions: BTreeMap<Arc<str>, i64>,
    /// Heartbeats that are answered once there are targets.
    waiting: Vec<Waiting<R>>,
    /// What the assignor is at work on.
    assigning: Option<Arc<Assigning>>,
    /// When partitions were shared out last.
    assigned_at_ms: Option<i64>,
    /// What share coordinators are doing for the group: one thing at a time.
    running: Option<Running<R>>,
    /// No job that was handed out, by this coordinator or an earlier one, has a higher state epoch.
    last_job_epoch: i32,
    /// From when on it is worth looking for partitions that members want and that have no state.
    initialize_at_ms: i64,
    /// The topics, by their version, that the group's epoch goes by.
    seen_topics: Option<u64>,
    /// No deadline of the group is earlier than this.
    wake_at_ms: i64,
    is_dead: bool,
}

impl<R> Group<R> {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.state.memory_bytes()
    }

    /// A group as the log tells of it; a new one where it says nothing.
    pub(crate) fn new(group_id: Arc<str>, state: State) -> Self {
        Self {
            group_id,
            last_job_epoch: state.epoch(),
            state,
            sessions: BTreeMap::new(),
            waiting: Vec::new(),
            assigning: None,
            assigned_at_ms: None,
            running: None,
            initialize_at_ms: i64::MIN,
            seen_topics: None,
            wake_at_ms: NEVER,
            is_dead: false,
        }
    }

    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Whether nothing would be lost if the group were forgotten.
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_gone() && self.waiting.is_empty() && self.running.is_none()
    }

    /// Share groups do not expire, as in Kafka: what was acknowledged would come again.
    pub(crate) fn is_deletable(&self) -> bool {
        false
    }

    pub(crate) fn expiry_base(&self) -> Option<ExpiryBase> {
        None
    }

    /// A share group is no group to those that commit offsets.
    pub(crate) fn validate_commit(&self, _: &CommitRequest, _: bool) -> Result<(), Error> {
        Err(Error::GroupIdNotFound)
    }

    pub(crate) fn validate_delete_offsets(&self) -> Result<(), Error> {
        Err(Error::GroupIdNotFound)
    }

    /// Whether the group may be deleted, or its offsets changed.
    pub(crate) fn validate_delete(&self) -> Result<(), Error> {
        match () {
            () if self.is_dead => Err(Error::GroupIdNotFound),
            () if !self.is_empty() => Err(Error::NonEmptyGroup),
            // Clients ask again.
            () if self.running.is_some() => Err(Error::CoordinatorLoadInProgress),
            () => Ok(()),
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.subscriptions().any(|topics| topics.contains(topic))
    }

    /// Kafka's name of the group's state.
    pub(crate) fn state_name(&self) -> &'static str {
        match () {
            () if self.is_dead => "Dead",
            () if self.is_empty() => "Empty",
            () => "Stable",
        }
    }

    /// The group as ShareGroupDescribe shows it.
    pub(crate) fn describe(&self) -> Description {
        let members = self.state.members.iter().map(|(id, member)| DescribedMember {
            member_id: id.to_string(),
            metadata: member.metadata.clone(),
            current: member.current.clone(),
        });
        Description {
            state: self.state_name(),
            epoch: self.state.epoch(),
            target_epoch: self.state.target_epoch(),
            assignor: assignor::NAME,
            members: members.collect(),
        }
    }

    /// The partitions that have a state.
    pub(crate) fn initialized(&self) -> Partitions {
        let topics = self.state.partitions.iter().flat_map(|partitions| &partitions.initialized);
        topics.map(|(topic_id, (_, partitions))| (*topic_id, partitions.clone())).collect()
    }

    /// No member may join any more. Returns what takes the group out of the log.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.records(self.state.tombstones())
    }

    /// Everyone that waits is told why there is no answer here.
    pub(crate) fn unload(mut self, error: Error, replies: &mut Vec<(R, Response)>) {
        replies.extend(self.running.as_mut().and_then(|running| running.give_up(error)));
        let failed = |waiting: Waiting<R>| (waiting.token, Response::ShareHeartbeat(Err(error.into())));
        replies.extend(self.waiting.into_iter().map(failed));
    }

    /// When [`Self::tick`] is next of use.
    pub(crate) fn wake_at_ms(&self) -> i64 {
        self.wake_at_ms
    }

    /// Makes sure that the group is looked after at `deadline_ms`.
    fn arm(&mut self, deadline_ms: i64) {
        self.wake_at_ms = self.wake_at_ms.min(deadline_ms);
    }

    /// The log has been read: members have a whole session to find this coordinator.
    pub(crate) fn loaded(&mut self, cx: &Context<'_, R>) {
        let members: Vec<Arc<str>> = self.state.members.keys().cloned().collect();
        for id in members {
            self.renew_session(id, cx);
        }
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_, R>) {
        let ended = self.sessions.iter().filter(|(_, ends_ms)| **ends_ms <= cx.now_ms);
        let ended: Vec<Arc<str>> = ended.map(|(id, _)| id.clone()).collect();
        self.remove_members(&ended, "its session has ended", cx);
        if let Some(running) = self.running.as_mut().filter(|running| running.deadline_ms() <= cx.now_ms) {
            cx.out.replies.extend(running.give_up(Error::CoordinatorNotAvailable));
        }
        self.answer_waiting(cx);
        let waiting = self.waiting.iter().map(|waiting| waiting.deadline_ms);
        let running = self.running.as_ref().map(Running::deadline_ms);
        self.wake_at_ms =
            self.sessions.values().copied().chain(waiting).chain(running).min().unwrap_or(NEVER);
        self.start_work(cx);
    }

    fn timeouts(&self, cx: &Context<'_, R>) -> Timeouts {
        let config = &cx.config.share;
        config.timeouts_by_group.get(&*self.group_id).copied().unwrap_or(config.timeouts)
    }

    /// Changes the group, and keeps the record for the log.
    fn put(&mut self, record: ShareRecord, records: &mut Vec<ShareRecord>) {
        self.state.apply(record.clone());
        records.push(record);
    }

    /// Has records written. What is answered later waits for them, too.
    fn write(&self, records: &[ShareRecord], cx: &mut Context<'_, R>) {
        for records in records.chunks(MAX_RECORDS) {
            cx.out.write(self.group_id.clone(), self.records(records.to_vec()), Completion::None);
        }
    }

    fn records(&self, records: Vec<ShareRecord>) -> Vec<Record> {
        let record = |record| Record::Share { group_id: self.group_id.clone(), record };
        records.into_iter().map(record).collect()
    }
}
