//! Streams groups (KIP-1071): members bring their application's topology, and the coordinator assigns its tasks.
//!
//! ```text
//!   topology + topics --`layout`--> tasks --`assignor`, `warmup`--> targets --`reconcile`--> what members have
//! ```
//!
//! Epochs are those of the consumer protocol: the group's, that of the targets, and each member's. Tasks are assigned when
//! a heartbeat finds that they must be, in a thread of their own, and the heartbeat waits for that (`answer`). A member gets a
//! task only when no other member runs it, and no other thread of its process has the task's state directory.

mod answer;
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
mod state;
mod warmup;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use answer::Waiting;
pub use assignment::{Assigned, Assigning};
pub use config::{Config, GroupConfig};
use layout::Layout;
use liveness::{NEVER, Session};
pub use requests::{
    DescribedMember, Description, EndpointPartitions, Heartbeat, HeartbeatRequest, HeartbeatResponse,
    MAX_TASKS, Status, StatusCode, TaskOffsets,
};
pub(crate) use state::State;

use crate::groups::Error;
use crate::groups::classic::Context;
use crate::groups::effects::{Completion, Response};
use crate::groups::log::Record;
use crate::groups::log::streams::StreamsRecord;

/// Records that are written at a time.
const MAX_RECORDS: usize = 1_000;

/// One Streams group. All but `state` is gone when its coordinator moves, and comes back with the members' heartbeats.
#[derive(Debug)]
pub struct Group<R> {
    group_id: Arc<str>,
    state: State,
    sessions: BTreeMap<Arc<str>, Session>,
    /// Heartbeats that are answered once there are targets.
    waiting: Vec<Waiting<R>>,
    /// What the assignor is at work on.
    assigning: Option<Arc<Assigning>>,
    /// What the topology came to with the topics that were seen last.
    layout: Option<Arc<Layout>>,
    /// Until when a group that was empty waits for more members.
    delayed_until_ms: i64,
    /// The member that has asked the whole application to stop.
    shutdown_by: Option<String>,
    /// Rises when endpoints or their partitions change.
    endpoints_epoch: i32,
    /// When missing topics are next to be made.
    creation_due_ms: i64,
    /// The topology's processors, for people to look at (KIP-1331).
    description: Option<Bytes>,
    /// When a member is next asked for them.
    description_due_ms: i64,
    /// How long the last one was given.
    description_wait_ms: i64,
    /// No deadline of the group is earlier than this.
    wake_at_ms: i64,
    is_dead: bool,
}

impl<R> Group<R> {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.state.memory_bytes() + self.description.as_ref().map_or(0, Bytes::len)
    }

    /// A group as the log tells of it; a new one where it says nothing.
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

    /// The group's id.
    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Whether nothing would be lost if the group were forgotten.
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_gone() && self.waiting.is_empty()
    }

    /// Whether clean-up may take the group away.
    pub(crate) fn is_deletable(&self) -> bool {
        self.is_empty() && !self.is_unused() && !self.is_dead
    }

    /// The deletion begins: no member may join any more. Returns what takes the group out of the log.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.state.tombstones().into_iter().map(|record| self.record(record)).collect()
    }

    /// Every request that waits is told why there is no answer here.
    pub(crate) fn unload(self, error: Error, replies: &mut Vec<(R, Response)>) {
        let failed = |waiting: Waiting<R>| (waiting.token, Response::StreamsHeartbeat(Err(error.into())));
        replies.extend(self.waiting.into_iter().map(failed));
    }

    /// Changes the group, and keeps the record for the log.
    fn put(&mut self, record: StreamsRecord, records: &mut Vec<Record>) {
        self.state.apply(record.clone());
        records.push(self.record(record));
    }

    /// Has records written. What is answered later waits for them, too.
    fn write(&self, mut records: Vec<Record>, cx: &mut Context<'_, R>) {
        // A group's targets may be more than a batch can take. What they mean is said by the last record alone.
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
