//! Online migration of a group between the classic and the consumer protocol.

use std::sync::Arc;

use bytes::Bytes;

use super::member::{Member, NEVER};
use super::requests::Protocol;
use super::{CONSUMER, Context, Group, State};
use crate::groups::log::{MemberValue, Record};

/// A protocol-independent snapshot of a consumer group.
#[derive(Debug)]
pub(crate) struct Handover {
    pub(crate) generation_id: i32,
    /// The client-side assignor, if a leader computed the assignments.
    pub(crate) protocol_name: Option<String>,
    pub(crate) members: Vec<MigratingMember>,
    /// Whether the group is in a rolling restart: it has reserved the assignment of a restarting member, or a
    /// new member is waiting to take over such an assignment. The reservations themselves are not migrated.
    pub(crate) has_reservations: bool,
}

/// A migrating member that uses the classic protocol.
#[derive(Debug)]
pub(crate) struct MigratingMember {
    /// The member's metadata and assignment.
    pub(crate) value: MemberValue,
    /// All protocols that the member supports.
    pub(crate) protocols: Vec<Protocol>,
}

impl<R> Group<R> {
    /// Exports the group for migration to the consumer protocol. Returns `None` if the members are not
    /// consumers.
    pub(crate) fn hand_over(&self) -> Option<Handover> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let members = self.members.values().map(|member| {
            // Before its first rebalance completes, the group has not selected an assignment protocol. Use
            // the member's first protocol then, because all of a member's protocols carry the same
            // subscription.
            let first = member.protocols.first().map(|protocol| protocol.name.as_str());
            let protocol = self.protocol_name.as_deref().or(first);
            let value = member.record(protocol, member.assignment.clone());
            MigratingMember { value, protocols: member.protocols.clone() }
        });
        Some(Handover {
            generation_id: self.generation_id,
            protocol_name: self.protocol_name.clone(),
            members: members.collect(),
            has_reservations: self.reservations.waiting_until_ms() != NEVER,
        })
    }

    /// Creates a classic group from the members of a consumer-protocol group, and starts a rebalance with
    /// client-side assignment.
    pub(crate) fn from_handover(
        group_id: Arc<str>,
        handover: Handover,
        cx: &mut Context<'_, R>,
    ) -> (Self, Record) {
        let mut group = Self::new(group_id, cx.wall_clock_ms());
        for MigratingMember { value, protocols } in handover.members {
            let mut member = Member::load(value, None);
            member.protocols = protocols;
            group.add(member, CONSUMER.to_owned());
        }
        group.generation_id = handover.generation_id;
        group.state = State::Stable;
        group.protocol_name = group.select_protocol();
        group.subscribed_topics = group.find_subscribed_topics();
        let record = group.record(|member: &Member<R>| -> Bytes { member.assignment.clone() });
        group.renew_all_sessions(cx.now_ms);
        group.prepare_rebalance("last consumer-protocol member left", "", cx);
        (group, record)
    }
}
