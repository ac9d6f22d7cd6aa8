//! The group coordinator's handlers for share group requests. Their error messages are the same as Apache
//! Kafka's.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::group::Group;
use super::{Coordinator, check_group_id};
use crate::groups::classic::Context;
use crate::groups::consumer::{JOINING, LEAVING, Refusal};
use crate::groups::log::Partitions;
use crate::groups::share::{
    Assigned, Description, Failures, HeartbeatRequest, StartOffsets, State, StateJob,
};
use crate::groups::{Effects, Error, Response, share};

impl<R> Coordinator<R> {
    /// Handles ShareGroupHeartbeat. The response is a [`Response::ShareHeartbeat`].
    pub fn share_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let group_id = request.group_id.clone();
        let admitted = request.check().and_then(|()| match request.member_epoch {
            JOINING => self
                .check_memory(&group_id)
                .map_err(Refusal::from)
                .and_then(|()| self.admit_share_group(&group_id).map(drop)),
            epoch if epoch != LEAVING && self.kind_of(&group_id).is_none() => {
                Err(Refusal::new(Error::GroupIdNotFound, format!("Share group {group_id} not found.")))
            }
            _ => self.share_group(&group_id).map(drop),
        });
        match admitted {
            Ok(()) => {
                self.run_share(&group_id, now_ms, effects, |group, cx| group.heartbeat(request, token, cx))
            }
            Err(refusal) => effects.replies.push((token, Response::ShareHeartbeat(Err(refusal)))),
        }
    }

    /// Handles ShareGroupDescribe for one group.
    ///
    /// # Errors
    /// There is no such share group.
    pub fn describe_share(&self, group_id: &str) -> Result<Description, Refusal> {
        check_group_id(group_id)?;
        self.share_group(group_id).map(share::Group::describe)
    }

    /// Returns the partitions with initialized share state. The result is empty for an unknown group.
    #[must_use]
    pub fn share_partitions(&self, group_id: &str) -> Partitions {
        self.share_group(group_id).map(share::Group::initialized).unwrap_or_default()
    }

    /// Handles AlterShareGroupOffsets for existing partitions, and creates the group if needed. The response
    /// is a [`Response::ShareOffsets`].
    pub fn alter_share_offsets(
        &mut self,
        group_id: &str,
        offsets: StartOffsets,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        match self.admit_share_group(group_id).and_then(|group| Ok(group.validate_delete()?)) {
            Ok(()) => {
                self.run_share(group_id, now_ms, effects, |group, cx| group.alter_offsets(offsets, token, cx))
            }
            Err(refusal) => effects.replies.push((token, Response::ShareOffsets(Err(refusal)))),
        }
    }

    /// Handles DeleteShareGroupOffsets for existing topics. The response is a [`Response::ShareOffsets`].
    pub fn delete_share_offsets(
        &mut self,
        group_id: &str,
        topic_ids: &BTreeSet<Uuid>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let group = check_group_id(group_id).map_err(Refusal::from).and_then(|()| self.share_group(group_id));
        match group.and_then(|group| Ok(group.validate_delete()?)) {
            Ok(()) => {
                self.run_share(group_id, now_ms, effects, |group, cx| {
                    group.delete_offsets(topic_ids, token, cx)
                });
            }
            Err(refusal) => effects.replies.push((token, Response::ShareOffsets(Err(refusal)))),
        }
    }

    /// Applies the result of a [`crate::groups::Event::AssignShares`].
    pub fn shares_assigned(&mut self, done: Assigned, now_ms: i64, effects: &mut Effects<R>) {
        let group_id = done.group_id().clone();
        self.run_share(&group_id, now_ms, effects, |group, cx| group.assigned(done, cx));
    }

    /// Removes and returns the pending jobs. Each job is a change of share partition state that the broker
    /// must send to the share coordinators. Call this after [`crate::groups::Event::ShareJobsDue`].
    pub fn take_share_jobs(&mut self) -> Vec<Arc<StateJob>> {
        std::mem::take(&mut self.share_jobs)
    }

    /// Reports that a job from [`Self::take_share_jobs`] has finished. `failures` lists the partitions for
    /// which the request to the share coordinator failed.
    pub fn share_job_done(
        &mut self,
        job: &Arc<StateJob>,
        failures: Failures,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        self.run(&job.group_id, now_ms, effects, |slot, cx| {
            if let Group::Share(group) = &mut slot.group
                && let Some(token) = group.job_done(job, failures, cx)
            {
                slot.delete(token, cx);
            }
        });
    }

    fn share_group(&self, group_id: &str) -> Result<&share::Group<R>, Refusal> {
        let what = match self.groups.get(group_id).map(|slot| &slot.group) {
            Some(Group::Share(group)) => return Ok(group),
            Some(_) => "is not a share group",
            None => "not found",
        };
        Err(Refusal::new(Error::GroupIdNotFound, format!("Group {group_id} {what}.")))
    }

    /// Creates the share group if the id is unused. Groups of other types are never converted to share
    /// groups.
    fn admit_share_group(&mut self, group_id: &str) -> Result<&share::Group<R>, Refusal> {
        check_group_id(group_id)?;
        if self.topics.is_none() {
            return Err(Error::CoordinatorLoadInProgress.into());
        }
        if self.kind_of(group_id).is_none() {
            self.add_group(group_id, |id| Group::Share(Box::new(share::Group::new(id, State::default()))))?;
        }
        self.share_group(group_id)
    }

    fn run_share(
        &mut self,
        group_id: &str,
        now_ms: i64,
        effects: &mut Effects<R>,
        action: impl FnOnce(&mut share::Group<R>, &mut Context<'_, R>),
    ) {
        self.run(group_id, now_ms, effects, |slot, cx| {
            if let Group::Share(group) = &mut slot.group {
                action(group, cx);
            }
        });
    }
}
