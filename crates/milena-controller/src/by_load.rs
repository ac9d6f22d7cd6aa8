//! The balance by load: leaders and replicas move, a few at a time, where disks or traffic of brokers differ for long.
//!
//! Every broker is asked from time to time: that is one *look*. [`readings`] keeps what came of the looks, [`scales`] says
//! what differs and which move helps, [`origins`] where producers are, and [`words`] tells people.
//! None of it is written down: an operator that takes over begins to measure anew, and so does this one after a broker was away.

mod origins;
mod readings;
mod scales;
mod words;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::balance::{Balance, Pinned};
use milena_crds::elections::{ElectionType, Wish};
use milena_crds::names;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_internal::usage::{Answer, Origin};

use crate::balance::is_being_restored;
use crate::broker::Liveness;
use crate::chunks::{Chunks, Found};
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::moves::reassign;
use crate::plan::Note;
use crate::rebalance::goes_back;
use crate::writes::Writes;

use readings::Readings;
use scales::{Candidate, Choice, Scales, Weight};
use words::Hindrance;

pub use words::{BalanceStanding, MOVE_REASONS};

/// A difference has to be seen in so many looks at least.
const LOOKS: i64 = 10;
/// Longest time between two looks, in seconds.
const LONGEST_INTERVAL: i64 = 60;
/// A look is given up where a broker has not answered after so long.
const LOOK_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);
/// For so long a partition does not go back to a broker that it has left: load has its days and weeks.
const NO_RETURN: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Most departures that are remembered for that; the oldest go first.
const MAX_DEPARTURES: usize = 4096;
/// In so many plans the election of a new leader is asked for: another write may come before one.
const ELECTION_ATTEMPTS: u8 = 3;
/// A log is copied to its producers' zone where that saves as many bytes between zones within so many seconds.
const PAYBACK_SECONDS: u64 = 24 * 3600;
/// Figures in the status are renewed after so long, where nothing else changes.
const FIGURES_KEPT: SignedDuration = SignedDuration::from_mins(15);

/// What the balance by load knows.
#[derive(Debug, Default)]
pub(crate) struct ByLoad {
    /// The brokers that are compared, with their broker epochs.
    epochs: BTreeMap<i32, i64>,
    look: Look,
    readings: Readings,
    under_way: Vec<Move>,
    /// Brokers that partitions have left, as replicas or as leaders, the oldest first.
    departures: VecDeque<(Timestamp, PartitionKey, i32)>,
    /// How it stands, and since when it says so.
    standing: Option<(BalanceStanding, Timestamp)>,
}

/// When brokers are asked.
#[derive(Debug, Default)]
enum Look {
    /// As soon as nothing stands in the way.
    #[default]
    Due,
    /// At that time.
    At(Timestamp),
    /// At that time, or once every replica is in sync and every broker willing to lead.
    OnceCalm(Timestamp),
    /// Now, until that time; with the answers so far.
    Open(Timestamp, BTreeMap<i32, Answer>),
}

/// A move that was put into a plan.
#[derive(Debug)]
struct Move {
    choice: Choice,
    /// What people are told once it is written.
    note: Option<Note>,
    elections_left: u8,
}

