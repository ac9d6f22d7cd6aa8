//! Rolling restarts without a rebalance, in groups with `milena.restart.grace.ms`.
//!
//! A consumer that leaves a stable group leaves a *vacancy*: its assignment, which nobody has meanwhile. One that comes joins the
//! generation that there is. It takes a vacancy of the same topics, or is a *spare* without partitions until there is one. Where
//! either waits for longer than the grace, the group rebalances as ever, and every rebalance ends all such waiting.
//!
//! A vacancy is taken by a JoinGroup alone, which is answered once the log has it: no coordinator gives one away twice, nor takes a
//! member to have what it was never told of.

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
/// The same with user data by which a record tells a spare from a member that the leader had nothing for.
const SPARE_IN_LOG: &[u8] = b"\0\0\0\0\0\0\0\0\0\x05spare";
/// The session timeout of a vacancy in a record. A coordinator that knows of no vacancies gives such a member up at once.
const VACANT_IN_LOG: i32 = -1;
/// How often the coordinator looks for new partitions in the place of a leader that has left.
const PARTITIONS_CHECK_INTERVAL_MS: i64 = 5_000;

/// What waits in the current generation.
#[derive(Debug, Default)]
pub(super) struct Seats {
    /// The oldest first.
    vacancies: Vec<Vacancy>,
    /// One deadline for each spare, in order. Whichever of them gets a vacancy, the earliest goes.
    spares_until_ms: VecDeque<i64>,
    /// When partitions are looked for next.
    check_at_ms: Option<i64>,
    /// The topics, by their version, that were looked through last.
    checked_topics: Option<u64>,
    /// Whether the member that computed the assignment has left, so that no member watches for new partitions. The group's record
    /// stores this as a null leader, because it stays true after the grace is removed and after the coordinator moves.
    pub(super) has_assignor_left: bool,
}

#[derive(Debug)]
struct Vacancy {
    /// The member that has gone, as the log has it.
    member: MemberValue,
    topics: Option<BTreeSet<String>>,
    until_ms: i64,
}

impl Seats {
    /// When [`Group::look_after_seats`] is next of use.
    pub(super) fn deadline_ms(&self) -> i64 {
        self.waiting_until_ms().min(self.check_at_ms.unwrap_or(NEVER))
    }

    pub(super) fn waiting_until_ms(&self) -> i64 {
        let vacancies = self.vacancies.iter().map(|vacancy| vacancy.until_ms);
        vacancies.chain(self.spares_until_ms.front().copied()).min().unwrap_or(NEVER)
    }

    /// The vacancies as members of a record.
    pub(super) fn records(&self) -> impl Iterator<Item = MemberValue> {
        self.vacancies.iter().map(|vacancy| vacancy.member.clone())
    }

    /// Keeps a member of a record if it is a vacancy, and gives any other back.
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
    /// Its assignment as a record has it.
    pub(super) fn logged_assignment(&self) -> Bytes {
        if self.is_spare { Bytes::from_static(SPARE_IN_LOG) } else { self.assignment.clone() }
    }

    fn make_spare(&mut self) {
        (self.is_spare, self.assignment) = (true, Bytes::from_static(NO_PARTITIONS));
    }
}

impl<R> Group<R> {
    /// Takes a member out without a rebalance, if the group waits for successors; says whether it did. The member has not been heard
    /// of for `silent_ms`.
    pub(super) fn vacate(&mut self, member_id: &str, silent_ms: i64, cx: &mut Context<'_, R>) -> bool {
        if self.members.len() == 1 || !self.keeps_seats(cx) {
            return false;
        }
        // One that has only been given its id has nothing to leave.
        let Some(member) = self.members.get(member_id) else {
            return self.pending_members.remove(member_id).is_some();
        };
        if member.is_spare {
            self.seats.spares_until_ms.pop_back();
        } else {
            let topics = self.topics_of(member);
            let left_ms = cx.config.restart_grace_ms(&self.group_id).saturating_sub(silent_ms);
            // A spare learns of it by its next heartbeat.
            let spares = self.members.values().filter(|one| one.is_spare && self.topics_of(one) == topics);
            let wait_ms = spares.map(|spare| i64::from(spare.session_timeout_ms)).fold(left_ms, i64::max);
            if wait_ms <= 0 {
                return false;
            }
            let logged = member.record(self.protocol_name.as_deref(), member.assignment.clone());
            let member = MemberValue { session_timeout_ms: VACANT_IN_LOG, ..logged };
            let until_ms = cx.now_ms.saturating_add(wait_ms);
            self.seats.vacancies.push(Vacancy { member, topics, until_ms });
            self.check_partitions_soon(cx.now_ms);
        }
        self.seats.has_assignor_left |= self.is_leader(member_id);
        self.remove(member_id, Error::UnknownMemberId, cx);
        self.write_seats(cx);
        true
    }

