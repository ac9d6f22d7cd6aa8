//! Conversion between a classic group and its record in the log.

use std::sync::Arc;

use bytes::Bytes;

use super::member::Member;
use super::{Context, Group, State};
use crate::groups::log::{GroupValue, Record};

impl<R> Group<R> {
    /// Builds the record of the current generation.
    pub(super) fn record(&mut self, assignment: impl Fn(&Member<R>) -> Bytes) -> Record {
        self.persisted = true;
        let protocol = self.protocol_name.as_deref();
        let members = self.members.values().map(|member| member.record(protocol, assignment(member)));
        let value = GroupValue {
            protocol_type: self.protocol_type().to_owned(),
            generation: self.generation_id,
            protocol: self.protocol_name.clone(),
            leader: self.leader.clone().filter(|_| !self.reservations.has_assignor_left),
            current_state_timestamp_ms: self.state_timestamp_ms.unwrap_or(-1),
            members: members.chain(self.reservations.records()).collect(),
        };
        Record::Group { group_id: self.group_id.clone(), value: Some(value) }
    }

    /// Restores a group from its latest record. A group with members starts as `Stable`.
    pub(crate) fn load(group_id: Arc<str>, value: GroupValue) -> Self {
        let mut group = Self::new(group_id, 0);
        group.persisted = true;
        group.generation_id = value.generation;
        for member in value.members {
            if group.members.contains_key(&member.member_id) {
                continue;
            }
            let Some(member) = group.reservations.load(member) else { continue };
            let member = Member::load(member, value.protocol.as_deref());
            group.add(member, value.protocol_type.clone());
        }
        group.state = if group.members.is_empty() { State::Empty } else { State::Stable };
        group.protocol_type = Some(value.protocol_type).filter(|protocol_type| !protocol_type.is_empty());
        group.protocol_name = value.protocol;
        group.reservations.has_assignor_left = value.leader.is_none() && group.state == State::Stable;
        let leader = value.leader.filter(|leader| group.members.contains_key(leader));
        group.leader = leader.or_else(|| group.members.keys().next().cloned());
        group.subscribed_topics = group.find_subscribed_topics();
        group.state_timestamp_ms = Some(value.current_state_timestamp_ms).filter(|at| *at >= 0);
        group
    }

    /// Finishes loading, and gives every member a full session timeout to find this coordinator.
    pub(crate) fn loaded(&mut self, cx: &mut Context<'_, R>) {
        self.renew_all_sessions(cx.now_ms);
        self.restart_grace_periods(cx);
        if self.members.len() > cx.config.max_size {
            self.prepare_rebalance("group is larger than group.max.size", "", cx);
        }
    }
}
