use bytes::Bytes;
use uuid::Uuid;

use crate::groups::Error;

/// An assignment protocol that a member supports, with the member's metadata for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol name, such as `range` or `cooperative-sticky`.
    pub name: String,
    /// Metadata that is opaque to the coordinator. For consumers it is the subscription.
    pub metadata: Bytes,
}

/// JoinGroup, versions 0 to 9.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// The group id.
    pub group_id: String,
    /// Empty for a member that has no id yet.
    pub member_id: String,
    /// The instance id of a static member (KIP-345).
    pub group_instance_id: Option<String>,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, for display.
    pub client_host: String,
    /// The session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// The rebalance timeout, in milliseconds. Negative in version 0, which uses the session timeout instead.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect` or another.
    pub protocol_type: String,
    /// The supported protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new member must rejoin with an issued id: version 4 and above (KIP-394).
    pub requires_known_member_id: bool,
    /// Whether the client understands `skip_assignment`: version 9 and above (KIP-814).
    pub supports_skip_assignment: bool,
    /// Random bits for a new member id.
    pub member_id_suffix: Uuid,
}

/// The JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinResponse {
    /// The error, or `None` on success.
    pub error: Option<Error>,
    /// The generation, -1 with an error.
    pub generation_id: i32,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol that all members share.
    pub protocol_name: Option<String>,
    /// The leader's member id.
    pub leader: String,
    /// Whether the leader must keep the current assignment (KIP-814).
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: String,
    /// All members. Empty unless the recipient is the leader.
    pub members: Vec<JoinedMember>,
}

impl JoinResponse {
    pub(crate) fn failed(error: Error, member_id: String) -> Self {
        Self {
            error: Some(error),
            generation_id: -1,
            protocol_type: None,
            protocol_name: None,
            leader: String::new(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// A member as listed in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member_id: String,
    /// The instance id of a static member.
    pub group_instance_id: Option<String>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// SyncGroup, versions 0 to 5.
#[derive(Debug, Clone)]
pub struct SyncRequest {
    /// The group id.
    pub group_id: String,
    /// The generation that the member has joined.
    pub generation_id: i32,
    /// The member's id.
    pub member_id: String,
    /// The instance id of a static member.
    pub group_instance_id: Option<String>,
    /// The protocol type that the member expects (version 5 and above).
    pub protocol_type: Option<String>,
    /// The protocol name that the member expects (version 5 and above).
    pub protocol_name: Option<String>,
    /// The assignment of each member id. Only the leader sends it.
    pub assignments: Vec<(String, Bytes)>,
}

/// The SyncGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResponse {
    /// The error, or `None` on success.
    pub error: Option<Error>,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol that all members share.
    pub protocol_name: Option<String>,
    /// The member's assignment.
    pub assignment: Bytes,
}

impl SyncResponse {
    pub(crate) fn failed(error: Error) -> Self {
        Self { error: Some(error), protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

/// Heartbeat, versions 0 to 4.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// The group id.
    pub group_id: String,
    /// The member's generation.
    pub generation_id: i32,
    /// The member's id.
    pub member_id: String,
    /// The instance id of a static member.
    pub group_instance_id: Option<String>,
}

/// A member in a LeaveGroup request, identified by member id or instance id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member id. Empty if only the instance id is given.
    pub member_id: String,
    /// The instance id of a static member.
    pub group_instance_id: Option<String>,
}

/// The LeaveGroup result for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftMember {
    /// The member as given in the request.
    pub member: LeavingMember,
    /// The error, or `None` on success.
    pub error: Option<Error>,
}

/// A classic group as DescribeGroups shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Kafka's name for the state.
    pub state: &'static str,
    /// The protocol type. Empty if no member has ever joined.
    pub protocol_type: String,
    /// The selected protocol. Empty unless the group is stable.
    pub protocol: String,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member as DescribeGroups shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The instance id of a static member.
    pub group_instance_id: Option<String>,
    /// The client's id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The member's protocol metadata. Empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment.
    pub assignment: Bytes,
}
