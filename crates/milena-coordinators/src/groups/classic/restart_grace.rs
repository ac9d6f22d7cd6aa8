//! Rolling restarts without a rebalance, for groups with `milena.restart.grace.ms`.
//!
//! A consumer that leaves a stable group leaves a *vacancy*: its assignment stays reserved and unconsumed. A
//! new consumer joins the current generation. It takes a vacancy with the same topics, or waits without
//! partitions as a *spare* until one appears. If a vacancy or spare outlasts the grace period, the group
//! rebalances as usual. Every rebalance discards all vacancies and spares.
//!
//! Only a JoinGroup takes a vacancy, and its response waits until that is committed. So no coordinator hands
//! out a vacancy twice, or assumes that a member has an assignment that it never received.

use std::collections::{BTreeSet, HashSet, VecDeque};

use bytes::Bytes;

use super::member::{Member, NEVER};
use super::requests::{JoinRequest, JoinResponse};
use super::{Context, Group, State, subscription};
use crate::groups::Error;
use crate::groups::consumer::{EmbeddedAssignment, STICKY_ASSIGNORS};
use crate::groups::effects::{Completion, Event, Response};
use crate::groups::log::MemberValue;

/// `ConsumerProtocolAssignment` of version 0 without topics and user data.
const NO_PARTITIONS: &[u8] = b"\0\0\0\0\0\0\xff\xff\xff\xff";
/// An empty assignment with the user data `spare`. In a group record it distinguishes a spare (a member
/// waiting to replace another) from a member with an empty assignment.
const SPARE_IN_LOG: &[u8] = b"\0\0\0\0\0\0\0\0\0\x05spare";
/// The sentinel session timeout that marks a departed member's reserved assignment (a vacancy) in a group
/// record. A coordinator without vacancy support expires it immediately.
const VACANT_IN_LOG: i32 = -1;
/// Interval between the coordinator's checks for new partitions in the subscribed topics. The checks stand in
/// for the group leader, which normally detects new partitions but may have left without a rebalance.
const PARTITIONS_CHECK_INTERVAL_MS: i64 = 5_000;

/// The vacancies (assignments reserved after their member left) and spares (new members waiting for a
/// vacancy) of the current generation.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// The assignments that are reserved after their member left, oldest first.
    vacancies: Vec<Vacancy>,
    /// The deadlines of the spares (new members that wait for a departing member's assignment), in ascending
    /// order. There are as many deadlines as spares, but they are not tied to particular spares: whichever
    /// spare gets an assignment, the earliest deadline is removed.
    spares_until_ms: VecDeque<i64>,
    /// Time of the next check for new partitions.
    check_at_ms: Option<i64>,
    /// Version of the cluster's topic metadata at the last check for new partitions.
    checked_topics: Option<u64>,
    /// Whether the group leader that computed the assignment has left. No member then watches for new
    /// partitions, so the coordinator does.
    ///
    /// The flag is persisted as a null leader in the group's record. A new coordinator needs it even if
    /// `milena.restart.grace.ms` has been unset in the meantime.
    pub(super) has_assignor_left: bool,
}

#[derive(Debug)]
struct Vacancy {
    /// The departed member, as stored in the log.
    member: MemberValue,
    topics: Option<BTreeSet<String>>,
    until_ms: i64,
}

impl Reservations {
    /// Returns when [`Group::tick_reservations`] must run next.
    pub(super) fn deadline_ms(&self) -> i64 {
        self.waiting_until_ms().min(self.check_at_ms.unwrap_or(NEVER))
    }

    pub(super) fn waiting_until_ms(&self) -> i64 {
        let vacancies = self.vacancies.iter().map(|vacancy| vacancy.until_ms);
        vacancies.chain(self.spares_until_ms.front().copied()).min().unwrap_or(NEVER)
    }

    /// Returns the departed members whose assignments are reserved, as entries for the group record.
    pub(super) fn records(&self) -> impl Iterator<Item = MemberValue> {
        self.vacancies.iter().map(|vacancy| vacancy.member.clone())
    }

    /// Restores a member entry of the group record. An entry that reserves a departed member's assignment is
    /// kept here. An entry of an ordinary member is returned to the caller.
    pub(super) fn load(&mut self, member: MemberValue) -> Option<MemberValue> {
        if member.session_timeout_ms != VACANT_IN_LOG {
            return Some(member);
        }
        let topics = subscription::topics(&member.subscription);
        self.vacancies.push(Vacancy { member, topics, until_ms: NEVER });
        None
    }
}