impl ByLoad {
    /// When a plan is needed although nothing changed.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        if self.under_way.iter().any(|one| one.note.is_some()) {
            // Where only the leader is to change nothing was written that would lead to the next plan.
            return Some(Timestamp::UNIX_EPOCH);
        }
        match self.look {
            Look::Due => None,
            Look::At(time) | Look::OnceCalm(time) | Look::Open(time, _) => Some(time),
        }
    }

    pub(crate) fn standing(&self) -> Option<BalanceStanding> {
        self.standing.as_ref().map(|(standing, _)| standing.clone())
    }

    /// Figures change with each look, and a status is not written for that.
    fn stand(&mut self, standing: BalanceStanding, now: Timestamp) {
        let is_known = |(known, since): &(BalanceStanding, Timestamp)| {
            known.says_the_same(&standing) && now.duration_since(*since).abs() < FIGURES_KEPT
        };
        if !self.standing.as_ref().is_some_and(is_known) {
            self.standing = Some((standing, now));
        }
    }

    fn begin_anew(&mut self, epochs: BTreeMap<i32, i64>) {
        (self.epochs, self.look) = (epochs, Look::Due);
        self.readings.forget();
    }

    fn unanswered(&self) -> Vec<i32> {
        let Look::Open(_, answers) = &self.look else { return Vec::new() };
        self.epochs.keys().filter(|id| !answers.contains_key(id)).copied().collect()
    }

    /// The answers of a look once all are there. Opens a look that is due, and gives one up that takes too long.
    fn take_answers(
        &mut self,
        next: Timestamp,
        is_calm: bool,
        now: Timestamp,
    ) -> Option<BTreeMap<i32, Answer>> {
        let (unanswered, timeout) = (self.unanswered(), after(now, LOOK_TIMEOUT));
        // A clock that was put back makes no look wait longer.
        self.look = match std::mem::replace(&mut self.look, Look::At(next)) {
            Look::Open(_, answers) if unanswered.is_empty() => return Some(answers),
            Look::Open(until, answers) if now < until => Look::Open(until.min(timeout), answers),
            Look::Open(..) => {
                self.readings.forget();
                self.stand(Hindrance::Silent(unanswered).into(), now);
                Look::At(next)
            }
            Look::At(time) if now < time => Look::At(time.min(next)),
            Look::OnceCalm(time) if now < time && !is_calm => Look::OnceCalm(time.min(next)),
            Look::Due | Look::At(_) | Look::OnceCalm(_) => Look::Open(timeout, BTreeMap::new()),
        };
        None
    }

    fn note_departure(&mut self, choice: &Choice, now: Timestamp) {
        let left: BTreeSet<i32> = choice.gone.into_iter().chain([choice.from]).collect();
        self.departures.extend(left.into_iter().map(|broker| (now, choice.key, broker)));
        let surplus = self.departures.len().saturating_sub(MAX_DEPARTURES);
        self.departures.drain(..surplus);
    }
}

impl Controller {
    /// Brokers that are to be asked how full their disks are and how much traffic they have.
    #[must_use]
    pub fn wanted_usage(&self) -> Vec<i32> {
        self.by_load.unanswered()
    }

    /// What a broker has answered to that.
    pub fn apply_usage(&mut self, answer: Answer) {
        let is_expected = self.by_load.epochs.get(&answer.broker) == Some(&answer.epoch);
        let has_disks = answer.disks.iter().any(|disk| disk.size > 0);
        if let (Look::Open(_, answers), true) = (&mut self.by_load.look, is_expected && has_disks) {
            answers.insert(answer.broker, answer);
        }
    }

    /// Looks what has become of the moves of earlier plans: tells of those that were written, and has their new leaders elected.
    pub(crate) fn follow_moves_by_load(&mut self, notes: &mut Vec<Note>, now: Timestamp) {
        for mut one in std::mem::take(&mut self.by_load.under_way) {
            let Choice { key, ref target, leads, .. } = one.choice;
            let found = self.chunks.find(key).filter(|(_, state)| state.target() == *target);
            let Some((_, state)) = found else { continue };
            if let Some(note) = one.note.take() {
                notes.push(note);
                self.by_load.note_departure(&one.choice, now);
            }
            if !state.is_reassigning() {
                if !leads || state.leader == target.first().copied() || one.elections_left == 0 {
                    continue;
                }
                one.elections_left -= 1;
                let wish =
                    Wish { kind: ElectionType::Preferred, partition: key.partition, leader_epoch: None };
                self.ask_elections(key.topic_id, [wish]);
            }
            self.by_load.under_way.push(one);
        }
    }