    /// Whether a new member can do without a rebalance: it wants what a vacancy has, or what a member has that may be about to leave.
    pub(super) fn has_seat_for(&self, request: &JoinRequest, cx: &Context<'_, R>) -> bool {
        if !self.keeps_seats(cx) {
            return false;
        }
        let topics = self.topics_in(request);
        if topics.is_none() {
            return false;
        }
        let seated = self.members.values().filter(|member| !member.is_spare);
        // No roll brings more new members at a time than there are old ones.
        let is_roll = self.seats.spares_until_ms.len() < seated.clone().count();
        let is_like_a_member = || seated.into_iter().any(|member| self.topics_of(member) == topics);
        self.seats.vacancies.iter().any(|vacancy| vacancy.topics == topics) || (is_roll && is_like_a_member())
    }

    /// Adds a member to the generation that there is.
    pub(super) fn seat(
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
        self.seats.spares_until_ms.push_back(until_ms);
        self.offer_vacancy(member_id, token, cx);
    }

    /// Whether this is a spare that joins again for the same topics.
    pub(super) fn is_spare_again(&self, request: &JoinRequest) -> bool {
        let spare = self.members.get(&request.member_id).filter(|member| member.is_spare);
        spare.is_some_and(|spare| self.topics_of(spare) == self.topics_in(request))
    }

    /// Whether a static member comes back for other topics. Kafka leaves that to the next rebalance, of which a group with a grace may
    /// have none.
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

    /// Whether this is a spare that would get a vacancy if it joined again.
    pub(super) fn is_called(&self, member_id: &str) -> bool {
        self.vacancy_for(member_id).is_some()
    }

    /// Answers the JoinGroup of a spare, which takes a vacancy if there is one.
    pub(super) fn offer_vacancy(&mut self, member_id: &str, token: R, cx: &mut Context<'_, R>) {
        if let Some(place) = self.vacancy_for(member_id)
            && let Some(member) = self.members.get_mut(member_id)
        {
            let gone = self.seats.vacancies.remove(place).member;
            (member.is_spare, member.assignment) = (false, gone.assignment);
            self.seats.spares_until_ms.pop_front();
            cx.out.events.push(Event::Succeeded {
                group_id: self.group_id.to_string(),
                member_id: member_id.to_owned(),
                predecessor: gone.member_id,
            });
        }
        self.touch(member_id, cx.now_ms);
        self.pending_sync.insert(member_id.to_owned());
        let deadline_ms = cx.now_ms.saturating_add(self.rebalance_timeout_ms());
        self.sync_deadline_ms = Some(deadline_ms);
        self.arm(deadline_ms);
        self.write_seats(cx);
        self.answer_as_follower(member_id, token, cx);
    }

    /// Answers a JoinGroup once the log has what the member will hear by SyncGroup. Nobody is to assign anything.
    pub(super) fn answer_as_follower(&self, member_id: &str, token: R, cx: &mut Context<'_, R>) {
        let mut response = JoinResponse { members: Vec::new(), ..self.joined_response(member_id, false) };
        if self.is_leader(member_id) {
            response.leader.clear();
        }
        cx.out.reply_when_committed(&self.group_id, token, Response::Join(response));
    }

    /// A rebalance begins: its leader shares everything out among all.
    pub(super) fn forget_seats(&mut self) {
        self.seats = Seats::default();
        self.members.values_mut().for_each(|member| member.is_spare = false);
    }