impl<R> Member<R> {
    /// Returns the assignment to store in the group record.
    pub(super) fn logged_assignment(&self) -> Bytes {
        if self.is_spare { Bytes::from_static(SPARE_IN_LOG) } else { self.assignment.clone() }
    }

    fn make_spare(&mut self) {
        (self.is_spare, self.assignment) = (true, Bytes::from_static(NO_PARTITIONS));
    }
}

impl<R> Group<R> {
    /// Removes a member without a rebalance and reserves its assignment, if `milena.restart.grace.ms`
    /// applies. Returns whether it did. `silent_ms` is the time since the member's last request.
    pub(super) fn vacate(&mut self, member_id: &str, silent_ms: i64, cx: &mut Context<'_, R>) -> bool {
        if self.members.len() == 1 || !self.can_replace_members(cx) {
            return false;
        }
        // A member that was issued an id but has not joined with it yet has no assignment to reserve.
        let Some(member) = self.members.get(member_id) else {
            return self.pending_members.remove(member_id).is_some();
        };
        if member.is_spare {
            self.reservations.spares_until_ms.pop_back();
        } else {
            let topics = self.topics_of(member);
            let left_ms = cx.config.restart_grace_ms(&self.group_id).saturating_sub(silent_ms);
            // A new member may already be waiting for this assignment, but it learns that the assignment is
            // free only with its next heartbeat. So reserve the assignment for at least the waiting member's
            // session timeout.
            let spares = self.members.values().filter(|one| one.is_spare && self.topics_of(one) == topics);
            let wait_ms = spares.map(|spare| i64::from(spare.session_timeout_ms)).fold(left_ms, i64::max);
            if wait_ms <= 0 {
                return false;
            }
            let logged = member.record(self.protocol_name.as_deref(), member.assignment.clone());
            let member = MemberValue { session_timeout_ms: VACANT_IN_LOG, ..logged };
            let until_ms = cx.now_ms.saturating_add(wait_ms);
            self.reservations.vacancies.push(Vacancy { member, topics, until_ms });
            self.check_partitions_soon(cx.now_ms);
        }
        self.reservations.has_assignor_left |= self.is_leader(member_id);
        self.remove(member_id, Error::UnknownMemberId, cx);
        self.write_reservations(cx);
        true
    }

    /// Returns whether a new member can join without a rebalance. Its subscription must match that of a
    /// departed member whose assignment is reserved, or of a current member that it may be about to replace.
    pub(super) fn can_join_as_spare(&self, request: &JoinRequest, cx: &Context<'_, R>) -> bool {
        if !self.can_replace_members(cx) {
            return false;
        }
        let topics = self.topics_in(request);
        if topics.is_none() {
            return false;
        }
        let active = self.members.values().filter(|member| !member.is_spare);
        // In a rolling restart, each waiting new member replaces a current member, so there are never more
        // waiting members than current members. If there would be more, the group is scaling up and needs a
        // rebalance.
        let is_roll = self.reservations.spares_until_ms.len() < active.clone().count();
        let is_like_a_member = || active.into_iter().any(|member| self.topics_of(member) == topics);
        self.reservations.vacancies.iter().any(|vacancy| vacancy.topics == topics)
            || (is_roll && is_like_a_member())
    }

    /// Adds a member to the current generation without a rebalance. It takes over a matching reserved
    /// assignment, or waits for one as a spare.
    pub(super) fn add_spare(
        &mut self,
        member_id: &str,
        mut request: JoinRequest,
        token: R,
        cx: &mut Context<'_, R>,
    ) {
        let protocol_type = std::mem::take(&mut request.protocol_type);
        let mut member = Member::new(member_id.to_owned(), request);
        member.is_new = false;
        member.make_spare();
        self.add(member, protocol_type);
        let until_ms = cx.now_ms.saturating_add(cx.config.restart_grace_ms(&self.group_id));
        self.reservations.spares_until_ms.push_back(until_ms);
        self.offer_vacancy(member_id, token, cx);
    }

