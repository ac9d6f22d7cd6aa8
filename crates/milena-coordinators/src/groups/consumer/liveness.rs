//! Members that are not heard of, or do not do what they have to.

use std::sync::Arc;

use super::Group;
use super::requests::AWAY;
use crate::groups::classic::Context;
use crate::groups::effects::Event;
use crate::groups::log::MemberState;

/// When a member is given up, and for which reason.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadlines {
    /// It has not been heard of.
    pub(super) session_ms: i64,
    /// It has not given up partitions.
    pub(super) revocation_ms: i64,
    /// A member of the classic protocol has not joined again.
    pub(super) join_ms: i64,
    /// A member of the classic protocol has not asked for its assignment.
    pub(super) sync_ms: i64,
}

/// A deadline that never comes.
pub(super) const NEVER: i64 = i64::MAX;

const SESSION_ENDED: &str = "its session has ended";

impl Default for Deadlines {
    fn default() -> Self {
        Self { session_ms: NEVER, revocation_ms: NEVER, join_ms: NEVER, sync_ms: NEVER }
    }
}

impl Deadlines {
    fn next(&self) -> (i64, &'static str) {
        let all = [
            (self.session_ms, SESSION_ENDED),
            (self.revocation_ms, "it did not give up partitions in time"),
            (self.join_ms, "it did not join again in time"),
            (self.sync_ms, "it did not ask for its assignment in time"),
        ];
        all.into_iter().min_by_key(|(at_ms, _)| *at_ms).unwrap_or((NEVER, ""))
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
    pub(super) fn touch(&mut self, id: &Arc<str>, cx: &Context<'_, R>) {
        let Some(member) = self.state.members.get(id) else { return };
        let timeout_ms = self.patience_ms(member, cx.config);
        self.set_deadline(id, timeout_ms, cx, |deadlines| &mut deadlines.session_ms);
    }

    /// Sets one deadline of a member.
    pub(super) fn set_deadline(
        &mut self,
        id: &Arc<str>,
        timeout_ms: i64,
        cx: &Context<'_, R>,
        which: impl FnOnce(&mut Deadlines) -> &mut i64,
    ) {
        let deadline_ms = cx.now_ms.saturating_add(timeout_ms);
        *which(self.deadlines.entry(id.clone()).or_default()) = deadline_ms;
        self.arm(deadline_ms);
    }

    /// A member that is to give up partitions has its rebalance timeout for that. Those of the classic protocol have to join
    /// again, and static members that are away have none.
    pub(super) fn expect_revocation(&mut self, id: &Arc<str>, cx: &Context<'_, R>) {
        let Some(member) = self.state.members.get(id) else { return };
        let is_revoking = member.current.state == MemberState::UnrevokedPartitions
            && member.current.epoch != AWAY
            && member.metadata.classic.is_none();
        let timeout_ms =
            if is_revoking { i64::from(member.metadata.rebalance_timeout_ms.max(0)) } else { NEVER };
        self.set_deadline(id, timeout_ms, cx, |deadlines| &mut deadlines.revocation_ms);
    }

    /// The log has been read: members have a whole session to find this coordinator.
    pub(crate) fn loaded(&mut self, cx: &Context<'_, R>) {
        let members: Vec<Arc<str>> = self.state.members.keys().cloned().collect();
        for id in members {
            self.touch(&id, cx);
            self.expect_revocation(&id, cx);
        }
        self.seats_loaded(cx);
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_, R>) {
        let mut due: Vec<(Arc<str>, &'static str)> = self
            .deadlines
            .iter()
            .map(|(id, deadlines)| (id, deadlines.next()))
            .filter(|(_, (at_ms, _))| *at_ms <= cx.now_ms)
            .map(|(id, (_, reason))| (id.clone(), reason))
            .collect();
        let session_ms = i64::from(cx.config.timeouts(&self.group_id).session_ms);
        due.retain(|(id, reason)| *reason != SESSION_ENDED || !self.vacate(id, session_ms, cx));
        self.remove_members(&due, cx);
        self.look_after_spares(cx);
        self.answer_waiting(cx);
        let sessions = self.deadlines.values().map(|deadlines| deadlines.next().0);
        let waiting = self.waiting.iter().map(|(deadline_ms, _)| *deadline_ms);
        self.wake_at_ms =
            sessions.chain(waiting).chain(self.spares_until_ms.front().copied()).min().unwrap_or(NEVER);
        self.share_out(cx);
    }

    /// Takes members out of the group, and shares out what they had.
    pub(super) fn remove_members(&mut self, members: &[(Arc<str>, &'static str)], cx: &mut Context<'_, R>) {
        if members.is_empty() {
            return;
        }
        let mut records = Vec::new();
        for (id, reason) in members {
            self.forget_member(id, &mut records);
            cx.out.events.push(Event::MemberRemoved {
                group_id: self.group_id.to_string(),
                member_id: id.to_string(),
                reason,
            });
        }
        for id in self.needless_vacancies() {
            self.forget_member(&id, &mut records);
        }
        self.forget_unwanted_regexes(&mut records);
        self.raise_epoch(true, &mut records, cx);
        self.write(records, cx);
        self.start_work(cx);
    }
}
