//! SyncGroup: writes the group leader's assignment to `__consumer_offsets`, and sends each member its part
//! once the write is committed.

use std::collections::HashMap;

use bytes::Bytes;

use super::requests::{SyncRequest, SyncResponse};
use super::{Context, Group, State};
use crate::groups::Error;
use crate::groups::effects::{Completion, Event, Response};

/// The group leader's assignment while it is being written to `__consumer_offsets`.
#[derive(Debug)]
pub(crate) struct AssignmentWrite {
    generation_id: i32,
    assignments: HashMap<String, Bytes>,
}

impl<R> Group<R> {
    /// Handles SyncGroup. If the group is still waiting for its leader's assignment, the response is sent
    /// once that assignment is committed to the log. Otherwise it is sent immediately.
    pub(crate) fn sync(&mut self, request: SyncRequest, token: R, cx: &mut Context<'_, R>) {
        if let Err(error) = self.validate_sync(&request) {
            // A new rebalance has already started, so this SyncGroup fails. It still shows that the member is
            // alive.
            if error == Error::RebalanceInProgress {
                self.renew_session(&request.member_id, cx.now_ms);
            }
            return cx.out.reply(token, Response::Sync(SyncResponse::failed(error)));
        }
        self.sync_received(&request.member_id);
        if self.state == State::CompletingRebalance {
            return self.await_assignment(request, token, cx);
        }
        self.renew_session(&request.member_id, cx.now_ms);
        let response = self.assigned_response(&request.member_id);
        cx.out.reply(token, Response::Sync(response));
    }

    fn validate_sync(&self, request: &SyncRequest) -> Result<(), Error> {
        match self.state {
            State::Dead => return Err(Error::CoordinatorNotAvailable),
            State::Empty => return Err(Error::UnknownMemberId),
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {}
        }
        self.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation_id {
            return Err(Error::IllegalGeneration);
        }
        if differs(request.protocol_type.as_ref(), self.protocol_type.as_ref())
            || differs(request.protocol_name.as_ref(), self.protocol_name.as_ref())
        {
            return Err(Error::InconsistentGroupProtocol);
        }
        if self.state == State::PreparingRebalance {
            return Err(Error::RebalanceInProgress);
        }
        Ok(())
    }

    fn sync_received(&mut self, member_id: &str) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            self.sync_deadline_ms = None;
        }
    }

    fn await_assignment(&mut self, request: SyncRequest, token: R, cx: &mut Context<'_, R>) {
        if let Some(member) = self.members.get_mut(&request.member_id)
            && let Some(old) = member.sync.replace(token)
        {
            // The member already had a SyncGroup waiting. It must have abandoned that request's connection,
            // so fail the old request.
            let response = SyncResponse::failed(Error::RebalanceInProgress);
            cx.out.reply(old, Response::Sync(response));
        }
        if !self.is_leader(&request.member_id) {
            return;
        }
        let assignments: HashMap<String, Bytes> = request.assignments.into_iter().collect();
        let record = self.record(|member| assignments.get(&member.member_id).cloned().unwrap_or_default());
        let write = AssignmentWrite { generation_id: self.generation_id, assignments };
        cx.out.write(self.group_id.clone(), vec![record], Completion::Assignment(write));
    }

    /// Distributes the committed assignment, unless another rebalance has started meanwhile.
    pub(crate) fn assignment_written(&mut self, mut write: AssignmentWrite, cx: &mut Context<'_, R>) {
        if self.state != State::CompletingRebalance || self.generation_id != write.generation_id {
            return;
        }
        self.transition_to(State::Stable, cx.wall_clock_ms());
        cx.out
            .events
            .push(Event::Stable { group_id: self.group_id.to_string(), generation_id: self.generation_id });
        for member in self.members.values_mut() {
            member.assignment = write.assignments.remove(&member.member_id).unwrap_or_default();
        }
        let member_ids: Vec<String> = self.members.keys().cloned().collect();
        for member_id in member_ids {
            let response = self.assigned_response(&member_id);
            if self.respond_to_sync(&member_id, response, cx) {
                self.renew_session(&member_id, cx.now_ms);
            }
        }
    }

    fn assigned_response(&self, member_id: &str) -> SyncResponse {
        SyncResponse {
            error: None,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: self.members.get(member_id).map(|m| m.assignment.clone()).unwrap_or_default(),
        }
    }
}

/// Returns whether both values are present and differ. Old clients do not send the protocol.
fn differs(claimed: Option<&String>, actual: Option<&String>) -> bool {
    matches!((claimed, actual), (Some(claimed), Some(actual)) if claimed != actual)
}
