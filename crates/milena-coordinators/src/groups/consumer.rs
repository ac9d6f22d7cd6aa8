//! Groups of the consumer protocol (KIP-848): the coordinator assigns partitions, and members converge
//! through heartbeats.
//!
//! ```text
//!   membership, subscriptions or topics change
//!        |
//!        v            assignor (other thread)                      heartbeats
//!   group epoch + 1  ------------------------> target assignment ------------> current assignment
//! ```
//!
//! Progress is tracked by the group epoch, the target assignment epoch and each member's epoch. A member gets
//! a partition only when no other member owns it (`reconcile`). A heartbeat that arrives while the assignor
//! runs waits for the result (`pending`), which saves the member a heartbeat interval.
//!
//! Such a group can also contain classic-protocol members (`classic_member`). That allows online migration
//! between the protocols (`convert`).

mod assignment;
pub mod assignor;
mod classic_member;
mod convert;
mod copy;
mod describe;
mod embedded;
mod heartbeat;
mod liveness;
mod offsets;
mod pending;
mod reconcile;
mod requests;
mod restart_grace;
mod state;
mod topic_regex;
mod topics;
mod work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(crate) use convert::STICKY_ASSIGNORS;
pub(crate) use embedded::EmbeddedAssignment;
use liveness::Deadlines;
use pending::PendingRequest;

use assignment::RegexLookup;
pub use requests::{
    AWAY, DescribedMember, Description, Heartbeat, HeartbeatRequest, HeartbeatResponse, JOINING, LEAVING,
    Refusal,
};
pub(crate) use state::State;
pub use topic_regex::{TopicRegex, Viewer, name_filter};
pub(crate) use topics::{KnownTopics, hash_topics};
pub use topics::{Topic, Topics};
use work::{Assigning, Resolving};
pub use work::{Work, WorkDone};

use crate::groups::Error;
use crate::groups::classic::Context;
use crate::groups::effects::{Completion, Response};
use crate::groups::log::{ConsumerRecord, Record};

/// One group of the consumer protocol.
#[derive(Debug)]
pub struct Group<R> {
    group_id: Arc<str>,
    state: State,
    /// The deadlines at which each member is removed.
    deadlines: BTreeMap<Arc<str>, Deadlines>,
    /// During a rolling restart, new members wait to take over the partitions of a leaving member. These are
    /// the times at which they stop waiting, in ascending order. The times are not tied to member ids: when
    /// any waiting member gets an assignment, the earliest time is removed.
    spares_until_ms: VecDeque<i64>,
    /// Members whose last response had a shortened heartbeat interval.
    shortened_interval: BTreeSet<Arc<str>>,
    /// Members that may have missed the response with their new assignment. The assignment is repeated until
    /// the member reports owning it. librdkafka can miss a response after the coordinator has shortened the
    /// heartbeat interval, because it waits only one interval for each response.
    unconfirmed: BTreeSet<Arc<str>>,
    /// Requests that wait for the target assignment, with their deadlines.
    waiting: Vec<(i64, PendingRequest<R>)>,
    /// The running assignment job.
    assigning: Option<Arc<Assigning>>,
    /// The running job that resolves regular expressions.
    resolving: Option<Arc<Resolving>>,
    /// The resolution state of each subscribed regular expression, for members that have sent a heartbeat to
    /// this coordinator.
    lookups: BTreeMap<Arc<str>, RegexLookup>,
    /// Time of the last non-empty assignment.
    assigned_at_ms: Option<i64>,
    /// Version of the topic metadata at the last check for changes that require a new group epoch.
    seen_topics: Option<u64>,
    /// The time of the next tick, which is no later than the group's earliest deadline.
    wake_at_ms: i64,
    is_dead: bool,
    /// Whether this coordinator took over the group from a mirror's source cluster in a cutover. A cutover
    /// delays heartbeats, so members may time out and retry them. If this is set, a retry with the previous
    /// member epoch is accepted even if it omits the member's owned partitions.
    was_copy: bool,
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
            state,
            deadlines: BTreeMap::new(),
            spares_until_ms: VecDeque::new(),
            shortened_interval: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            waiting: Vec::new(),
            assigning: None,
            resolving: None,
            lookups: BTreeMap::new(),
            assigned_at_ms: None,
            seen_topics: None,
            wake_at_ms: i64::MAX,
            is_dead: false,
            was_copy: false,
        }
    }

    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    /// Returns whether the group has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Returns whether the group can be dropped from memory without losing state.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_empty() && self.state.epoch.is_none() && self.waiting.is_empty()
    }

    /// Returns whether cleanup may delete the group.
    pub(crate) fn is_deletable(&self) -> bool {
        self.is_empty() && !self.is_unused() && !self.is_dead
    }

    /// Marks the group as being deleted, which rejects further joins. Returns its tombstones.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.records(self.state.tombstones())
    }

    /// Fails all pending requests with `error`.
    pub(crate) fn unload(self, error: Error, replies: &mut Vec<(R, Response)>) {
        replies.extend(self.waiting.into_iter().map(|(_, waiting)| waiting.failed(error)));
    }

    /// Applies a record in memory and adds it to `records` for writing.
    fn put(&mut self, record: ConsumerRecord, records: &mut Vec<ConsumerRecord>) {
        self.state.apply(record.clone());
        records.push(record);
    }

    /// Submits records for writing. Later responses of this group wait for them.
    fn write(&self, records: Vec<ConsumerRecord>, cx: &mut Context<'_, R>) {
        // The target assignments may not fit in one batch. Splitting the records into several batches is
        // safe, because the assignments take effect only with the last record.
        for records in records.chunks(MAX_RECORDS) {
            cx.out.write(self.group_id.clone(), self.records(records.to_vec()), Completion::None);
        }
    }

    fn records(&self, records: Vec<ConsumerRecord>) -> Vec<Record> {
        let record = |record| Record::Consumer { group_id: self.group_id.clone(), record };
        records.into_iter().map(record).collect()
    }
}

/// Maximum number of records per batch.
const MAX_RECORDS: usize = 1_000;
