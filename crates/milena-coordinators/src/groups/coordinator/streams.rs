//! Streams group requests, and conversion of classic groups to Streams groups.

use bytes::Bytes;

use super::group::Group;
use super::{Coordinator, Slot};
use crate::groups::classic::{self, Context};
use crate::groups::consumer::{JOINING, Refusal};
use crate::groups::effects::{Completion, Event};
use crate::groups::streams::{Description, HeartbeatRequest, State};
use crate::groups::{Effects, Error, Response, streams};

impl<R> Coordinator<R> {
    /// Handles StreamsGroupHeartbeat. The response is a [`Response::StreamsHeartbeat`].
    pub fn streams_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        self.resume_copy(&request.group_id, now_ms, effects);
        if let Err(refusal) = self.admit_streams(&request) {
            return effects.replies.push((token, Response::StreamsHeartbeat(Err(refusal))));
        }
        let group_id = request.group_id.clone();
        self.run(&group_id, now_ms, effects, |slot, cx| {
            let refusal = match (slot.become_streams(&request, cx), &mut slot.group) {
                (Ok(()), Group::Streams(group)) => return group.heartbeat(request, &slot.offsets, token, cx),
                (Ok(()), _) => no_streams_group(&request.group_id, true),
                (Err(refusal), _) => refusal,
            };
            cx.out.reply(token, Response::StreamsHeartbeat(Err(refusal)));
        });
    }

    /// Validates a StreamsGroupHeartbeat. If a member is joining and no group of any type has the group id,
    /// creates the Streams group.
    fn admit_streams(&mut self, request: &HeartbeatRequest) -> Result<(), Refusal> {
        request.check()?;
        let group_id = request.group_id.as_str();
        match request.member_epoch {
            _ if self.groups.contains_key(group_id) => Ok(()),
            JOINING => {
                let make = |id| Group::Streams(Box::new(streams::Group::new(id, State::default())));
                self.check_memory(group_id)?;
                Ok(self.add_group(group_id, make)?)
            }
            ..JOINING => Err(no_streams_group(group_id, false)),
            _ => Err(Refusal::new(Error::GroupIdNotFound, format!("Streams group {group_id} not found."))),
        }
    }

    /// Handles StreamsGroupDescribe for one group.
    ///
    /// # Errors
    /// The group does not exist or is not a Streams group.
    pub fn describe_streams(&self, group_id: &str) -> Result<Description, Refusal> {
        match self.groups.get(group_id).map(|slot| &slot.group) {
            Some(Group::Streams(group)) => Ok(group.describe()),
            other => Err(no_streams_group(group_id, other.is_some())),
        }
    }

    /// Handles StreamsGroupTopologyDescriptionUpdate. The topology description is kept only in memory, so
    /// after a coordinator change, the new coordinator asks a member to send it again.
    ///
    /// # Errors
    /// The client is not a member of this Streams group, or runs a different topology.
    pub fn keep_topology_description(
        &mut self,
        group_id: &str,
        member_id: &str,
        topology_epoch: i32,
        description: Bytes,
    ) -> Result<(), Refusal> {
        match self.groups.get_mut(group_id).map(|slot| &mut slot.group) {
            Some(Group::Streams(group)) => group.keep_description(member_id, topology_epoch, description),
            other => Err(no_streams_group(group_id, other.is_some())),
        }
    }
}

impl<R> Slot<R> {
    /// Converts an empty classic group to a Streams group when a Streams member joins. The offsets are kept.
    fn become_streams(&mut self, request: &HeartbeatRequest, cx: &mut Context<'_, R>) -> Result<(), Refusal> {
        let Group::Classic(group) = &self.group else { return Ok(()) };
        if group.state() == classic::State::Dead {
            return Err(Error::CoordinatorNotAvailable.into());
        }
        if request.member_epoch != JOINING || !group.is_empty() {
            return Ok(());
        }
        let group_id = group.group_id().clone();
        let next = streams::Group::new(group_id.clone(), State::default());
        next.check_heartbeat(request, cx)?;
        let mut last = std::mem::replace(&mut self.group, Group::Streams(Box::new(next)));
        cx.out.events.push(Event::Converted { group_id: group_id.to_string(), to: "streams" });
        let records = last.delete(cx.wall_clock_ms());
        cx.out.write(group_id, records, Completion::None);
        last.unload(Error::RebalanceInProgress, &mut cx.out.replies);
        Ok(())
    }
}

fn no_streams_group(group_id: &str, is_of_another_kind: bool) -> Refusal {
    let what = if is_of_another_kind { "is not a streams group" } else { "not found" };
    Refusal::new(Error::GroupIdNotFound, format!("Group {group_id} {what}."))
}
