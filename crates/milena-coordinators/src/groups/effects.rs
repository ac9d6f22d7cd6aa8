use std::collections::VecDeque;
use std::sync::Arc;

use crate::groups::classic::{JoinResponse, SyncResponse};
use crate::groups::consumer::{HeartbeatResponse, Work};
use crate::groups::log::{EncodeError, Record};
use crate::groups::offsets::{CommitResponse, DeleteOffsetsResponse};
use crate::groups::{Error, share, streams};
use crate::transactions::{Marker, Producer};
use crate::{Guard, LogRecord};

/// What the caller has to do after a call: append, answer, and log if it likes.
pub type Effects<R> = crate::Effects<R, Response, Event>;

/// The answer to a request that was given a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// To JoinGroup.
    Join(JoinResponse),
    /// To SyncGroup.
    Sync(SyncResponse),
    /// To ConsumerGroupHeartbeat.
    ConsumerHeartbeat(HeartbeatResponse),
    /// To ShareGroupHeartbeat.
    ShareHeartbeat(HeartbeatResponse),
    /// To AlterShareGroupOffsets and DeleteShareGroupOffsets.
    ShareOffsets(share::OffsetsResponse),
    /// To StreamsGroupHeartbeat.
    StreamsHeartbeat(streams::HeartbeatResponse),
    /// To OffsetCommit.
    Commit(CommitResponse),
    /// To OffsetDelete.
    DeleteOffsets(DeleteOffsetsResponse),
    /// To one group of DeleteGroups.
    DeleteGroup(Result<(), Error>),
    /// To the marker that ends a transaction.
    EndTransaction(Result<(), Error>),
    /// To what is copied from the source of a mirror.
    Copied(Result<(), Error>),
}

impl Response {
    /// The same kind of answer, as a failure of the whole request.
    pub(crate) fn failed(self, error: Error) -> Self {
        match self {
            Self::Join(response) => Self::Join(JoinResponse::failed(error, response.member_id)),
            Self::Sync(_) => Self::Sync(SyncResponse::failed(error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(Err(error.into())),
            Self::ShareOffsets(_) => Self::ShareOffsets(Err(error.into())),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
            Self::Commit(_) => Self::Commit(Err(error)),
            Self::DeleteOffsets(_) => Self::DeleteOffsets(Err(error)),
            Self::DeleteGroup(_) => Self::DeleteGroup(Err(error)),
            Self::EndTransaction(_) => Self::EndTransaction(Err(error)),
            Self::Copied(_) => Self::Copied(Err(error)),
        }
    }
}

/// What happened in a group, one log line each, but for work that the broker has to do.
#[derive(Debug, Clone)]
pub enum Event {
    /// A rebalance has begun.
    Rebalancing {
        /// The group.
        group_id: String,
        /// The generation that ends.
        generation_id: i32,
        /// What caused it.
        reason: &'static str,
        /// The member that caused it, if one did.
        member_id: String,
    },
    /// A new generation has begun; its leader now assigns.
    Generation {
        /// The group.
        group_id: String,
        /// The generation.
        generation_id: i32,
        /// Members in it; none means that the group is empty.
        members: usize,
    },
    /// The assignment is committed and given to the members.
    Stable {
        /// The group.
        group_id: String,
        /// The generation.
        generation_id: i32,
    },
    /// A group of the consumer protocol shares its partitions out anew.
    Epoch {
        /// The group.
        group_id: String,
        /// The epoch that begins.
        epoch: i32,
        /// Members in it.
        members: usize,
    },
    /// The group has gone over to another protocol, with its members.
    Converted {
        /// The group.
        group_id: String,
        /// `classic` or `consumer`.
        to: &'static str,
    },
    /// The broker has to do this, and to say so by [`crate::groups::Coordinator::work_done`].
    Work(Work),
    /// The broker has to do this, and to say so by [`crate::groups::Coordinator::shares_assigned`].
    AssignShares(Arc<share::Assigning>),
    /// [`crate::groups::Coordinator::take_share_jobs`] has something for share coordinators to do.
    ShareJobsDue,
    /// A member was taken out of the group.
    MemberRemoved {
        /// The group.
        group_id: String,
        /// The member.
        member_id: String,
        /// Why.
        reason: &'static str,
    },
    /// A member has taken over the partitions of one that has gone, and no other member has noticed.
    Succeeded {
        /// The group.
        group_id: String,
        /// The member.
        member_id: String,
        /// The one that has gone.
        predecessor: String,
    },
    /// Offsets were found to be past their retention.
    OffsetsExpired {
        /// The group.
        group_id: String,
        /// How many.
        count: usize,
    },
}

/// What a group asks of its coordinator: effects that are not numbered yet.
#[derive(Debug)]
pub(crate) struct Outbox<R> {
    pub(crate) replies: Vec<(R, Response)>,
    /// Answers that wait until all that their group has written is committed.
    pub(crate) held: Vec<(Arc<str>, R, Response)>,
    pub(crate) writes: VecDeque<Submission<R>>,
    pub(crate) events: Vec<Event>,
}

impl<R> Default for Outbox<R> {
    fn default() -> Self {
        Self { replies: Vec::new(), held: Vec::new(), writes: VecDeque::new(), events: Vec::new() }
    }
}

impl<R> Outbox<R> {
    pub(crate) fn reply(&mut self, token: R, response: Response) {
        self.replies.push((token, response));
    }

    /// Answers with what the group knows now, which may not be committed yet.
    pub(crate) fn reply_when_committed(&mut self, group_id: &Arc<str>, token: R, response: Response) {
        self.held.push((group_id.clone(), token, response));
    }

    pub(crate) fn write(&mut self, group_id: Arc<str>, records: Vec<Record>, completion: Completion<R>) {
        self.writes.push_back(Submission { group_id, records, completion, part: None });
    }
}

/// Records of one group to write, and what then happens.
#[derive(Debug)]
pub(crate) struct Submission<R> {
    pub(crate) group_id: Arc<str>,
    pub(crate) records: Vec<Record>,
    pub(crate) completion: Completion<R>,
    /// What they are in a transaction.
    pub(crate) part: Option<Part>,
}

impl<R> Submission<R> {
    pub(crate) fn encode(&self) -> Result<Vec<LogRecord>, EncodeError> {
        self.records.iter().map(Record::encode).collect()
    }
}

/// What a write is in a transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part {
    /// Offsets that count once it is committed.
    Offsets(Producer, Guard),
    /// Its end.
    End(Marker),
}

/// What happens once a write is committed.
#[derive(Debug)]
pub(crate) enum Completion<R> {
    /// Nothing: the group goes on without waiting.
    None,
    /// The request is answered.
    Reply(R, Response),
    /// A generation's assignment is given to its members.
    Assignment(crate::groups::classic::AssignmentWrite),
    /// A static member under a new member id is answered.
    StaticMember(crate::groups::classic::StaticMemberWrite),
    /// Share coordinators may do this now.
    ShareJob(Arc<share::StateJob>),
    /// The group is gone, and the request, if there is one, is answered.
    GroupDeleted(Option<R>),
}
