//! Keeps removed members from committing their old positions over a reset or a rewind (safety rule 29).
//!
//! An empty group accepts commits without an epoch, and some clients send one before they rejoin. Java's consumer
//! keeps its member ID for that commit, and aiokafka drops it.

use std::collections::HashSet;

use super::{Coordinator, Group, Slot};
use crate::groups::Error;
use crate::groups::classic::Context;
use crate::groups::offsets::CommitRequest;

/// Size at which a fence forgets the members of earlier resets, in bytes.
const MAX_BYTES: usize = 1 << 20;

/// The commits without an epoch that a group rejects.
#[derive(Debug, Default)]
pub(super) struct CommitFence {
    removed_ids: HashSet<String>,
    /// The deadline for rejecting commits without a member ID. They may also come from admin clients and from
    /// consumers that assign partitions themselves.
    anonymous_until_ms: Option<i64>,
    /// The estimated memory of `removed_ids`, in bytes.
    pub(super) bytes: usize,
}

impl CommitFence {
    fn rejects(&self, member_id: &str, in_transaction: bool, now_ms: i64) -> bool {
        match member_id {
            // Older transactional producers never send a member ID, and the error would be fatal for them.
            "" => !in_transaction && self.anonymous_until_ms.is_some_and(|until_ms| now_ms < until_ms),
            id => self.removed_ids.contains(id),
        }
    }
}

impl<R> Slot<R> {
    /// Removes all members and fences their commits.
    pub(super) fn remove_members(&mut self, reason: &'static str, cx: &mut Context<'_, R>) {
        self.fence_members(cx);
        match &mut self.group {
            Group::Classic(group) => group.make_empty(reason, cx),
            Group::Consumer(group) => group.make_empty(reason, cx),
            Group::Streams(group) => group.make_empty(reason, cx),
            Group::Share(_) => {}
        }
    }

    fn fence_members(&mut self, cx: &Context<'_, R>) {
        let sessions = self.group.session_timeouts(cx.config);
        if sessions.is_empty() {
            return;
        }
        let mut fence = self.fence.take().filter(|fence| fence.bytes < MAX_BYTES).unwrap_or_default();
        for (member_id, timeout_ms) in sessions {
            let until_ms = cx.now_ms.saturating_add(timeout_ms.into());
            fence.anonymous_until_ms = fence.anonymous_until_ms.max(Some(until_ms));
            if fence.removed_ids.insert(member_id.to_owned()) {
                fence.bytes += size_of::<String>() + member_id.len();
            }
        }
        self.fence = Some(fence);
    }

    /// Stops rejecting commits without a member ID once a member has its assignment.
    pub(super) fn update_fence(&mut self) {
        if let Some(fence) = &mut self.fence
            && self.group.has_assignment()
        {
            fence.anonymous_until_ms = None;
        }
    }
}

impl<R> Coordinator<R> {
    /// Fails if the commit may come from a member that a reset or a rewind has removed.
    pub(super) fn check_fence(
        &self,
        request: &CommitRequest,
        in_transaction: bool,
        now_ms: i64,
    ) -> Result<(), Error> {
        let fence = || self.groups.get(request.group_id.as_str())?.fence.as_ref();
        let is_fenced = request.generation_id < 0
            && fence().is_some_and(|fence| fence.rejects(&request.member_id, in_transaction, now_ms));
        if is_fenced { Err(Error::UnknownMemberId) } else { Ok(()) }
    }
}
