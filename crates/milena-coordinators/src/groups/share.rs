//! Share groups (KIP-932): several members can be assigned the same partition, and its leader distributes the
//! records.
//!
//! ```text
//!   membership, subscriptions or topics change
//!        |
//!        v               share coordinators initialize       assignor           each member's
//!   group epoch + 1 ---> the state of new partitions ---> (other thread) ---> next heartbeat
//! ```
//!
//! There is no revocation, so a member gets its target assignment with its next heartbeat. The group stores
//! no offsets. It tracks which partitions have state in `__share_group_state`, and asks share coordinators to
//! initialize, reset and delete that state (`jobs`). A partition without state is never assigned.

mod assignor;
mod heartbeat;
mod jobs;
mod requests;
mod state;
mod targets;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use heartbeat::PendingRequest;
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

/// Maximum number of records per batch.
const MAX_RECORDS: usize = 1_000;
/// A deadline that never expires.
const NEVER: i64 = i64::MAX;

/// The configuration of share groups, with Kafka's names and defaults.
#[derive(Debug, Clone)]
pub struct Config {
    /// `group.share.session.timeout.ms`, `group.share.heartbeat.interval.ms` and `group.share.assignment.interval.ms`.
    pub timeouts: Timeouts,
    /// Per-group overrides of `timeouts`, by group id.
    pub timeouts_by_group: HashMap<String, Timeouts>,
    /// `group.share.max.size`: the maximum number of members per group.
    pub max_size: usize,
    /// `group.share.initialize.retry.interval.ms`: the maximum delay before a failed state initialization is
    /// retried.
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
    /// The session deadline of each member.
    sessions: BTreeMap<Arc<str>, i64>,
    /// Heartbeats that wait for the target assignment.
    waiting: Vec<PendingRequest<R>>,
    /// The running assignment job.
    assigning: Option<Arc<Assigning>>,
    /// Time of the last non-empty assignment.
    assigned_at_ms: Option<i64>,
    /// The change to share partition state that the share coordinators are applying. A group runs one change
    /// at a time.
    running: Option<Running<R>>,
    /// An upper bound on the state epochs that this or any earlier group coordinator has sent to the share
    /// coordinators for this group.
    last_job_epoch: i32,
    /// Earliest time to check for subscribed partitions that have no state in `__share_group_state`.
    initialize_at_ms: i64,
    /// The version of the cluster's topic metadata when the group last checked its subscribed topics for
    /// changes.
    seen_topics: Option<u64>,
    /// The time of the next tick, which is no later than the group's earliest deadline.
    wake_at_ms: i64,
    is_dead: bool,
}

impl<R> Group<R> {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.state.memory_bytes()
    }

    /// Creates a group from replayed state, which is empty for a new group.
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

    /// Returns whether the group can be dropped from memory without losing state.
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_gone() && self.waiting.is_empty() && self.running.is_none()
    }

    /// Returns false, because share groups never expire, as in Kafka. Deleting a group's state would cause
    /// acknowledged records to be redelivered.
    pub(crate) fn is_deletable(&self) -> bool {
        false
    }

    pub(crate) fn expiry_base(&self) -> Option<ExpiryBase> {
        None
    }

    /// Rejects every offset commit as if the group did not exist, because a share group stores no committed
    /// offsets.
    pub(crate) fn validate_commit(&self, _: &CommitRequest, _: bool) -> Result<(), Error> {
        Err(Error::GroupIdNotFound)
    }

    pub(crate) fn validate_delete_offsets(&self) -> Result<(), Error> {
        Err(Error::GroupIdNotFound)
    }

    /// Checks whether the group may be deleted or its offsets changed.
    pub(crate) fn validate_delete(&self) -> Result<(), Error> {
        match () {
            () if self.is_dead => Err(Error::GroupIdNotFound),
            () if !self.is_empty() => Err(Error::NonEmptyGroup),
            // An earlier change of the group's share state is still running. Clients retry on this error.
            () if self.running.is_some() => Err(Error::CoordinatorLoadInProgress),
            () => Ok(()),
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.subscriptions().any(|topics| topics.contains(topic))
    }

    /// Returns Kafka's name for the group's state.
    pub(crate) fn state_name(&self) -> &'static str {
        match () {
            () if self.is_dead => "Dead",
            () if self.is_empty() => "Empty",
            () => "Stable",
        }
    }

    /// Describes the group for ShareGroupDescribe.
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

    /// Returns the partitions whose state in `__share_group_state` is initialized.
    pub(crate) fn initialized(&self) -> Partitions {
        let topics = self.state.partitions.iter().flat_map(|partitions| &partitions.initialized);
        topics.map(|(topic_id, (_, partitions))| (*topic_id, partitions.clone())).collect()
    }

    /// Marks the group as being deleted, which rejects further joins. Returns its tombstones.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.records(self.state.tombstones())
    }

    /// Fails all pending requests with `error`.
    pub(crate) fn unload(mut self, error: Error, replies: &mut Vec<(R, Response)>) {
        replies.extend(self.running.as_mut().and_then(|running| running.give_up(error)));
        let failed =
            |waiting: PendingRequest<R>| (waiting.token, Response::ShareHeartbeat(Err(error.into())));
        replies.extend(self.waiting.into_iter().map(failed));
    }

    /// Returns when [`Self::tick`] must run next.
    pub(crate) fn wake_at_ms(&self) -> i64 {
        self.wake_at_ms
    }

    /// Schedules a tick no later than `deadline_ms`.
    fn arm(&mut self, deadline_ms: i64) {
        self.wake_at_ms = self.wake_at_ms.min(deadline_ms);
    }

    /// Finishes loading, and gives every member a full session timeout to find this coordinator.
    pub(crate) fn loaded(&mut self, cx: &Context<'_, R>) {
        let members: Vec<Arc<str>> = self.state.members.keys().cloned().collect();
        for id in members {
            self.renew_session(id, cx);
        }
    }

    /// Handles expired deadlines.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_, R>) {
        let ended = self.sessions.iter().filter(|(_, ends_ms)| **ends_ms <= cx.now_ms);
        let ended: Vec<Arc<str>> = ended.map(|(id, _)| id.clone()).collect();
        self.remove_members(&ended, "session timed out", cx);
        if let Some(running) = self.running.as_mut().filter(|running| running.deadline_ms() <= cx.now_ms) {
            cx.out.replies.extend(running.give_up(Error::CoordinatorNotAvailable));
        }
        self.respond_to_pending(cx);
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

    /// Applies a record in memory and adds it to `records` for writing.
    fn put(&mut self, record: ShareRecord, records: &mut Vec<ShareRecord>) {
        self.state.apply(record.clone());
        records.push(record);
    }

    /// Submits records to be written to `__consumer_offsets`. The group's later responses are withheld until
    /// the records are committed.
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
