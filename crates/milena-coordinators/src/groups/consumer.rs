//! Groups of the consumer protocol (KIP-848): the coordinator shares the partitions out, and members follow by heartbeats.
//!
//! ```text
//!   a member joins, leaves, subscribes to something else; topics change
//!        |
//!        v                 an assignor, at work elsewhere          each member's heartbeats
//!   group epoch + 1  --------------------------------->  targets  ------------------------> what members have
//! ```
//!
//! Three epochs tell how far a group has come: its own, that of the targets, and each member's. A member gets a
//! partition only when no other member has it (`reconcile`). A heartbeat that comes while an assignor is at work is answered
//! when that is done (`waiting`), so that members need not come back for what they are to have.
//!
//! Members of the classic protocol can be in such a group, too (`classic_member`): that is how a group moves from one
//! protocol to the other while it is at work (`convert`).

pub mod assignor;
mod classic_member;
mod convert;
mod copy;
mod describe;
mod embedded;
mod heartbeat;
mod liveness;
mod offsets;
mod reconcile;
mod requests;
mod seats;
mod share_out;
mod state;
mod topic_regex;
mod topics;
mod waiting;
mod work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(crate) use convert::STICKY_ASSIGNORS;
pub(crate) use embedded::EmbeddedAssignment;
use liveness::Deadlines;
use waiting::Waiting;

pub use requests::{
    AWAY, DescribedMember, Description, Heartbeat, HeartbeatRequest, HeartbeatResponse, JOINING, LEAVING,
    Refusal,
};
use share_out::Lookup;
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
    /// When each member is given up.
    deadlines: BTreeMap<Arc<str>, Deadlines>,
    /// One deadline for each spare, in order. Whichever of them gets a vacancy, the earliest goes.
    spares_until_ms: VecDeque<i64>,
    /// Members that were last asked back early.
    hurried: BTreeSet<Arc<str>>,
    /// Members that were told of other partitions in such a hurry, and have not said that they have them.
    unconfirmed: BTreeSet<Arc<str>>,
    /// Requests that are answered once there are targets, or at that time.
    waiting: Vec<(i64, Waiting<R>)>,
    /// What an assignor is at work on.
    assigning: Option<Arc<Assigning>>,
    /// The regular expressions that are being looked up.
    resolving: Option<Arc<Resolving>>,
    /// The regular expressions of members that were heard of here.
    lookups: BTreeMap<Arc<str>, Lookup>,
    /// When partitions were shared out last.
    assigned_at_ms: Option<i64>,
    /// The topics, by their version, that the group's epoch goes by.
    seen_topics: Option<u64>,
    /// No deadline of the group is earlier than this.
    wake_at_ms: i64,
    is_dead: bool,
    /// Whether it was a copy until a cut, during which its members' requests waited.
    was_copy: bool,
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
            state,
            deadlines: BTreeMap::new(),
            spares_until_ms: VecDeque::new(),
            hurried: BTreeSet::new(),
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

    /// The group's id.
    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    /// Whether the group has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Whether nothing would be lost if the group were forgotten.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_empty() && self.state.epoch.is_none() && self.waiting.is_empty()
    }

    /// Whether clean-up may take the group away.
    pub(crate) fn is_deletable(&self) -> bool {
        self.is_empty() && !self.is_unused() && !self.is_dead
    }

    /// The deletion begins: no one may join any more. Returns what takes the group out of the log.
    pub(crate) fn delete(&mut self) -> Vec<Record> {
        self.is_dead = true;
        self.records(self.state.tombstones())
    }

    /// Everyone that waits is told why there is no answer here.
    pub(crate) fn unload(self, error: Error, replies: &mut Vec<(R, Response)>) {
        replies.extend(self.waiting.into_iter().map(|(_, waiting)| waiting.failed(error)));
    }

    /// Changes the group, and keeps the record for the log.
    fn put(&mut self, record: ConsumerRecord, records: &mut Vec<ConsumerRecord>) {
        self.state.apply(record.clone());
        records.push(record);
    }

    /// Has records written. What is answered later waits for them, too.
    fn write(&self, records: Vec<ConsumerRecord>, cx: &mut Context<'_, R>) {
        // A group's targets may be more than a batch can take. What they mean is said by the last record alone.
        for records in records.chunks(MAX_RECORDS) {
            cx.out.write(self.group_id.clone(), self.records(records.to_vec()), Completion::None);
        }
    }

    fn records(&self, records: Vec<ConsumerRecord>) -> Vec<Record> {
        let record = |record| Record::Consumer { group_id: self.group_id.clone(), record };
        records.into_iter().map(record).collect()
    }
}

/// Records that are written at a time.
const MAX_RECORDS: usize = 1_000;
