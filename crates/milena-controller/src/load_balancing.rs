//! Load-based balancing: moves leaders and replicas, a few at a time, if the brokers' disk usage or traffic
//! stays uneven.
//!
//! The controller periodically polls all brokers; each poll yields one sample. [`samples`] keeps the
//! samples, [`crate::placement`] finds imbalances and selects moves, [`origins`] tracks the producers' zones, and
//! [`messages`] builds the condition and the Events.
//!
//! None of this state is persisted. Measuring starts over after an operator failover, and after a broker was
//! down.

mod messages;
mod origins;
mod samples;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_cluster_protocol::usage::{Origin, Response};
use milena_crds::balance::Balance;
use milena_crds::names;
use milena_crds::partition::{MoveCause, PartitionKey};

use crate::broker::Liveness;
use crate::chunks::Chunks;
use crate::cluster_view::ClusterView;
use crate::disk_usage::POLL_TIMEOUT;
use crate::moves::reassign;
use crate::placement::{Candidate, Mobility, Partition, SelectedMove, Tolerance, signed};
use crate::plan::Event;
use crate::preferred_leaders::is_auto_rebalance_enabled;
use crate::reassignments::Reassignments;
use crate::writes::Writes;

use messages::Blocker;
use samples::{ReplicaLoad, Samples};

pub(crate) use messages::bytes;
pub use messages::{BalanceStatus, MOVE_REASONS};

/// Minimum number of broker polls that must show an imbalance before partitions move.
const MIN_SAMPLES: i64 = 10;
/// Maximum interval between polls of the brokers' load, in seconds.
const LONGEST_INTERVAL: i64 = 60;
/// Time during which load balancing does not move a partition back to a broker that it left. It is a week, so
/// that daily and weekly load cycles do not move partitions back and forth.
const NO_RETURN: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Maximum number of past moves that are remembered to enforce [`NO_RETURN`]. The oldest are dropped first.
const MAX_DEPARTURES: usize = 4096;
/// Maximum number of attempts to elect a moved partition's new leader. An attempt fails if its write
/// conflicts with another write.
const ELECTION_ATTEMPTS: u8 = 3;
/// Payback period in seconds. A replica is moved to its producers' zone only if the cross-zone traffic saved
/// within this period exceeds the size of the log to copy.
const PAYBACK_SECONDS: u64 = 24 * 3600;
/// Interval at which the numbers in the `Balanced` condition are refreshed if nothing else changes.
const STATUS_REFRESH_INTERVAL: SignedDuration = SignedDuration::from_mins(15);

/// The state of load-based balancing.
#[derive(Debug, Default)]
pub(crate) struct LoadBalancer {
    /// The broker epoch of each broker whose load is measured, by broker id. Measuring starts over if a
    /// broker joins, leaves or restarts.
    epochs: BTreeMap<i32, i64>,
    poll: Poll,
    samples: Samples,
    under_way: Vec<Move>,
    /// Recent moves, oldest first: when a partition's replica or leadership was moved, and off which broker.
    /// Used to enforce [`NO_RETURN`].
    departures: VecDeque<(Timestamp, PartitionKey, i32)>,
    /// The current balancing status and the time at which it was set.
    status: Option<(BalanceStatus, Timestamp)>,
}

/// The state of the next or current poll of the brokers' disk usage and traffic.
#[derive(Debug, Default)]
enum Poll {
    /// The poll starts as soon as nothing blocks balancing.
    #[default]
    Due,
    /// The poll starts at this time.
    At(Timestamp),
    /// The brokers are polled as soon as all replicas are in sync and no broker is handing over leadership,
    /// but no later than this time.
    OnceHealthy(Timestamp),
    /// The brokers are being polled for their load. Holds the deadline and the responses so far, by broker
    /// id.
    Open(Timestamp, BTreeMap<i32, Response>),
}

/// A leader or replica move that load balancing has started.
#[derive(Debug)]
struct Move {
    choice: SelectedMove,
    /// The Kubernetes Event that describes the move. Once the partition's stored state shows the new replica
    /// list, the Event is published and this field becomes `None`.
    event: Option<Event>,
    elections_left: u8,
}

