use bytes::Bytes;

use super::requests::{DescribedMember, JoinRequest, JoinedMember, Protocol};
use crate::groups::log::MemberValue;

/// A deadline that never expires.
pub(super) const NEVER: i64 = i64::MAX;

/// A member of a classic group.
#[derive(Debug)]
pub(super) struct Member<R> {
    pub(super) member_id: String,
    pub(super) group_instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) protocols: Vec<Protocol>,
    pub(super) assignment: Bytes,
    /// Whether the member has not received a JoinGroup response yet. Until then it does not know its member
    /// id, so it cannot send heartbeats.
    pub(super) is_new: bool,
    /// Whether the member is waiting to take over the partitions of a leaving member.
    pub(super) is_spare: bool,
    /// The reply token of the member's pending JoinGroup. Set it only through the group's methods, because
    /// the group counts pending joins in `awaiting_join`.
    pub(super) join: Option<R>,
    /// The reply token of the member's pending SyncGroup.
    pub(super) sync: Option<R>,
    pub(super) session_deadline_ms: i64,
}

impl<R> Member<R> {
    /// Creates a member from its first JoinGroup.
    pub(super) fn new(member_id: String, request: JoinRequest) -> Self {
        let mut member = Self {
            member_id,
            group_instance_id: request.group_instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            session_timeout_ms: 0,
            rebalance_timeout_ms: 0,
            protocols: request.protocols,
            assignment: Bytes::new(),
            is_new: true,
            is_spare: false,
            join: None,
            sync: None,
            session_deadline_ms: NEVER,
        };
        member.set_timeouts(request.session_timeout_ms, request.rebalance_timeout_ms);
        member
    }

    /// Creates a member from its entry in the group's record in `__consumer_offsets`.
    pub(super) fn load(value: MemberValue, protocol: Option<&str>) -> Self {
        let name = protocol.unwrap_or_default().to_owned();
        let mut member = Self {
            member_id: value.member_id,
            group_instance_id: value.group_instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout_ms: 0,
            rebalance_timeout_ms: 0,
            protocols: vec![Protocol { name, metadata: value.subscription }],
            assignment: value.assignment,
            is_new: false,
            is_spare: false,
            join: None,
            sync: None,
            session_deadline_ms: NEVER,
        };
        member.set_timeouts(value.session_timeout_ms, value.rebalance_timeout_ms);
        member
    }

    /// Sets the session and rebalance timeouts. JoinGroup v0 and the oldest format of group records in
    /// `__consumer_offsets` have no rebalance timeout, so the session timeout is used instead.
    pub(super) fn set_timeouts(&mut self, session_timeout_ms: i32, rebalance_timeout_ms: i32) {
        self.session_timeout_ms = session_timeout_ms;
        self.rebalance_timeout_ms =
            if rebalance_timeout_ms < 0 { session_timeout_ms } else { rebalance_timeout_ms };
    }

    pub(super) fn is_static(&self) -> bool {
        self.group_instance_id.is_some()
    }

    /// Returns whether the session must not expire, because the member is waiting for a response from this
    /// coordinator.
    pub(super) fn is_awaiting_response(&self) -> bool {
        !self.is_new && (self.join.is_some() || self.sync.is_some())
    }

    /// Returns the member's metadata for `protocol`, or empty bytes if it does not support the protocol.
    pub(super) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        self.protocols
            .iter()
            .find(|offer| Some(offer.name.as_str()) == protocol)
            .map(|offer| offer.metadata.clone())
            .unwrap_or_default()
    }

    pub(super) fn joined(&self, protocol: Option<&str>) -> JoinedMember {
        JoinedMember {
            member_id: self.member_id.clone(),
            group_instance_id: self.group_instance_id.clone(),
            metadata: self.metadata(protocol),
        }
    }

    pub(super) fn described(&self, protocol: Option<&str>) -> DescribedMember {
        DescribedMember {
            member_id: self.member_id.clone(),
            group_instance_id: self.group_instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            metadata: self.metadata(protocol),
            assignment: self.assignment.clone(),
        }
    }

    pub(super) fn record(&self, protocol: Option<&str>, assignment: Bytes) -> MemberValue {
        MemberValue {
            member_id: self.member_id.clone(),
            group_instance_id: self.group_instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            session_timeout_ms: self.session_timeout_ms,
            subscription: self.metadata(protocol),
            assignment,
        }
    }
}
