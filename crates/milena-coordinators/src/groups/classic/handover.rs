//! A group moves from one protocol to the other while it is at work.

use std::sync::Arc;

use bytes::Bytes;

use super::member::{Member, NEVER};
use super::requests::Protocol;
use super::{CONSUMER, Context, Group, State};
use crate::groups::log::{MemberValue, Record};

/// A group of consumers, as both protocols can have it.
#[derive(Debug)]
pub(crate) struct Handover {
    pub(crate) generation_id: i32,
    /// The assignor of the members' assignments, if they are a leader's.
    pub(crate) protocol_name: Option<String>,
    pub(crate) members: Vec<HandedOver>,
    /// Whether vacancies or spares wait, which are not handed over.
    pub(crate) has_seats: bool,
}

/// A member that speaks the classic protocol.
#[derive(Debug)]
pub(crate) struct HandedOver {
    /// What it said about itself, and what it was assigned.
    pub(crate) value: MemberValue,
    /// All that it offers.
    pub(crate) protocols: Vec<Protocol>,
}

impl<R> Group<R> {
    /// What a group of the consumer protocol takes over; nothing if the members are no consumers.
    pub(crate) fn hand_over(&self) -> Option<Handover> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let members = self.members.values().map(|member| {
            // Before the first generation they have not agreed on one. They say the same about themselves in all.
            let first = member.protocols.first().map(|protocol| protocol.name.as_str());
            let protocol = self.protocol_name.as_deref().or(first);
            let value = member.record(protocol, member.assignment.clone());
            HandedOver { value, protocols: member.protocols.clone() }
        });
        Some(Handover {
            generation_id: self.generation_id,
            protocol_name: self.protocol_name.clone(),
            members: members.collect(),
            has_seats: self.seats.waiting_until_ms() != NEVER,
        })
    }

    /// Takes over the members of a group of the consumer protocol, which then share their partitions out themselves.
    pub(crate) fn take_over(
        group_id: Arc<str>,
        handover: Handover,
        cx: &mut Context<'_, R>,
    ) -> (Self, Record) {
        let mut group = Self::new(group_id, cx.time_of_day_ms());
        for HandedOver { value, protocols } in handover.members {
            let mut member = Member::load(value, None);
            member.protocols = protocols;
            group.add(member, CONSUMER.to_owned());
        }
        group.generation_id = handover.generation_id;
        group.state = State::Stable;
        group.protocol_name = group.select_protocol();
        group.subscribed_topics = group.find_subscribed_topics();
        let record = group.record(|member: &Member<R>| -> Bytes { member.assignment.clone() });
        group.touch_all(cx.now_ms);
        group.prepare_rebalance("the last member of the consumer protocol has left", "", cx);
        (group, record)
    }
}