impl LoadBalancer {
    /// Returns when [`crate::Controller::plan`] must run again even if nothing changes.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        if self.under_way.iter().any(|one| one.event.is_some()) {
            // A leader or replica move has just started, so run `plan` again immediately to follow up on it.
            // A move that changes only the leader may not have written to the API server yet, and then no
            // watch event would trigger `plan`.
            return Some(Timestamp::UNIX_EPOCH);
        }
        match self.poll {
            Poll::Due => None,
            Poll::At(time) | Poll::OnceHealthy(time) | Poll::Open(time, _) => Some(time),
        }
    }

    pub(crate) fn balance_status(&self) -> Option<BalanceStatus> {
        self.status.as_ref().map(|(status, _)| status.clone())
    }

    /// Updates the status. Changes that affect only the numbers are rate limited, because the numbers change
    /// with every sample.
    fn set_status(&mut self, status: BalanceStatus, now: Timestamp) {
        let is_known = |(known, since): &(BalanceStatus, Timestamp)| {
            known.differs_only_in_numbers(&status)
                && now.duration_since(*since).abs() < STATUS_REFRESH_INTERVAL
        };
        if !self.status.as_ref().is_some_and(is_known) {
            self.status = Some((status, now));
        }
    }

    fn reset(&mut self, epochs: BTreeMap<i32, i64>) {
        (self.epochs, self.poll) = (epochs, Poll::Due);
        self.samples.forget();
    }

    pub(crate) fn pending_brokers(&self) -> Vec<i32> {
        let Poll::Open(_, responses) = &self.poll else { return Vec::new() };
        self.epochs.keys().filter(|id| !responses.contains_key(id)).copied().collect()
    }

    /// Returns the responses of the current poll once all have arrived. Starts a poll that is due, and
    /// abandons a poll that has timed out.
    fn take_responses(
        &mut self,
        next: Timestamp,
        is_calm: bool,
        now: Timestamp,
    ) -> Option<BTreeMap<i32, Response>> {
        let (pending, timeout) = (self.pending_brokers(), after(now, POLL_TIMEOUT));
        // If the clock has jumped backward, the stored times lie too far in the future and would delay
        // polling the brokers. The `min` calls cap them.
        self.poll = match std::mem::replace(&mut self.poll, Poll::At(next)) {
            Poll::Open(_, responses) if pending.is_empty() => return Some(responses),
            Poll::Open(until, responses) if now < until => Poll::Open(until.min(timeout), responses),
            Poll::Open(..) => {
                self.samples.forget();
                self.set_status(Blocker::Silent(pending).into(), now);
                Poll::At(next)
            }
            Poll::At(time) if now < time => Poll::At(time.min(next)),
            Poll::OnceHealthy(time) if now < time && !is_calm => Poll::OnceHealthy(time.min(next)),
            Poll::Due | Poll::At(_) | Poll::OnceHealthy(_) => Poll::Open(timeout, BTreeMap::new()),
        };
        None
    }

    fn record_departure(&mut self, choice: &SelectedMove, now: Timestamp) {
        let left: BTreeSet<i32> = choice.partition.donors().chain([choice.why.high.0]).collect();
        self.departures.extend(left.into_iter().map(|broker| (now, choice.key, broker)));
        let surplus = self.departures.len().saturating_sub(MAX_DEPARTURES);
        self.departures.drain(..surplus);
    }

    /// Applies a broker's response to a usage request.
    pub(crate) fn apply_usage(&mut self, response: Response) {
        let is_expected = self.epochs.get(&response.broker) == Some(&response.epoch);
        let has_disks = response.disks.iter().any(|disk| disk.size > 0);
        if let (Poll::Open(_, responses), true) = (&mut self.poll, is_expected && has_disks) {
            responses.insert(response.broker, response);
        }
    }

    /// Follows up on the moves that load balancing started earlier. Once a move is stored in the partition's
    /// state, publishes an Event. Returns the partitions whose preferred leader must now be elected.
    pub(crate) fn follow_moves(
        &mut self,
        chunks: &Chunks,
        events: &mut Vec<Event>,
        now: Timestamp,
    ) -> Vec<PartitionKey> {
        let mut elections = Vec::new();
        for mut one in std::mem::take(&mut self.under_way) {
            let SelectedMove { key, partition: Partition { replicas: ref target, .. }, leads, .. } =
                one.choice;
            let found = chunks.find(key).filter(|(_, state)| state.target() == *target);
            let Some((_, state)) = found else { continue };
            if let Some(event) = one.event.take() {
                events.push(event);
                self.record_departure(&one.choice, now);
            }
            if !state.is_reassigning() {
                if !leads || state.leader == target.first().copied() || one.elections_left == 0 {
                    continue;
                }
                one.elections_left -= 1;
                elections.push(key);
            }
            self.under_way.push(one);
        }
        elections
    }

    /// Polls the brokers' load when a poll is due, and starts moves if an imbalance has persisted.
    pub(crate) fn balance(&mut self, view: &ClusterView<'_>, jobs: &Reassignments, writes: &mut Writes<'_>) {
        let now = writes.now;
        if view.cluster.eligible_brokers().count() < 2 {
            *self = Self::default();
        } else if let Some(blocker) = view.blocker(&jobs.settled) {
            self.reset(BTreeMap::new());
            self.set_status(blocker.into(), now);
        } else {
            self.sample_and_balance(view, jobs, writes, now);
        }
        // Even if load balancing is disabled, the brokers' load may be measured in order to move leaders to
        // their producers' zones. The status must still say that load balancing is off.
        if self.status.is_some() && !view.cluster.balance.enabled {
            self.set_status(Blocker::Off.into(), now);
        }
    }

    fn sample_and_balance(
        &mut self,
        view: &ClusterView<'_>,
        jobs: &Reassignments,
        writes: &mut Writes<'_>,
        now: Timestamp,
    ) {
        let ClusterView { cluster, chunks, .. } = *view;
        let epochs =
            cluster.eligible_brokers().filter_map(|id| Some((id, view.brokers.get(&id)?.epoch))).collect();
        if self.epochs != epochs {
            self.reset(epochs);
            self.set_status(Blocker::Measuring.into(), now);
        }
        if chunks.totals().moving > 0 {
            self.poll = Poll::Due;
            self.samples.record_moves(now);
            if self.under_way.is_empty() {
                self.set_status(Blocker::OtherMoves.into(), now);
            }
            return;
        }
        let (interval, sample_count) = sampling_schedule(&cluster.balance);
        let (next, unhealthy_brokers) = (after(now, interval), view.unhealthy_brokers());
        let is_calm = unhealthy_brokers.is_empty() && chunks.totals().offline == 0;
        let Some(mut responses) = self.take_responses(next, is_calm, now) else { return };
        // A broker with a full disk leads no partition and drops out of ISRs. That must not block balancing,
        // because such a broker needs balancing most.
        let is_full = |id: &i32| responses.get(id).is_some_and(|response| response.full);
        let unhealthy_brokers: Vec<i32> = unhealthy_brokers.into_iter().filter(|id| !is_full(id)).collect();
        if !unhealthy_brokers.is_empty() || chunks.totals().offline > 0 {
            self.poll = Poll::OnceHealthy(next);
            self.samples.interrupt();
            let blocker = if unhealthy_brokers.is_empty() {
                Blocker::Offline
            } else {
                Blocker::Behind(unhealthy_brokers)
            };
            return self.set_status(blocker.into(), now);
        }
        if is_auto_rebalance_enabled(cluster) {
            count_for_preferred_leaders(&mut responses, chunks);
        }
        self.samples.add(responses, view, sample_count, now);
        if cluster.leads_near_producers {
            self.move_to_producers(view, writes, now);
        }
        if cluster.balance.enabled {
            let status = self.move_for_load(view, jobs, writes, now);
            self.set_status(status, now);
        }
    }

    /// Starts the moves that the latest load measurements call for, and returns the resulting status.
    fn move_for_load(
        &mut self,
        view: &ClusterView<'_>,
        jobs: &Reassignments,
        writes: &mut Writes<'_>,
        now: Timestamp,
    ) -> BalanceStatus {
        let balance = &view.cluster.balance;
        let due = self.samples.due();
        if due.is_empty() || !self.samples.are_settled() {
            let goes_on =
                self.balance_status().filter(|status| !due.is_empty() && *status == messages::moving());
            return goes_on.unwrap_or_else(|| {
                messages::before_moves(self.samples.latest(view).widest_imbalance(), balance)
            });
        }
        self.departures.retain(|(time, ..)| now.duration_since(*time) < NO_RETURN);
        let departures: BTreeSet<_> = self.departures.iter().map(|(_, key, id)| (*key, *id)).collect();
        let givers: BTreeSet<i32> = due.iter().map(|(_, id)| *id).collect();
        let candidates: Vec<Candidate> = givers
            .into_iter()
            .flat_map(|id| self.samples.partitions(id).map(move |(key, weight)| (id, key, weight)))
            .filter_map(|(holder, key, weight)| {
                let candidate = view.candidate(key, holder, weight, writes)?;
                let mut left: Vec<i32> =
                    departures.range((key, i32::MIN)..=(key, i32::MAX)).map(|(_, id)| *id).collect();
                // A new broker that runs out of space may have nowhere to move replicas but back.
                left.extend(jobs.recent_donors(key, now).filter(|_| self.samples.has_space(holder)));
                let zone = self.samples.origins.zone_of(key).map(str::to_owned);
                Some(Candidate { left, zone, ..candidate })
            })
            .collect();
        let (mut model, limit) =
            (self.samples.averages(view), usize::try_from(balance.moves_at_a_time).unwrap_or(1));
        let choices =
            model.relieve(&due, candidates, limit, &|key, id| view.chunks.topic_replicas(key.topic_id, id));
        if choices.is_empty() {
            self.samples.reset_balanced_brokers(&model);
            let stuck =
                due.iter().find_map(|(resource, id)| model.imbalance(*resource, *id, Tolerance::Full));
            return stuck
                .map_or_else(|| messages::before_moves(model.widest_imbalance(), balance), messages::stuck);
        }
        for choice in choices {
            self.under_way.extend(view.plan_choice(choice, None, writes));
        }
        self.samples.record_moves(now);
        messages::moving()
    }

    /// Moves each partition's leader to the zone that has persistently produced most of its records.
    fn move_to_producers(&mut self, view: &ClusterView<'_>, writes: &mut Writes<'_>, now: Timestamp) {
        let balance = &view.cluster.balance;
        let (mut model, mut moves) = (self.samples.averages(view), Vec::new());
        for (holder, origin) in self.samples.origins.due(sampling_schedule(balance).1) {
            if moves.len() >= usize::try_from(balance.moves_at_a_time).unwrap_or(1) {
                break;
            }
            let key = origin.key();
            let weight = ReplicaLoad { size: origin.size, traffic: origin.from_zone };
            let Some(candidate) = view.candidate(key, holder, weight, writes) else { continue };
            let is_recent = |time: &Timestamp| now.duration_since(*time) < NO_RETURN;
            let departures = self.departures.iter().filter(|(time, of, _)| *of == key && is_recent(time));
            let left = departures.map(|(.., broker)| *broker).collect();
            let candidate = Candidate { left, zone: Some(origin.zone.clone()), ..candidate };
            let may_copy = origin.size <= origin.saving().saturating_mul(PAYBACK_SECONDS);
            model.select_topic_by_counts(|id| view.chunks.topic_replicas(key.topic_id, id));
            let choice = model.lead_near_producers(&candidate, may_copy);
            moves.extend(choice.and_then(|choice| view.plan_choice(choice, Some(&origin), writes)));
        }
        if !moves.is_empty() {
            self.under_way.extend(moves);
            self.samples.record_moves(now);
        }
    }
}

