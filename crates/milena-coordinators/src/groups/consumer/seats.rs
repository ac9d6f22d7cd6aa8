//! Rolling restarts that move no partition but those of the member that goes, in groups with `milena.restart.grace.ms`.
//!
//! A member that leaves is *away*, as static members are, and its target stays. One that comes begins no epoch: it takes the target of
//! one that is away and wanted the same, or is a *spare* without partitions until there is one. Where either waits for longer than the
//! grace, partitions are shared out as ever. Only targets change hands here: `reconcile` sees to it that a partition has one owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::Group;
use super::requests::{AWAY, JOINING};
use super::state::Member;
use crate::groups::Config;
use crate::groups::classic::Context;
use crate::groups::effects::Event;
use crate::groups::log::{ConsumerRecord, CurrentAssignment, MemberMetadata, MemberState, Partitions};

/// A spare's target names this topic, which is none, without partitions. So the log tells it from a member that an assignor had nothing
/// for, and the next assignor takes the mark away.
const SPARE_MARK: Uuid = Uuid::nil();

/// Whether one member can do another's work.
fn is_alike(one: &MemberMetadata, other: &MemberMetadata) -> bool {
    one.subscription == other.subscription
        && one.assignor == other.assignor
        && one.classic.is_none()
        && other.classic.is_none()
}

impl Member {
    fn is_away(&self) -> bool {
        self.current.epoch == AWAY
    }

    /// Whether it is in the group only for a successor's sake.
    pub(super) fn is_vacancy(&self) -> bool {
        self.is_away() && self.metadata.instance_id.is_none()
    }
}

impl<R> Group<R> {
    pub(super) fn is_spare(&self, id: &str) -> bool {
        self.state.has_target_in(id, SPARE_MARK)
    }

    /// Whether `group.consumer.max.size` leaves no room for another member. A vacancy is room.
    pub(super) fn is_full(&self, config: &Config) -> bool {
        let members = &self.state.members;
        members.len() >= config.consumer_max_size
            && members.values().filter(|member| !member.is_vacancy()).count() >= config.consumer_max_size
    }

    /// How long a member may be silent.
    pub(super) fn patience_ms(&self, member: &Member, config: &Config) -> i64 {
        let classic = member.metadata.classic.as_ref().map(|classic| classic.session_timeout_ms);
        let session_ms = i64::from(classic.unwrap_or_else(|| config.timeouts(&self.group_id).session_ms));
        match () {
            () if member.is_vacancy() => config.restart_grace_ms(&self.group_id),
            () if member.is_away() => config.restart_grace_ms(&self.group_id).max(session_ms),
            () => session_ms,
        }
    }

    /// Lets a member go without a new epoch, if the group waits for successors; says whether it did. The member has not been heard of
    /// for `silent_ms`.
    pub(super) fn vacate(&mut self, id: &Arc<str>, silent_ms: i64, cx: &mut Context<'_, R>) -> bool {
        let grace_ms = cx.config.restart_grace_ms(&self.group_id);
        let Some(member) = self.state.members.get(id).filter(|_| grace_ms > 0) else { return false };
        let others = self.state.members.iter().filter(|(other, one)| *other != id && !one.is_away());
        if member.is_away() || member.metadata.classic.is_some() || others.clone().next().is_none() {
            return false;
        }
        let mut records = Vec::new();
        if self.is_spare(id) {
            // An assignor may be giving it a share.
            if self.state.epoch() != self.state.target_epoch() {
                return false;
            }
            self.spares_until_ms.pop_back();
            self.forget_member(id, &mut records);
            self.forget_unwanted_regexes(&mut records);
        } else {
            let mut spares = others.filter(|(other, _)| self.is_spare(other));
            let has_successor = spares.any(|(_, spare)| is_alike(&spare.metadata, &member.metadata));
            // A spare learns of it by its next heartbeat.
            let to_learn_ms = cx.config.timeouts(&self.group_id).heartbeat_interval_ms;
            let least_ms = if has_successor { i64::from(to_learn_ms).saturating_mul(2) } else { 0 };
            let wait_ms = grace_ms.saturating_sub(silent_ms).max(least_ms);
            if wait_ms <= 0 {
                return false;
            }
            let current = CurrentAssignment { epoch: AWAY, ..CurrentAssignment::default() };
            self.put(ConsumerRecord::Current(id.clone(), Some(current)), &mut records);
            self.deadlines.remove(id);
            self.set_deadline(id, wait_ms, cx, |deadlines| &mut deadlines.session_ms);
        }
        self.write(records, cx);
        true
    }