    /// Returns whether the request comes from a spare (a member waiting to replace another) that rejoins with
    /// the same topics.
    pub(super) fn is_rejoining_spare(&self, request: &JoinRequest) -> bool {
        let spare = self.members.get(&request.member_id).filter(|member| member.is_spare);
        spare.is_some_and(|spare| self.topics_of(spare) == self.topics_in(request))
    }

    /// Returns whether a static member rejoins a group with `milena.restart.grace.ms` and subscribes to
    /// different topics than before. Kafka applies the new subscription only at the next rebalance, but such
    /// a group may never rebalance on its own.
    pub(super) fn wants_other_topics(
        &self,
        member_id: &str,
        request: &JoinRequest,
        cx: &Context<'_, R>,
    ) -> bool {
        cx.config.restart_grace_ms(&self.group_id) > 0
            && self
                .members
                .get(member_id)
                .is_some_and(|member| self.topics_of(member) != self.topics_in(request))
    }

    /// Returns whether the member is waiting to replace another, and would get a departed member's assignment
    /// by rejoining.
    pub(super) fn has_vacancy_for(&self, member_id: &str) -> bool {
        self.vacancy_for(member_id).is_some()
    }

    /// Handles the JoinGroup of a spare (a member waiting to replace another). Gives the spare a departed
    /// member's assignment if one matches, and then responds.
    pub(super) fn offer_vacancy(&mut self, member_id: &str, token: R, cx: &mut Context<'_, R>) {
        if let Some(place) = self.vacancy_for(member_id)
            && let Some(member) = self.members.get_mut(member_id)
        {
            let gone = self.reservations.vacancies.remove(place).member;
            (member.is_spare, member.assignment) = (false, gone.assignment);
            self.reservations.spares_until_ms.pop_front();
            cx.out.events.push(Event::Succeeded {
                group_id: self.group_id.to_string(),
                member_id: member_id.to_owned(),
                predecessor: gone.member_id,
            });
        }
        self.renew_session(member_id, cx.now_ms);
        self.pending_sync.insert(member_id.to_owned());
        let deadline_ms = cx.now_ms.saturating_add(self.rebalance_timeout_ms());
        self.sync_deadline_ms = Some(deadline_ms);
        self.arm(deadline_ms);
        self.write_reservations(cx);
        self.respond_as_follower(member_id, token, cx);
    }

    /// Responds to a JoinGroup once the group record with the member's assignment is committed to the log.
    /// The response never names the member as group leader, so that the member does not compute a new
    /// assignment.
    pub(super) fn respond_as_follower(&self, member_id: &str, token: R, cx: &mut Context<'_, R>) {
        let mut response = JoinResponse { members: Vec::new(), ..self.joined_response(member_id, false) };
        if self.is_leader(member_id) {
            response.leader.clear();
        }
        cx.out.reply_when_committed(&self.group_id, token, Response::Join(response));
    }

    /// Discards all reserved assignments and stops members from waiting for them, because a rebalance
    /// reassigns everything.
    pub(super) fn clear_reservations(&mut self) {
        self.reservations = Reservations::default();
        self.members.values_mut().for_each(|member| member.is_spare = false);
    }

    /// Starts the `milena.restart.grace.ms` timers again after the coordinator has loaded the group from the
    /// log. There is a timer for each assignment that is reserved for a departed member's replacement, and
    /// for each new member that waits for an assignment.
    pub(super) fn restart_grace_periods(&mut self, cx: &Context<'_, R>) {
        let grace_ms = cx.config.restart_grace_ms(&self.group_id);
        let until_ms = cx.now_ms.saturating_add(grace_ms);
        self.reservations.vacancies.iter_mut().for_each(|vacancy| vacancy.until_ms = until_ms);
        for member in self.members.values_mut().filter(|member| member.assignment == SPARE_IN_LOG) {
            member.make_spare();
            self.reservations.spares_until_ms.push_back(until_ms);
        }
        if (grace_ms > 0 || self.reservations.has_assignor_left) && self.state == State::Stable {
            self.check_partitions_soon(cx.now_ms);
        }
        self.arm(self.reservations.deadline_ms());
    }