impl ClusterView<'_> {
    /// Returns the reason why the brokers' load cannot be compared now, if any. The caller then discards all
    /// load samples.
    fn blocker(&self, settled: &BTreeSet<i32>) -> Option<Blocker> {
        let those = |wanted: &dyn Fn(i32) -> bool| {
            Some(self.cluster.eligible_brokers().filter(|id| wanted(*id)).collect::<Vec<_>>())
                .filter(|ids| !ids.is_empty())
        };
        let liveness = |id: i32| self.brokers.get(&id).map_or(Liveness::Dead, |broker| broker.liveness);
        let leaving = || {
            let leaving: Vec<i32> =
                self.chunks.load().ids().filter(|id| self.cluster.is_leaving(*id)).collect();
            (!leaving.is_empty()).then_some(Blocker::Leaving(leaving))
        };
        (!self.cluster.balance.enabled && !self.cluster.leads_near_producers)
            .then_some(Blocker::Off)
            .or_else(|| self.cluster.are_all_moves_paused().then_some(Blocker::Paused))
            .or_else(|| those(&|id| liveness(id) == Liveness::Dead).map(Blocker::Down))
            .or_else(|| those(&|id| liveness(id) == Liveness::Unknown).map(|_| Blocker::Measuring))
            .or_else(|| self.is_being_restored().then_some(Blocker::Restored))
            .or_else(leaving)
            .or_else(|| those(&|id| !settled.contains(&id)).map(Blocker::Joining))
    }

    /// Returns the brokers that are missing from an ISR or are handing over their leadership.
    fn unhealthy_brokers(&self) -> BTreeSet<i32> {
        let behind = self
            .chunks
            .under_replicated()
            .values()
            .flat_map(|state| state.replicas.iter().copied().filter(|id| state.in_isr(*id).is_none()));
        let draining = self
            .cluster
            .eligible_brokers()
            .filter(|id| self.brokers.get(id).is_some_and(|broker| broker.draining));
        behind.chain(draining).collect()
    }

    /// Adds a leader or replica move to the planned writes. `origin` describes the producers' zone. It is set
    /// if the move brings the leader into that zone, and `None` if the move balances load.
    fn plan_choice(
        &self,
        choice: SelectedMove,
        origin: Option<&Origin>,
        writes: &mut Writes<'_>,
    ) -> Option<Move> {
        let (chunk, state) = self.chunks.find(choice.key)?;
        // If the replica list already equals the move's target, only a leader election is needed.
        if state.target() != choice.partition.replicas {
            reassign(chunk, choice.key, &state, &choice.partition.replicas, MoveCause::Balancing, writes)
                .ok()?;
        }
        let topic =
            self.owners(choice.key.topic_id).next().map(|object| object.topic_name()).unwrap_or_default();
        let event = Some(messages::move_event(topic, &choice, origin));
        Some(Move { choice, event, elections_left: ELECTION_ATTEMPTS })
    }

    /// Returns a candidate if load balancing may move the partition off broker `holder`. Partitions
    /// of internal topics never move, because their clients would have to wait while the new coordinator
    /// loads its state.
    fn candidate(
        &self,
        key: PartitionKey,
        holder: i32,
        load: ReplicaLoad,
        writes: &Writes<'_>,
    ) -> Option<Candidate> {
        let object = self.owners(key.topic_id).next()?;
        let stays = names::is_internal(object.topic_name())
            || self.mobility(key.topic_id)(key.partition) != Mobility::Free;
        let (chunk, state) = self.chunks.find(key).filter(|_| !stays)?;
        // Do not move a partition whose replica count differs from the topic's, because its replicas must
        // have been assigned manually.
        let is_usual = object
            .spec
            .replicas
            .is_none_or(|requested| usize::try_from(requested) == Ok(state.replicas.len()));
        let others_in_sync = state.replicas.iter().all(|id| *id == holder || state.in_isr(*id).is_some());
        let is_free = state.replicas.contains(&holder) && !writes.has_changed(chunk, key);
        let partition = Partition::new(key.partition, state.replicas, signed(load.size), Mobility::Free);
        (is_usual && others_in_sync && is_free).then_some(Candidate {
            key,
            partition: Partition { traffic: signed(load.traffic), ..partition },
            holder,
            is_leader: state.leader == Some(holder),
            left: Vec::new(),
            zone: None,
        })
    }
}

