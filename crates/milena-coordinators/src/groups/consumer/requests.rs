use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::topic_regex::{TopicRegex, Viewer};
use crate::groups::Error;
use crate::groups::log::{CurrentAssignment, MemberMetadata, Partitions};

/// The member epoch of a join request.
pub const JOINING: i32 = 0;
/// The member epoch of a leave request.
pub const LEAVING: i32 = -1;
/// The member epoch of a static member that leaves temporarily.
pub const AWAY: i32 = -2;

/// ConsumerGroupHeartbeat, versions 0 and 1. Fields that are unchanged since the last heartbeat may be
/// omitted.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// The group id.
    pub group_id: String,
    /// The member id. In version 0, it is empty in a member's first request, and the coordinator assigns one.
    pub member_id: String,
    /// The id to assign if `member_id` is empty.
    pub new_member_id: Uuid,
    /// Whether the client must generate the member id (version 1).
    pub requires_member_id: bool,
    /// [`JOINING`], [`LEAVING`], [`AWAY`] or the member's current epoch.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// Time allowed for revoking partitions, in milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// The subscribed topic names.
    pub topics: Option<BTreeSet<String>>,
    /// A regular expression for additional topics.
    pub regex: Option<TopicRegex>,
    /// The authorization filter for topics that match `regex`. `None` if the client may see all topics.
    pub viewer: Option<Arc<dyn Viewer>>,
    /// The preferred assignor.
    pub assignor: Option<String>,
    /// The partitions that the member owns.
    pub owned: Option<Partitions>,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, for display.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Returns whether the request has all fields, as it does on join and after errors.
    pub(super) fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some()
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }
}

/// The ConsumerGroupHeartbeat response.
pub type HeartbeatResponse = Result<Heartbeat, Refusal>;

/// A successful heartbeat response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The member's id.
    pub member_id: String,
    /// The member's new epoch.
    pub member_epoch: i32,
    /// The heartbeat interval, in milliseconds. 0 for a member that has left.
    pub interval_ms: i32,
    /// The member's assignment, or `None` if it is unchanged.
    pub assignment: Option<Partitions>,
}

/// An error response with a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error code.
    pub error: Error,
    /// The error message, which may be empty.
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(error: Error, message: impl Into<String>) -> Self {
        Self { error, message: message.into() }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::new(error, "")
    }
}

/// A group as ConsumerGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Kafka's name for the state.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The target assignment epoch.
    pub target_epoch: i32,
    /// The assignor in use.
    pub assignor: &'static str,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member as ConsumerGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The member's metadata.
    pub metadata: MemberMetadata,
    /// The current assignment.
    pub current: CurrentAssignment,
    /// The target assignment.
    pub target: Partitions,
}
