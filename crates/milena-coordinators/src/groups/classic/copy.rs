//! The local copy of a classic group that a mirror's source coordinates, built from the proxied responses.

use bytes::Bytes;

use super::{Context, Group, JoinRequest, JoinResponse};
use crate::groups::log::{GroupValue, MemberValue};

/// Special value for `current_state_timestamp_ms` in a `__consumer_offsets` group record. It means that a
/// mirror's source cluster coordinates the group, and the record is only a local copy.
const COPIED: i64 = -2;

/// This cluster's copy of the current generation of a classic group that is coordinated by a mirror's source
/// cluster. It is built from the JoinGroup and SyncGroup responses that this cluster proxies to the members.
///
/// A member with an empty assignment has not completed SyncGroup in this generation. A member without a
/// session timeout has not joined through this cluster: it only appeared in the leader's JoinGroup response.
#[derive(Debug)]
pub(crate) struct CopiedGeneration(GroupValue);

fn is_local(member: &MemberValue) -> bool {
    member.session_timeout_ms > 0
}

impl Default for CopiedGeneration {
    fn default() -> Self {
        Self(GroupValue {
            protocol_type: String::new(),
            generation: 0,
            protocol: None,
            leader: None,
            current_state_timestamp_ms: COPIED,
            members: Vec::new(),
        })
    }
}

impl CopiedGeneration {
    /// Restores this copy from a group record in `__consumer_offsets`. Returns `None` if the record describes
    /// an ordinary group, not a copy of a group that a mirror's source cluster coordinates.
    pub(crate) fn from_record(value: &GroupValue) -> Option<Self> {
        (value.current_state_timestamp_ms == COPIED).then(|| Self(value.clone()))
    }

    /// Returns the members that connect to the source's group through this cluster.
    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberValue> {
        self.0.members.iter().filter(|member| is_local(member))
    }

    /// Records that a member joined a generation.
    pub(crate) fn joined(&mut self, request: JoinRequest, response: JoinResponse) {
        let group = &mut self.0;
        if group.generation != response.generation_id {
            group.generation = response.generation_id;
            // A new generation has begun. Forget the members that connect directly to the source cluster.
            // Keep the members whose requests this cluster proxies, because their JoinGroup responses for the
            // new generation are about to arrive too.
            group.members.retain(is_local);
            group.members.iter_mut().for_each(|member| member.assignment.clear());
        }
        if !response.members.is_empty() {
            let mut known = std::mem::take(&mut group.members);
            known.sort_unstable_by(|one, other| one.member_id.cmp(&other.member_id));
            for listed in response.members {
                let place = known.binary_search_by(|member| member.member_id.cmp(&listed.member_id));
                let member = place.ok().and_then(|place| known.get(place)).cloned();
                group.members.push(member.unwrap_or(MemberValue {
                    member_id: listed.member_id,
                    group_instance_id: listed.group_instance_id,
                    ..MemberValue::default()
                }));
            }
        }
        let own = group.members.iter().find(|member| member.member_id == response.member_id);
        let assignment = own.map(|member| member.assignment.clone()).unwrap_or_default();
        let instance_id = request.group_instance_id;
        group.members.retain(|member| {
            member.member_id != response.member_id
                && (instance_id.is_none() || member.group_instance_id != instance_id)
        });
        let mut offers = request.protocols.into_iter();
        let chosen = offers.find(|offer| Some(&offer.name) == response.protocol_name.as_ref());
        group.members.push(MemberValue {
            member_id: response.member_id,
            group_instance_id: instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms.max(1),
            subscription: chosen.map(|offer| Bytes::copy_from_slice(&offer.metadata)).unwrap_or_default(),
            assignment,
        });
        group.protocol_type = request.protocol_type;
        group.protocol = response.protocol_name;
        group.leader = Some(response.leader);
    }

    /// Records a member's assignment.
    pub(crate) fn assigned(&mut self, member_id: &str, generation_id: i32, assignment: &[u8]) {
        let member = self.0.members.iter_mut().find(|member| member.member_id == member_id);
        if let Some(member) = member.filter(|member| is_local(member) && self.0.generation == generation_id) {
            member.assignment = Bytes::copy_from_slice(assignment);
        }
    }

    /// Removes a member from the local copy of a group in a mirror's source cluster. Also clears the group
    /// leader, so that the group rebalances after the cutover and reassigns the member's partitions.
    pub(crate) fn remove(&mut self, member_id: &str) {
        let before = self.0.members.len();
        self.0.members.retain(|member| member.member_id != member_id);
        if self.0.members.len() < before {
            self.0.leader = None;
        }
    }

    /// Returns whether all members connect to the mirror's source cluster through this cluster, and have an
    /// assignment. This can be known only if the group leader connects through this cluster, because only the
    /// leader's JoinGroup response lists all members.
    fn is_fully_local(&self) -> bool {
        self.members().any(|member| self.0.leader.as_ref() == Some(&member.member_id))
            && self.0.members.iter().all(|member| !member.assignment.is_empty())
    }

    /// Returns the `__consumer_offsets` record that stores this copy of the group. If this cluster proxies
    /// the requests of none of the members, the copy is not needed, and the record describes an ordinary
    /// empty group.
    pub(crate) fn record(&self, wall_clock_ms: i64) -> GroupValue {
        let group = self.0.clone();
        if self.members().next().is_some() {
            return group;
        }
        let (protocol, leader, members) = (None, None, Vec::new());
        GroupValue { protocol, leader, members, current_state_timestamp_ms: wall_clock_ms, ..group }
    }

    /// Builds a group of only the members whose requests this cluster proxies to the mirror's source cluster.
    pub(crate) fn group<R>(&self, group_id: std::sync::Arc<str>, wall_clock_ms: i64) -> Group<R> {
        let mut value = self.record(wall_clock_ms);
        value.members.retain(is_local);
        Group::load(group_id, value)
    }

    /// Builds the group that this coordinator takes over from the mirror's source cluster at cutover. The
    /// group rebalances unless all of its members connect through this cluster and have an assignment.
    pub(crate) fn resume<R>(&self, group_id: std::sync::Arc<str>, cx: &mut Context<'_, R>) -> Group<R> {
        let mut group = self.group(group_id, cx.wall_clock_ms());
        group.renew_all_sessions(cx.now_ms);
        if !group.is_empty() && !self.is_fully_local() {
            group.prepare_rebalance("group taken over from a mirror's source", "", cx);
        }
        group
    }
}