/// Returns the poll interval and the number of samples for which an imbalance must persist.
fn sampling_schedule(balance: &Balance) -> (SignedDuration, i64) {
    let after = i64::from(balance.after_seconds).max(MIN_SAMPLES);
    let interval = (after / MIN_SAMPLES).min(LONGEST_INTERVAL);
    (SignedDuration::from_secs(interval), (after + interval - 1) / interval)
}

fn after(now: Timestamp, wait: SignedDuration) -> Timestamp {
    now.checked_add(wait).unwrap_or(Timestamp::MAX)
}

/// Counts each partition's traffic toward its preferred leader instead of its current leader.
/// `auto.leader.rebalance.enable` will move the leadership back anyway, so load balancing must not correct
/// that imbalance too.
fn count_for_preferred_leaders(responses: &mut BTreeMap<i32, Response>, chunks: &Chunks) {
    let willing: BTreeSet<i32> = responses.values().filter(|one| !one.full).map(|one| one.broker).collect();
    let mut returning = Vec::new();
    for response in responses.values_mut() {
        for partition in response.partitions.iter_mut().filter(|partition| partition.traffic > 0) {
            let first = chunks.find(partition.key()).and_then(|(_, state)| state.replicas.first().copied());
            if let Some(first) = first.filter(|first| *first != response.broker && willing.contains(first)) {
                response.traffic = response.traffic.saturating_sub(partition.traffic);
                returning.push((first, std::mem::take(&mut partition.traffic)));
            }
        }
    }
    for (first, traffic) in returning {
        responses
            .entry(first)
            .and_modify(|response| response.traffic = response.traffic.saturating_add(traffic));
    }
}
