//! Resets the offsets of a group that has members (safety rule 29).

use super::{Coordinator, Group};
use crate::groups::offsets::CommitRequest;
use crate::groups::{Effects, Error, Response};

impl<R> Coordinator<R> {
    /// Removes all members of a group and then commits the offsets. Returns whether the request was accepted.
    /// The response is a [`Response::Commit`], sent once both changes are committed.
    pub fn force_reset(
        &mut self,
        request: CommitRequest,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> bool {
        self.resume_copy(&request.group_id, now_ms, effects);
        if let Err(error) = self.admit_forced_reset(&request, now_ms) {
            effects.replies.push((token, Response::Commit(Err(error))));
            return false;
        }
        self.prepare_commit(&request, now_ms, effects);
        let group_id = request.group_id.clone();
        self.run(&group_id, now_ms, effects, |slot, cx| {
            slot.remove_members("its offsets were reset", cx);
            slot.commit(request, token, cx);
        });
        true
    }

    fn admit_forced_reset(&mut self, request: &CommitRequest, now_ms: i64) -> Result<(), Error> {
        if request.names_member() {
            return Err(Error::InvalidRequest);
        }
        match self.admit_commit(request, false, now_ms) {
            // An ordinary reset gets this error if the group has members.
            Err(Error::UnknownMemberId) => {}
            other => return other,
        }
        match self.groups.get(request.group_id.as_str()).map(|slot| &slot.group) {
            Some(Group::Classic(group)) if group.uses_consumer_protocol() => Ok(()),
            Some(Group::Consumer(_) | Group::Streams(_)) => Ok(()),
            // Other members, such as Connect workers, do not read the group's offsets.
            _ => Err(Error::InconsistentGroupProtocol),
        }
    }
}