    /// Starts a rebalance if a reserved assignment or a waiting new member has outlasted
    /// `milena.restart.grace.ms`, or if a subscribed topic has new partitions that are not assigned.
    pub(super) fn tick_reservations(&mut self, cx: &mut Context<'_, R>) {
        if self.reservations.waiting_until_ms() <= cx.now_ms {
            return self.prepare_rebalance("milena.restart.grace.ms expired", "", cx);
        }
        if self.reservations.check_at_ms.is_none_or(|at_ms| at_ms > cx.now_ms) {
            return;
        }
        self.check_partitions_soon(cx.now_ms);
        let version = cx.topics.map(|known| known.version);
        let has_changed = std::mem::replace(&mut self.reservations.checked_topics, version) != version;
        if has_changed && self.is_all_assigned(cx) == Some(false) {
            self.prepare_rebalance("unassigned partitions found", "", cx);
        }
    }

    /// Schedules a check for new partitions that are not assigned. Normally the group leader detects them and
    /// triggers a rebalance. After a rolling restart without a rebalance, the group may have no leader to do
    /// that.
    fn check_partitions_soon(&mut self, now_ms: i64) {
        self.reservations.check_at_ms = Some(now_ms.saturating_add(PARTITIONS_CHECK_INTERVAL_MS));
    }

    fn write_reservations(&mut self, cx: &mut Context<'_, R>) {
        self.arm(self.reservations.deadline_ms());
        let record = self.record(Member::logged_assignment);
        cx.out.write(self.group_id.clone(), vec![record], Completion::None);
    }

    /// Returns whether a new member may replace a departed member without a rebalance. That is not allowed
    /// between the two rounds of a cooperative rebalance, because the members that revoked partitions in the
    /// first round must trigger the second.
    fn can_replace_members(&self, cx: &Context<'_, R>) -> bool {
        self.state == State::Stable
            && cx.config.restart_grace_ms(&self.group_id) > 0
            && self.is_all_assigned(cx) == Some(true)
    }

    /// Returns whether every subscribed partition is assigned. Returns `None` if an assignment has
    /// assignor-specific user data, as in Kafka Streams, because a replacement member may be unable to use
    /// such an assignment.
    fn is_all_assigned(&self, cx: &Context<'_, R>) -> Option<bool> {
        let (topics, wanted) = (&*cx.topics?.topics, self.subscribed_topics.as_ref()?);
        let is_sticky = STICKY_ASSIGNORS.contains(&self.protocol_name.as_deref()?);
        let vacant = self.reservations.vacancies.iter().map(|vacancy| &vacancy.member.assignment);
        let mut assigned = HashSet::new();
        for assignment in self.members.values().map(|member| &member.assignment).chain(vacant) {
            let assignment = EmbeddedAssignment::decode(assignment, topics).ok()?;
            if assignment.has_user_data && !is_sticky {
                return None;
            }
            for (topic_id, partitions) in assignment.partitions.unwrap_or_default() {
                assigned.extend(partitions.into_iter().map(|partition| (topic_id, partition)));
            }
        }
        let mut wanted = wanted.iter().filter_map(|name| topics.topic(name));
        Some(wanted.all(|topic| (0..topic.partitions).all(|index| assigned.contains(&(topic.id, index)))))
    }

    /// Returns the index of the reserved assignment that a waiting member would take over. A static member
    /// gets its own former assignment, and any other member gets the oldest.
    fn vacancy_for(&self, member_id: &str) -> Option<usize> {
        let spare = self.members.get(member_id).filter(|member| member.is_spare)?;
        let topics = self.topics_of(spare);
        let fitting =
            self.reservations.vacancies.iter().enumerate().filter(|(_, vacancy)| vacancy.topics == topics);
        let best =
            fitting.min_by_key(|(_, vacancy)| vacancy.member.group_instance_id != spare.group_instance_id);
        best.map(|(place, _)| place)
    }

    fn topics_of(&self, member: &Member<R>) -> Option<BTreeSet<String>> {
        subscription::topics(&member.metadata(self.protocol_name.as_deref()))
    }

    /// Returns the topics that a JoinGroup subscribes to. Returns `None` if the member's preferred assignor
    /// is not the group's current assignor, because that requires a rebalance.
    fn topics_in(&self, request: &JoinRequest) -> Option<BTreeSet<String>> {
        let offer =
            request.protocols.first().filter(|offer| Some(&offer.name) == self.protocol_name.as_ref())?;
        subscription::topics(&offer.metadata)
    }
}
