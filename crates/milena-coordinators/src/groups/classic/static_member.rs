//! Static members that rejoin with a new member id (KIP-345).

use super::member::Member;
use super::requests::{JoinRequest, JoinResponse, SyncResponse};
use super::{Context, Group, State};
use crate::groups::Error;
use crate::groups::effects::Completion;

/// A static member whose new member id is being written to the log.
#[derive(Debug)]
pub(crate) struct StaticMemberWrite {
    generation_id: i32,
    new_member_id: String,
    supports_skip_assignment: bool,
    /// The group leader's member id before this rejoin. If the leader itself rejoins and its client does not
    /// support KIP-814, the response names this old id as the leader. The client then believes that another
    /// member leads, and computes no assignment.
    old_leader: Option<String>,
}

impl<R> Group<R> {
    pub(super) fn replace_static_member(
        &mut self,
        old_member_id: &str,
        new_member_id: String,
        request: JoinRequest,
        token: R,
        cx: &mut Context<'_, R>,
    ) {
        let wants_other_topics = self.wants_other_topics(old_member_id, &request, cx);
        let old_leader = self.leader.clone();
        self.rename_static_member(old_member_id, &new_member_id, cx);
        let write = StaticMemberWrite {
            generation_id: self.generation_id,
            new_member_id: new_member_id.clone(),
            supports_skip_assignment: request.supports_skip_assignment,
            old_leader,
        };
        self.update_member(&new_member_id, request, token, cx);
        self.renew_session(&new_member_id, cx.now_ms);
        match self.state {
            State::Stable if wants_other_topics => {
                self.prepare_rebalance("static member changed its subscription", &new_member_id, cx);
            }
            // The static member keeps its assignment without a rebalance. It gets its response once its new
            // member id is committed to the log.
            State::Stable if self.select_protocol() == self.protocol_name => {
                let record = self.record(Member::logged_assignment);
                cx.out.write(self.group_id.clone(), vec![record], Completion::StaticMember(write));
            }
            State::Stable => {
                self.prepare_rebalance("static member changed the protocol", &new_member_id, cx);
            }
            // Rebalance, because the leader may be computing an assignment for the old member id.
            State::CompletingRebalance => {
                self.prepare_rebalance("static member rejoined", &new_member_id, cx);
            }
            State::Empty | State::PreparingRebalance | State::Dead => self.maybe_complete_join(cx),
        }
    }

    /// Moves a static member to a new id and fences pending requests of the old id.
    fn rename_static_member(&mut self, old_member_id: &str, new_member_id: &str, cx: &mut Context<'_, R>) {
        let fenced = JoinResponse::failed(Error::FencedInstanceId, old_member_id.to_owned());
        self.respond_to_join(old_member_id, fenced, cx);
        self.respond_to_sync(old_member_id, SyncResponse::failed(Error::FencedInstanceId), cx);
        let Some(mut member) = self.members.remove(old_member_id) else { return };
        self.pending_sync.remove(old_member_id);
        new_member_id.clone_into(&mut member.member_id);
        if self.is_leader(old_member_id) {
            self.leader = Some(new_member_id.to_owned());
        }
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), new_member_id.to_owned());
        }
        // The member no longer counts as joining for the first time, so the normal session timeout applies to
        // it.
        member.is_new = false;
        self.members.insert(new_member_id.to_owned(), member);
    }

    /// Responds to a static member's JoinGroup once its new member id is committed. If a rebalance has
    /// started meanwhile, the member gets its response from that rebalance.
    pub(crate) fn static_member_written(&mut self, write: StaticMemberWrite, cx: &mut Context<'_, R>) {
        let waits = self.members.get(&write.new_member_id).is_some_and(|member| member.join.is_some());
        if self.state != State::Stable || self.generation_id != write.generation_id || !waits {
            return;
        }
        let is_leader = self.is_leader(&write.new_member_id);
        let response = if write.supports_skip_assignment {
            self.joined_response(&write.new_member_id, is_leader)
        } else {
            let leader = write.old_leader.unwrap_or_default();
            let joined = self.joined_response(&write.new_member_id, false);
            JoinResponse { leader, members: Vec::new(), ..joined }
        };
        self.respond_to_join(&write.new_member_id, response, cx);
        self.renew_session(&write.new_member_id, cx.now_ms);
    }
}
