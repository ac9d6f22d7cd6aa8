use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::topic_regex::{TopicRegex, Viewer};
use crate::groups::Error;
use crate::groups::log::{CurrentAssignment, MemberMetadata, Partitions};

/// The epoch of a member that joins.
pub const JOINING: i32 = 0;
/// The epoch of a member that leaves.
pub const LEAVING: i32 = -1;
/// The epoch of a static member that leaves to come back.
pub const AWAY: i32 = -2;

/// ConsumerGroupHeartbeat, versions 0 and 1. What has not changed since the last one may be left out.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// Empty for a member of version 0 that has no id yet.
    pub member_id: String,
    /// Random bits for such a member's id.
    pub new_member_id: Uuid,
    /// Whether the member has to bring an id: version 1.
    pub requires_member_id: bool,
    /// [`JOINING`], [`LEAVING`], [`AWAY`] or the epoch that the member is in.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// Where the member runs.
    pub rack_id: Option<String>,
    /// How long the member may take to give partitions up, in milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it wants by name.
    pub topics: Option<BTreeSet<String>>,
    /// A regular expression for those that it wants besides.
    pub regex: Option<TopicRegex>,
    /// Who looks for topics that match; none for whoever may see all.
    pub viewer: Option<Arc<dyn Viewer>>,
    /// The assignor that it prefers.
    pub assignor: Option<String>,
    /// What it has.
    pub owned: Option<Partitions>,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, as it is shown to people.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Whether the member says all about itself, as it does when it joins and after errors.
    pub(super) fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some()
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }
}

/// The answer to ConsumerGroupHeartbeat.
pub type HeartbeatResponse = Result<Heartbeat, Refusal>;

/// What a member is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The member's id.
    pub member_id: String,
    /// The epoch that it is in now.
    pub member_epoch: i32,
    /// When to send the next heartbeat, in milliseconds; 0 for a member that has left.
    pub interval_ms: i32,
    /// What it may consume; nothing if it knows that already.
    pub assignment: Option<Partitions>,
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// What clients go by.
    pub error: Error,
    /// What people read; empty if the error says it all.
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
    /// The state, by Kafka's name.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The epoch of the members' targets.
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
    /// What it says about itself.
    pub metadata: MemberMetadata,
    /// What it has.
    pub current: CurrentAssignment,
    /// What it is to have.
    pub target: Partitions,
}