    /// Has brokers asked where that is due, and begins moves where a difference has lasted.
    pub(crate) fn balance_by_load(&mut self, chunks: &Chunks, writes: &mut Writes<'_>, now: Timestamp) {
        let mut by_load = std::mem::take(&mut self.by_load);
        match self.cluster.as_ref().filter(|cluster| cluster.staying().count() > 1) {
            Some(cluster) => self.look_at_load(&mut by_load, cluster, chunks, writes, now),
            None => by_load = ByLoad::default(),
        }
        // Brokers may be asked all the same: for the zones of producers.
        if by_load.standing.is_some() && self.cluster.as_ref().is_some_and(|cluster| !cluster.balance.enabled)
        {
            by_load.stand(Hindrance::Off.into(), now);
        }
        self.by_load = by_load;
    }

    fn look_at_load(
        &self,
        by_load: &mut ByLoad,
        cluster: &Cluster,
        chunks: &Chunks,
        writes: &mut Writes<'_>,
        now: Timestamp,
    ) {
        if let Some(hindrance) = self.hindrance(cluster, chunks) {
            by_load.begin_anew(BTreeMap::new());
            return by_load.stand(hindrance.into(), now);
        }
        let epochs = cluster.staying().filter_map(|id| Some((id, self.brokers.get(&id)?.epoch))).collect();
        if by_load.epochs != epochs {
            by_load.begin_anew(epochs);
            by_load.stand(Hindrance::Measuring.into(), now);
        }
        if chunks.totals().moving > 0 {
            by_load.look = Look::Due;
            by_load.readings.note_moves(now);
            if by_load.under_way.is_empty() {
                by_load.stand(Hindrance::OtherMoves.into(), now);
            }
            return;
        }
        let (interval, looks) = pace(&cluster.balance);
        let (next, troubled) = (after(now, interval), self.troubled(cluster, chunks));
        let is_calm = troubled.is_empty() && chunks.totals().offline == 0;
        let Some(mut answers) = by_load.take_answers(next, is_calm, now) else { return };
        // A broker with a full disk leads nothing and falls behind: it is the one that has to be relieved.
        let is_full = |id: &i32| answers.get(id).is_some_and(|answer| answer.full);
        let troubled: Vec<i32> = troubled.into_iter().filter(|id| !is_full(id)).collect();
        if !troubled.is_empty() || chunks.totals().offline > 0 {
            by_load.look = Look::OnceCalm(next);
            by_load.readings.interrupt();
            let hindrance =
                if troubled.is_empty() { Hindrance::Offline } else { Hindrance::Behind(troubled) };
            return by_load.stand(hindrance.into(), now);
        }
        if goes_back(cluster) {
            count_for_preferred_leaders(&mut answers, chunks);
        }
        by_load.readings.add(answers, &cluster.balance, looks, now);
        if cluster.leads_near_producers {
            self.move_to_producers(by_load, &cluster.balance, chunks, writes, now);
        }
        if cluster.balance.enabled {
            let standing = self.move_for_load(by_load, &cluster.balance, chunks, writes, now);
            by_load.stand(standing, now);
        }
    }

    /// Why brokers cannot be compared at all. How long a difference has lasted counts anew after that.
    fn hindrance(&self, cluster: &Cluster, chunks: &Chunks) -> Option<Hindrance> {
        let those = |wanted: &dyn Fn(i32) -> bool| {
            Some(cluster.staying().filter(|id| wanted(*id)).collect::<Vec<_>>()).filter(|ids| !ids.is_empty())
        };
        let liveness = |id: i32| self.brokers.get(&id).map_or(Liveness::Dead, |broker| broker.liveness);
        let is_old = |id: i32| self.brokers.get(&id).is_some_and(|broker| !broker.tells_usage);
        let leaving = || {
            let leaving: Vec<i32> = chunks.load().ids().filter(|id| cluster.is_leaving(*id)).collect();
            (!leaving.is_empty()).then_some(Hindrance::Leaving(leaving))
        };
        (!cluster.balance.enabled && !cluster.leads_near_producers)
            .then_some(Hindrance::Off)
            .or_else(|| cluster.paused.then_some(Hindrance::Paused))
            .or_else(|| those(&|id| liveness(id) == Liveness::Dead).map(Hindrance::Down))
            .or_else(|| those(&|id| liveness(id) == Liveness::Unknown).map(|_| Hindrance::Measuring))
            .or_else(|| those(&is_old).map(Hindrance::Old))
            .or_else(|| is_being_restored(cluster, chunks).then_some(Hindrance::Restored))
            .or_else(leaving)
            .or_else(|| those(&|id| !self.settled.contains(&id)).map(Hindrance::Joining))
    }

