//! Streams groups (KIP-1071): members send their application's topology, and the coordinator assigns its
//! tasks.
//!
//! ```text
//!   topology + topics --`layout`--> tasks --`assignor`, `warmup`--> targets --`reconcile`--> current assignment
//! ```
//!
//! The names in backticks are the submodules that perform each step.
//!
//! As in the consumer protocol (KIP-848), there is a group epoch, a target assignment epoch and an epoch per
//! member. If a heartbeat finds the target assignment outdated, the assignor runs on another thread, and the
//! response waits for its result (see `response`). A member gets a task only when no other member runs it,
//! and no other thread of the member's process holds the task's state directory.

mod assignment;
mod assignor;
mod config;
mod describe;
mod heartbeat;
mod layout;
mod liveness;
mod offsets;
mod reconcile;
mod requests;
mod response;
mod state;
mod warmup;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

pub use assignment::{Assigned, Assigning};
pub use config::{Config, GroupConfig};
use layout::Layout;
use liveness::{NEVER, Session};
pub use requests::{
    DescribedMember, Description, EndpointPartitions, Heartbeat, HeartbeatRequest, HeartbeatResponse,
    MAX_TASKS, Status, StatusCode, TaskOffsets,
};
use response::PendingRequest;
pub(crate) use state::State;

use crate::groups::Error;
use crate::groups::classic::Context;
use crate::groups::effects::{Completion, Response};
use crate::groups::log::Record;
use crate::groups::log::streams::StreamsRecord;

/// Maximum number of records per batch.
const MAX_RECORDS: usize = 1_000;

/// A Streams group. Only `state` survives a coordinator move. The rest is rebuilt from heartbeats.
#[derive(Debug)]
pub struct Group<R> {
    group_id: Arc<str>,
    state: State,
    sessions: BTreeMap<Arc<str>, Session>,
    /// Heartbeats that wait for the target assignment.
    waiting: Vec<PendingRequest<R>>,
    /// The running assignment job.
    assigning: Option<Arc<Assigning>>,
    /// The topology, resolved against the latest topic snapshot.
    layout: Option<Arc<Layout>>,
    /// End of the initial rebalance delay.
    delayed_until_ms: i64,
    /// The member that requested an application shutdown.
    shutdown_by: Option<String>,
    /// A counter that is incremented when the members' interactive query endpoints or their partitions
    /// change.
    endpoints_epoch: i32,
    /// Earliest time for the next attempt to create missing topics.
    creation_due_ms: i64,
    /// The human-readable topology description (KIP-1331).
    description: Option<Bytes>,
    /// Earliest time to ask a member for the topology description again.
    description_due_ms: i64,
    /// The current backoff before asking a member for the topology description again, in milliseconds.
    description_wait_ms: i64,
    /// The time of the next tick, which is no later than the group's earliest deadline.
    wake_at_ms: i64,
    is_dead: bool,
}

impl<R> Group<R> {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.state.memory_bytes() + self.description.as_ref().map_or(0, Bytes::len)
    }

    /// Creates a group from replayed state, which is empty for a new group.
    pub(crate) fn new(group_id: Arc<str>, state: State) -> Self {
        Self {
            group_id,
            state,
            sessions: BTreeMap::new(),
            waiting: Vec::new(),
            assigning: None,
            layout: None,
            delayed_until_ms: i64::MIN,
            shutdown_by: None,
            endpoints_epoch: 0,
            creation_due_ms: i64::MIN,
            description: None,
            description_due_ms: i64::MIN,
            description_wait_ms: 0,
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
        self.state.is_gone() && self.waiting.is_empty()
    }

    /// Returns whether cleanup may delete the group.
    pub(crate) fn is_deletable(&self) -> bool {
        self.is_empty() && !self.is_unused() && !self.is_dead
    }

    /// Marks the group as being deleted, which rejects further joins. Returns its tombstones.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.state.tombstones().into_iter().map(|record| self.record(record)).collect()
    }

    /// Fails all pending requests with `error`.
    pub(crate) fn unload(self, error: Error, replies: &mut Vec<(R, Response)>) {
        let failed =
            |waiting: PendingRequest<R>| (waiting.token, Response::StreamsHeartbeat(Err(error.into())));
        replies.extend(self.waiting.into_iter().map(failed));
    }

    /// Applies a record in memory and adds it to `records` for writing.
    fn put(&mut self, record: StreamsRecord, records: &mut Vec<Record>) {
        self.state.apply(record.clone());
        records.push(self.record(record));
    }

    /// Submits records to be written to `__consumer_offsets`. Later responses of this group wait for the
    /// write.
    fn write(&self, mut records: Vec<Record>, cx: &mut Context<'_, R>) {
        // The target assignments may not fit in one batch. Splitting the records into several batches is
        // safe, because the assignments take effect only with the last record.
        while !records.is_empty() {
            let rest = records.split_off(records.len().min(MAX_RECORDS));
            cx.out.write(self.group_id.clone(), records, Completion::None);
            records = rest;
        }
    }

    fn record(&self, record: StreamsRecord) -> Record {
        Record::Streams { group_id: self.group_id.clone(), record }
    }
}
