//! Groups of the classic protocol: members join, the leader computes the assignment, and SyncGroup
//! distributes it.
//!
//! ```text
//!            join                    all joined, or time is up             leader's assignment committed
//!   Empty ---------> PreparingRebalance ------------> CompletingRebalance ------------------------> Stable
//!     ^                |   ^                             | join, leave, expiry                        |
//!     |  nobody left   |   +-----------------------------+--------------------------------------------+
//!     +----------------+
//! ```
//!
//! The behavior matches Kafka's group coordinator (KIP-62, KIP-345, KIP-394, KIP-814), except for
//! `restart_grace`.

mod copy;
mod describe;
mod handover;
mod join;
mod leave;
mod liveness;
mod member;
mod members;
mod offsets;
mod rebalance;
mod record;
mod requests;
mod restart_grace;
mod static_member;
mod subscription;
mod sync;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

pub(crate) use copy::CopiedGeneration;
pub(crate) use handover::{Handover, MigratingMember};
use member::{Member, NEVER};
use rebalance::JoinTimer;
use restart_grace::Reservations;

pub use requests::{
    DescribedMember, Description, HeartbeatRequest, JoinRequest, JoinResponse, JoinedMember, LeavingMember,
    LeftMember, Protocol, SyncRequest, SyncResponse,
};
pub(crate) use static_member::StaticMemberWrite;
pub(crate) use sync::AssignmentWrite;

use crate::groups::consumer::KnownTopics;
use crate::groups::effects::{Event, Outbox, Response};
use crate::groups::memory::{MEMBER_BYTES, protocol_bytes};
use crate::groups::{Config, Error};

/// The protocol type of consumers.
pub(crate) const CONSUMER: &str = "consumer";

/// The state of a classic group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// Members must rejoin for the next generation.
    PreparingRebalance,
    /// The members have joined and wait for the leader's assignment.
    CompletingRebalance,
    /// Every member has an assignment.
    Stable,
    /// The group is being deleted.
    Dead,
}

impl State {
    /// Returns Kafka's name for the state.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// What an operation on a group needs from the coordinator: the config, the time, the topics, and the outbox
/// that collects the operation's effects.
pub(crate) struct Context<'a, R> {
    pub(crate) config: &'a Config,
    pub(crate) now_ms: i64,
    /// How far the wall clock is ahead of `now_ms`, in milliseconds.
    pub(crate) ahead_ms: i64,
    /// The cluster's topics, once they are known.
    pub(crate) topics: Option<&'a KnownTopics>,
    pub(crate) out: &'a mut Outbox<R>,
}

impl<R> Context<'_, R> {
    /// Returns the wall-clock time. Timestamps in the log use it, because they are compared after a broker
    /// restart.
    pub(crate) fn wall_clock_ms(&self) -> i64 {
        self.now_ms.saturating_add(self.ahead_ms)
    }

    /// Returns the partition count to store with an offset in `topic`. A mirrored topic has none, because its
    /// source decides where groups start.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<i32> {
        Some(self.topics?.local_topic(topic)?.partitions)
    }
}

/// One classic group.
#[derive(Debug)]
pub struct Group<R> {
    group_id: Arc<str>,
    state: State,
    previous_state: State,
    /// When the group entered its state. `None` if loaded from an old record format.
    state_timestamp_ms: Option<i64>,
    generation_id: i32,
    protocol_type: Option<String>,
    protocol_name: Option<String>,
    leader: Option<String>,
    /// The members by id. They are boxed because a B-tree node allocates 11 entries, and many groups have
    /// only 1 or 2.
    members: BTreeMap<String, Box<Member<R>>>,
    /// Member ids by instance id.
    static_members: HashMap<String, String>,
    /// Member ids that were issued but not yet used to join, with their expiry times.
    pending_members: BTreeMap<String, i64>,
    /// How many members offer each protocol.
    offers: HashMap<String, usize>,
    /// Number of members with a pending JoinGroup.
    awaiting_join: usize,
    /// Members of this generation that have not sent their SyncGroup yet.
    pending_sync: BTreeSet<String>,
    /// The subscribed topics, if the members' metadata can be parsed.
    subscribed_topics: Option<BTreeSet<String>>,
    /// Whether a member joined since the initial rebalance delay was last extended.
    new_member_added: bool,
    join_timer: Option<JoinTimer>,
    sync_deadline_ms: Option<i64>,
    reservations: Reservations,
    /// The time of the next tick, which is no later than the group's earliest deadline.
    wake_at_ms: i64,
    /// Whether `__consumer_offsets` has a record of this group, or one is being written.
    persisted: bool,
}