    /// Brokers that are out of sync with a partition, or want to be rid of their leadership.
    fn troubled(&self, cluster: &Cluster, chunks: &Chunks) -> BTreeSet<i32> {
        let behind = chunks
            .lacking()
            .values()
            .flat_map(|state| state.replicas.iter().copied().filter(|id| state.in_isr(*id).is_none()));
        let draining =
            cluster.staying().filter(|id| self.brokers.get(id).is_some_and(|broker| broker.draining));
        behind.chain(draining).collect()
    }

    /// Begins the moves that the last look calls for. Answers how it stands then.
    fn move_for_load(
        &self,
        by_load: &mut ByLoad,
        balance: &Balance,
        chunks: &Chunks,
        writes: &mut Writes<'_>,
        now: Timestamp,
    ) -> BalanceStanding {
        let due = by_load.readings.due();
        if due.is_empty() || !by_load.readings.are_settled() {
            let goes_on =
                by_load.standing().filter(|standing| !due.is_empty() && *standing == words::moving());
            return goes_on
                .unwrap_or_else(|| words::before_moves(by_load.readings.latest(balance).widest(), balance));
        }
        by_load.departures.retain(|(time, ..)| now.duration_since(*time) < NO_RETURN);
        let departures: BTreeSet<_> = by_load.departures.iter().map(|(_, key, id)| (*key, *id)).collect();
        let givers: BTreeSet<i32> = due.iter().map(|(_, id)| *id).collect();
        let candidates: Vec<Candidate> = givers
            .into_iter()
            .flat_map(|id| by_load.readings.partitions(id).map(move |(key, weight)| (id, key, weight)))
            .filter_map(|(holder, key, weight)| {
                let state = self.movable(key, holder, chunks, writes)?;
                let left = departures.range((key, i32::MIN)..=(key, i32::MAX)).map(|(_, id)| *id).collect();
                let zone = by_load.readings.origins.zone_of(key).map(str::to_owned);
                Some(Candidate { key, holder, weight, state, left, zone })
            })
            .collect();
        let mut scales: Scales<'_> = by_load.readings.averages(balance);
        let choices = scales.choose(&due, &candidates, &self.brokers);
        if choices.is_empty() {
            by_load.readings.end_tolerated(&scales);
            let stuck = due.iter().find_map(|(resource, id)| scales.difference(*resource, *id));
            return stuck.map_or_else(|| words::before_moves(scales.widest(), balance), words::stuck);
        }
        for choice in choices {
            by_load.under_way.extend(self.plan_choice(choice, None, chunks, writes));
        }
        by_load.readings.note_moves(now);
        words::moving()
    }

    /// Has partitions led in the zone that most of their records have come from for long.
    fn move_to_producers(
        &self,
        by_load: &mut ByLoad,
        balance: &Balance,
        chunks: &Chunks,
        writes: &mut Writes<'_>,
        now: Timestamp,
    ) {
        let mut scales = by_load.readings.averages(balance);
        let mut moves = Vec::new();
        for (holder, origin) in by_load.readings.origins.due(pace(balance).1) {
            if moves.len() >= usize::try_from(balance.moves_at_a_time).unwrap_or(1) {
                break;
            }
            let key = origin.key();
            let Some(state) = self.movable(key, holder, chunks, writes) else { continue };
            let is_recent = |time: &Timestamp| now.duration_since(*time) < NO_RETURN;
            let departures = by_load.departures.iter().filter(|(time, of, _)| *of == key && is_recent(time));
            let left = departures.map(|(.., broker)| *broker).collect();
            let weight = Weight { size: origin.size, traffic: origin.from_zone };
            let candidate = Candidate { key, holder, weight, state, left, zone: Some(origin.zone.clone()) };
            let may_copy = origin.size <= origin.saving().saturating_mul(PAYBACK_SECONDS);
            let choice = scales.choose_in_zone(&candidate, may_copy, &self.brokers);
            moves.extend(choice.and_then(|choice| self.plan_choice(choice, Some(&origin), chunks, writes)));
        }
        if !moves.is_empty() {
            by_load.under_way.extend(moves);
            by_load.readings.note_moves(now);
        }
    }