    /// The vacancies of a group in which nobody else is left: it is empty at once, so that its offsets can be reset.
    pub(super) fn needless_vacancies(&self) -> Vec<Arc<str>> {
        let members = &self.state.members;
        if members.values().all(|member| member.is_vacancy()) {
            return members.keys().cloned().collect();
        }
        Vec::new()
    }

    /// Whether a new member can do without a new epoch: it is like one that is away, or like one that may be about to leave.
    pub(super) fn has_seat_for(&self, metadata: &MemberMetadata, config: &Config) -> bool {
        if config.restart_grace_ms(&self.group_id) == 0 {
            return false;
        }
        let seated = self.state.members.iter().filter(|(id, _)| !self.is_spare(id)).map(|(_, member)| member);
        let mut alike = seated.clone().filter(|member| is_alike(&member.metadata, metadata));
        // No roll brings more new members at a time than there are old ones.
        let is_roll = self.spares_until_ms.len() < seated.count();
        let may_wait = is_roll && self.state.epoch() == self.state.target_epoch();
        alike.any(|member| may_wait || member.is_away())
    }

    /// Adds a member as a spare.
    pub(super) fn seat(
        &mut self,
        id: &Arc<str>,
        metadata: MemberMetadata,
        records: &mut Vec<ConsumerRecord>,
        cx: &Context<'_, R>,
    ) {
        self.put(ConsumerRecord::Member(id.clone(), Some(metadata)), records);
        let mark = Partitions::from([(SPARE_MARK, BTreeSet::new())]);
        self.put(ConsumerRecord::Target(id.clone(), Some(mark)), records);
        self.expect_vacancy(cx);
    }

    fn expect_vacancy(&mut self, cx: &Context<'_, R>) {
        let until_ms = cx.now_ms.saturating_add(cx.config.restart_grace_ms(&self.group_id));
        self.spares_until_ms.push_back(until_ms);
        self.arm(until_ms);
    }

    /// A member that has left joins again under its id: its target is still there.
    pub(super) fn bring_back_to_vacancy(&mut self, id: &Arc<str>, records: &mut Vec<ConsumerRecord>) {
        if self.state.members.get(id).is_some_and(|member| member.is_away()) {
            let current = CurrentAssignment { epoch: JOINING, ..CurrentAssignment::default() };
            self.put(ConsumerRecord::Current(id.clone(), Some(current)), records);
        }
    }

    /// A spare takes the place of the member that has been away for longest.
    pub(super) fn offer_vacancy(
        &mut self,
        id: &Arc<str>,
        records: &mut Vec<ConsumerRecord>,
        cx: &mut Context<'_, R>,
    ) {
        let Some(spare) = self.state.members.get(id).filter(|_| self.is_spare(id)) else { return };
        let fitting = self.state.members.iter().filter(|(other, member)| {
            member.is_away() && !self.is_spare(other) && is_alike(&member.metadata, &spare.metadata)
        });
        let until_ms = |id: &Arc<str>| self.deadlines.get(id).map(|deadlines| deadlines.session_ms);
        let Some(gone) = fitting.map(|(id, _)| id).min_by_key(|id| until_ms(id)).cloned() else { return };
        // In this state a member takes what its target has, though the epoch is the same.
        let current = CurrentAssignment { state: MemberState::UnreleasedPartitions, ..spare.current.clone() };
        let target = self.state.target(&gone);
        self.forget_member(&gone, records);
        self.put(ConsumerRecord::Target(id.clone(), Some((*target).clone())), records);
        self.put(ConsumerRecord::Current(id.clone(), Some(current)), records);
        self.spares_until_ms.pop_front();
        // An assignor that is at work shares out to the one that has gone: it begins anew.
        self.assigning = None;
        cx.out.events.push(Event::Succeeded {
            group_id: self.group_id.to_string(),
            member_id: id.to_string(),
            predecessor: gone.to_string(),
        });
    }

    /// The log has been read: spares have a whole grace to find a vacancy.
    pub(super) fn seats_loaded(&mut self, cx: &Context<'_, R>) {
        self.spares_until_ms.clear();
        if self.state.epoch() == self.state.target_epoch() {
            let spares = self.state.members.keys().filter(|id| self.is_spare(id)).count();
            (0..spares).for_each(|_| self.expect_vacancy(cx));
        }
    }

    /// Spares get shares of their own once one of them has waited for long enough.
    pub(super) fn look_after_spares(&mut self, cx: &mut Context<'_, R>) {
        if self.spares_until_ms.front().is_some_and(|until_ms| *until_ms <= cx.now_ms) {
            let mut records = Vec::new();
            self.raise_epoch(true, &mut records, cx);
            self.write(records, cx);
        }
    }
}