impl<R> Group<R> {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let member = self.members.values().next().map_or(0, |member| {
            MEMBER_BYTES
                + member.client_id.len()
                + protocol_bytes(&member.protocols)
                + member.assignment.len()
        });
        self.members.len() * member + self.pending_members.len() * MEMBER_BYTES
    }

    /// Creates an empty group at the given wall-clock time.
    pub(crate) fn new(group_id: Arc<str>, wall_clock_ms: i64) -> Self {
        Self {
            group_id,
            state: State::Empty,
            previous_state: State::Dead,
            state_timestamp_ms: Some(wall_clock_ms),
            generation_id: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: HashMap::new(),
            pending_members: BTreeMap::new(),
            offers: HashMap::new(),
            awaiting_join: 0,
            pending_sync: BTreeSet::new(),
            subscribed_topics: None,
            new_member_added: false,
            join_timer: None,
            sync_deadline_ms: None,
            reservations: Reservations::default(),
            wake_at_ms: NEVER,
            persisted: false,
        }
    }

    /// Returns the group's state.
    #[must_use]
    pub(crate) fn state(&self) -> State {
        self.state
    }

    /// Returns the current generation.
    #[must_use]
    pub fn generation_id(&self) -> i32 {
        self.generation_id
    }

    /// Returns whether the group is in state `Empty`.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// Returns whether the group can be dropped from memory: it has no members or pending members, and is not
    /// stored in `__consumer_offsets`.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_empty() && self.pending_members.is_empty() && !self.persisted
    }

    /// Returns when [`Self::tick`] must run next.
    pub(crate) fn wake_at_ms(&self) -> i64 {
        self.wake_at_ms
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    fn transition_to(&mut self, state: State, wall_clock_ms: i64) {
        self.previous_state = self.state;
        self.state = state;
        self.state_timestamp_ms = Some(wall_clock_ms);
    }

    /// Schedules a tick no later than `deadline_ms`.
    fn arm(&mut self, deadline_ms: i64) {
        self.wake_at_ms = self.wake_at_ms.min(deadline_ms);
    }

    /// Marks the group as being deleted, which rejects further joins.
    pub(crate) fn mark_dead(&mut self, wall_clock_ms: i64) {
        self.transition_to(State::Dead, wall_clock_ms);
    }

    /// Returns whether cleanup may delete the group: it is persisted and has no members or pending members.
    pub(crate) fn is_deletable(&self) -> bool {
        self.is_empty() && self.pending_members.is_empty() && self.persisted
    }

    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    /// Fails all pending requests with `error`.
    pub(crate) fn unload(self, error: Error, replies: &mut Vec<(R, Response)>) {
        for member in self.members.into_values() {
            let member_id = member.member_id;
            let join =
                member.join.map(|token| (token, Response::Join(JoinResponse::failed(error, member_id))));
            let sync = member.sync.map(|token| (token, Response::Sync(SyncResponse::failed(error))));
            replies.extend(join.into_iter().chain(sync));
        }
    }

    fn removed_event(&self, member_id: &str, reason: &'static str) -> Event {
        Event::MemberRemoved { group_id: self.group_id.to_string(), member_id: member_id.to_owned(), reason }
    }
}