    /// Puts a move into the plan: one to the zone of that `origin`, or else one for load.
    fn plan_choice(
        &self,
        choice: Choice,
        origin: Option<&Origin>,
        chunks: &Chunks,
        writes: &mut Writes<'_>,
    ) -> Option<Move> {
        let (chunk, state) = chunks.find(choice.key)?;
        let there = Found { chunk, partition: choice.key.partition, state: None };
        // With the replicas in the right order already, an election is all that it takes.
        if state.target() != choice.target {
            reassign(&there, choice.key, &state, &choice.target, writes).ok()?;
        }
        let topic = self.object_of(choice.key).map(|object| object.topic_name()).unwrap_or_default();
        let note = Some(words::note(topic, &choice, origin));
        Some(Move { choice, note, elections_left: ELECTION_ATTEMPTS })
    }

    /// The state of a partition that may move off that broker. Those of groups and transactions do not: their clients would
    /// wait for a coordinator that loads.
    fn movable(
        &self,
        key: PartitionKey,
        holder: i32,
        chunks: &Chunks,
        writes: &Writes<'_>,
    ) -> Option<PartitionState> {
        let object = self.object_of(key)?;
        let annotations = object.metadata.annotations.as_ref();
        // What these name is about to be pinned.
        let is_being_placed = annotations
            .is_some_and(|all| all.contains_key(names::REASSIGN) || all.contains_key(names::ASSIGN));
        let stays = is_being_placed
            || self.is_left_alone(key)
            || names::is_internal(object.topic_name())
            || Pinned::of(annotations).contains(key.partition);
        let (chunk, state) = chunks.find(key).filter(|_| !stays)?;
        // Only naming its brokers gives a partition another number of replicas than its topic asks for.
        let is_usual =
            object.spec.replicas.is_none_or(|asked| usize::try_from(asked) == Ok(state.replicas.len()));
        let others_in_sync = state.replicas.iter().all(|id| *id == holder || state.in_isr(*id).is_some());
        let is_free = state.replicas.contains(&holder) && !writes.has_changed(chunk, key);
        (is_usual && others_in_sync && is_free).then_some(state)
    }
}

/// The time between two looks, and how many of them a difference has to last.
fn pace(balance: &Balance) -> (SignedDuration, i64) {
    let after = i64::from(balance.after_seconds).max(LOOKS);
    let interval = (after / LOOKS).min(LONGEST_INTERVAL);
    (SignedDuration::from_secs(interval), (after + interval - 1) / interval)
}

fn after(now: Timestamp, wait: SignedDuration) -> Timestamp {
    now.checked_add(wait).unwrap_or(Timestamp::MAX)
}

/// Leadership that is about to go back to a first replica takes its traffic along: nothing else has to move for that.
fn count_for_preferred_leaders(answers: &mut BTreeMap<i32, Answer>, chunks: &Chunks) {
    let willing: BTreeSet<i32> = answers.values().filter(|one| !one.full).map(|one| one.broker).collect();
    let mut returning = Vec::new();
    for answer in answers.values_mut() {
        for partition in answer.partitions.iter_mut().filter(|partition| partition.traffic > 0) {
            let first = chunks.find(partition.key()).and_then(|(_, state)| state.replicas.first().copied());
            if let Some(first) = first.filter(|first| *first != answer.broker && willing.contains(first)) {
                answer.traffic = answer.traffic.saturating_sub(partition.traffic);
                returning.push((first, std::mem::take(&mut partition.traffic)));
            }
        }
    }
    for (first, traffic) in returning {
        answers.entry(first).and_modify(|answer| answer.traffic = answer.traffic.saturating_add(traffic));
    }
}