    /// The log has been read: vacancies and spares have a whole grace to find each other.
    pub(super) fn seats_loaded(&mut self, cx: &Context<'_, R>) {
        let grace_ms = cx.config.restart_grace_ms(&self.group_id);
        let until_ms = cx.now_ms.saturating_add(grace_ms);
        self.seats.vacancies.iter_mut().for_each(|vacancy| vacancy.until_ms = until_ms);
        for member in self.members.values_mut().filter(|member| member.assignment == SPARE_IN_LOG) {
            member.make_spare();
            self.seats.spares_until_ms.push_back(until_ms);
        }
        if (grace_ms > 0 || self.seats.has_assignor_left) && self.state == State::Stable {
            self.check_partitions_soon(cx.now_ms);
        }
        self.arm(self.seats.deadline_ms());
    }

    /// Rebalances where somebody has waited for long enough, or partitions have come that nobody has.
    pub(super) fn look_after_seats(&mut self, cx: &mut Context<'_, R>) {
        if self.seats.waiting_until_ms() <= cx.now_ms {
            return self.prepare_rebalance("milena.restart.grace.ms is over", "", cx);
        }
        if self.seats.check_at_ms.is_none_or(|at_ms| at_ms > cx.now_ms) {
            return;
        }
        self.check_partitions_soon(cx.now_ms);
        let version = cx.topics.map(|known| known.version);
        let is_news = std::mem::replace(&mut self.seats.checked_topics, version) != version;
        if is_news && self.is_all_assigned(cx) == Some(false) {
            self.prepare_rebalance("there are partitions that no member has", "", cx);
        }
    }

    /// Only the member that has assigned watches for new partitions, and that one may be gone.
    fn check_partitions_soon(&mut self, now_ms: i64) {
        self.seats.check_at_ms = Some(now_ms.saturating_add(PARTITIONS_CHECK_INTERVAL_MS));
    }

    fn write_seats(&mut self, cx: &mut Context<'_, R>) {
        self.arm(self.seats.deadline_ms());
        let record = self.record(Member::logged_assignment);
        cx.out.write(self.group_id.clone(), vec![record], Completion::None);
    }

    /// Whether members may change places. Between the two rounds of a cooperative rebalance they may not: the second one is asked for by
    /// those that have given partitions up.
    fn keeps_seats(&self, cx: &Context<'_, R>) -> bool {
        self.state == State::Stable
            && cx.config.restart_grace_ms(&self.group_id) > 0
            && self.is_all_assigned(cx) == Some(true)
    }

    /// Whether every partition that members want is in an assignment. Nothing where assignments say more than that, as those of Kafka
    /// Streams do: they may be good for one process alone.
    fn is_all_assigned(&self, cx: &Context<'_, R>) -> Option<bool> {
        let (topics, wanted) = (&*cx.topics?.topics, self.subscribed_topics.as_ref()?);
        let is_sticky = STICKY_ASSIGNORS.contains(&self.protocol_name.as_deref()?);
        let vacant = self.seats.vacancies.iter().map(|vacancy| &vacancy.member.assignment);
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

    /// The place of the vacancy that a spare would take: its own if it is a static member, else the oldest.
    fn vacancy_for(&self, member_id: &str) -> Option<usize> {
        let spare = self.members.get(member_id).filter(|member| member.is_spare)?;
        let topics = self.topics_of(spare);
        let fitting = self.seats.vacancies.iter().enumerate().filter(|(_, vacancy)| vacancy.topics == topics);
        let best =
            fitting.min_by_key(|(_, vacancy)| vacancy.member.group_instance_id != spare.group_instance_id);
        best.map(|(place, _)| place)
    }

    fn topics_of(&self, member: &Member<R>) -> Option<BTreeSet<String>> {
        subscription::topics(&member.metadata(self.protocol_name.as_deref()))
    }

    /// What a JoinGroup subscribes to; nothing if it prefers another assignor than the group's, which takes a rebalance.
    fn topics_in(&self, request: &JoinRequest) -> Option<BTreeSet<String>> {
        let offer =
            request.protocols.first().filter(|offer| Some(&offer.name) == self.protocol_name.as_ref())?;
        subscription::topics(&offer.metadata)
    }
}
