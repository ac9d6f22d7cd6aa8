//! Members that are not heard of, or do not give up what they have to.

use std::sync::Arc;

use super::Group;
use super::requests::TaskOffsets;
use super::warmup::Progress;
use crate::groups::classic::Context;
use crate::groups::consumer::AWAY;
use crate::groups::effects::Event;
use crate::groups::log::streams::{MemberState, StreamsRecord};
use crate::groups::log::{Record, TargetEpoch};

/// A deadline that never comes.
pub(super) const NEVER: i64 = i64::MAX;

/// What is known of a member besides its records.
#[derive(Debug)]
pub(super) struct Session {
    /// When it is given up unless it is heard of.
    expires_ms: i64,
    /// When it is given up unless it has given up tasks.
    revocation_ms: i64,
    /// Whether it is known from the log alone.
    is_loaded: bool,
    /// Nothing for a client that tells no offsets.
    pub(super) progress: Option<Arc<Progress>>,
    /// When it was last given a task to warm up.
    pub(super) warming_since_ms: i64,
}

impl Session {
    /// Takes over the offsets of a heartbeat.
    pub(super) fn report(&mut self, offsets: Option<TaskOffsets>, end_offsets: Option<TaskOffsets>) {
        if let Some(offsets) = offsets {
            Arc::make_mut(self.progress.get_or_insert_default()).offsets = offsets;
        }
        if let Some(end_offsets) = end_offsets {
            Arc::make_mut(self.progress.get_or_insert_default()).end_offsets = end_offsets;
        }
    }

    /// Whether the member is answered for the first time since the log was read.
    pub(super) fn take_loaded(&mut self) -> bool {
        std::mem::take(&mut self.is_loaded)
    }

    fn deadline(&self) -> (i64, &'static str) {
        match self.expires_ms <= self.revocation_ms {
            true => (self.expires_ms, "its session has ended"),
            false => (self.revocation_ms, "it did not give up tasks in time"),
        }
    }
}

impl<R> Group<R> {
    /// When [`Self::tick`] is next of use.
    pub(crate) fn wake_at_ms(&self) -> i64 {
        self.wake_at_ms
    }

    /// Makes sure that the group is looked after at `deadline_ms`.
    pub(super) fn arm(&mut self, deadline_ms: i64) {
        self.wake_at_ms = self.wake_at_ms.min(deadline_ms);
    }

    /// A member has been heard of: its session begins anew.
    pub(super) fn touch(&mut self, id: &Arc<str>, cx: &Context<'_, R>) -> &mut Session {
        let timeout_ms = cx.config.streams.of(&self.group_id).session_timeout_ms;
        let expires_ms = cx.now_ms.saturating_add(i64::from(timeout_ms));
        self.arm(expires_ms);
        let session = self.sessions.entry(id.clone()).or_insert(Session {
            expires_ms,
            revocation_ms: NEVER,
            is_loaded: false,
            progress: None,
            warming_since_ms: cx.now_ms,
        });
        session.expires_ms = expires_ms;
        session
    }

    /// A member that is to give up tasks has its rebalance timeout for that.
    pub(super) fn expect_revocation(&mut self, id: &str, cx: &Context<'_, R>) {
        let (Some(member), Some(session)) = (self.state.members.get(id), self.sessions.get_mut(id)) else {
            return;
        };
        let is_revoking = member.current.state == MemberState::UnrevokedTasks && member.current.epoch != AWAY;
        let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms.max(0));
        let deadline_ms = if is_revoking { cx.now_ms.saturating_add(timeout_ms) } else { NEVER };
        session.revocation_ms = deadline_ms;
        self.arm(deadline_ms);
    }

    /// The log has been read: members have a whole session to find this coordinator.
    pub(crate) fn loaded(&mut self, cx: &Context<'_, R>) {
        let members: Vec<Arc<str>> = self.state.members.keys().cloned().collect();
        for id in members {
            self.touch(&id, cx).is_loaded = true;
            self.expect_revocation(&id, cx);
        }
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_, R>) {
        let deadlines = self.sessions.iter().map(|(id, session)| (id, session.deadline()));
        let due = deadlines.filter(|(_, (at_ms, _))| *at_ms <= cx.now_ms);
        let due: Vec<(Arc<str>, &'static str)> = due.map(|(id, (_, reason))| (id.clone(), reason)).collect();
        self.remove_members(&due, cx);
        self.answer_waiting(cx);
        let sessions = self.sessions.values().map(|session| session.deadline().0);
        let waiting = self.waiting.iter().map(|waiting| waiting.deadline_ms);
        self.wake_at_ms = sessions.chain(waiting).min().unwrap_or(NEVER);
    }

    /// Takes members out of the group. The next heartbeat of another has their tasks assigned.
    pub(super) fn remove_members(&mut self, members: &[(Arc<str>, &'static str)], cx: &mut Context<'_, R>) {
        if members.is_empty() {
            return;
        }
        let mut records = Vec::new();
        for (id, reason) in members {
            self.forget_member(id, &mut records);
            let (group_id, member_id) = (self.group_id.to_string(), id.to_string());
            cx.out.events.push(Event::MemberRemoved { group_id, member_id, reason });
            if let Some(epoch) = self.state.epoch.clone() {
                self.raise_epoch(epoch, &mut records, cx);
            }
        }
        if self.is_empty() {
            let epoch = TargetEpoch { epoch: self.state.epoch(), timestamp_ms: 0 };
            self.put(StreamsRecord::TargetEpoch(Some(epoch)), &mut records);
            (self.assigning, self.shutdown_by) = (None, None);
            // The application may come back with other settings.
            (self.description_due_ms, self.description_wait_ms) = (i64::MIN, 0);
        }
        self.write(records, cx);
        self.answer_waiting(cx);
    }

    /// Takes back what the log says of a member.
    pub(super) fn forget_member(&mut self, id: &Arc<str>, records: &mut Vec<Record>) {
        self.sessions.remove(id);
        self.put(StreamsRecord::Current(id.clone(), None), records);
        self.put(StreamsRecord::Target(id.clone(), None), records);
        self.put(StreamsRecord::Member(id.clone(), None), records);
    }
}
