//! Drains brokers, raises topics to their default replication factor, gives new brokers their share, rebalances on
//! request, and spreads partitions that were created while a broker was down.
//!
//! Each is one [`Job`]: poll the brokers' disk usage, search for a plan, and start its moves within each
//! broker's limits. The plan is not stored. After an operator failover, or if a broker changes, a new job continues from
//! the stored assignments.
//!
//! The KafkaCluster's `status.settledBrokers` lists the brokers that have received their share. Every other
//! broker that the spec asks for is *joining*.

mod copies;
mod limits;
mod queue;
mod status;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::partition::PartitionKey;
use milena_crds::topic::requests::plain;
use uuid::Uuid;

use crate::broker::Liveness;
use crate::cluster_view::ClusterView;
use crate::disk_usage::DiskUsage;
use crate::placement::{Availability, DrainBlockers, Scope, Search};
use crate::writes::Writes;

use copies::{Copies, QUIET_TIME};
use queue::Queue;
use status::PinAdvice;
pub use status::RebalanceStatus;
pub(crate) use status::describe_missing_space;

/// Interval between polls of disk usage while partitions move, and between plans for a blocked drain.
const BUSY_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// Interval between polls of disk usage at other times, and between other repeated plans.
const IDLE_INTERVAL: SignedDuration = SignedDuration::from_secs(60);
/// Time during which load balancing does not return a replica to the broker that a job took it from.
const NO_RETURN: SignedDuration = SignedDuration::from_hours(24);
/// Time after which a drained broker that is down counts as lost.
const RESTART_TIME: SignedDuration = SignedDuration::from_secs(30);
/// The values of the annotation that requests a rebalance.
const PREVIEW: &str = "preview";
const START: &str = "start";

/// The state of drains, joins and requested rebalances.
#[derive(Debug, Default)]
pub(crate) struct Reassignments {
    pub(crate) usage: DiskUsage,
    /// The value of the annotation that requests a rebalance.
    pub(crate) request: Option<String>,
    /// The brokers that have received their share of the partitions.
    pub(crate) settled: BTreeSet<i32>,
    /// The zone of each drained broker that restores the spread over the zones when it joins again.
    pub(crate) returning: BTreeMap<i32, String>,
    /// The blockers that the last search found.
    pub(crate) blockers: DrainBlockers,
    pub(crate) pin_advice: PinAdvice,
    pub(crate) copies: Copies,
    /// Number of reassignments completed since the last time that none was running or pending.
    pub(crate) moved: usize,
    job: Option<Job>,
    /// The next value of [`Scope::repair`].
    to_repair: BTreeMap<Uuid, i32>,
    departures: Departures,
    /// The dead brokers that host replicas, with the time at which this operator first saw them dead.
    dead_since: BTreeMap<i32, Timestamp>,
}

/// The time at which a job moved a partition off a broker.
type Departures = BTreeMap<(PartitionKey, i32), Timestamp>;

/// The facts that a plan is valid for.
#[derive(Debug, PartialEq, Eq)]
struct Basis {
    scope: Scope,
    /// The request, if the job is a rebalance.
    request: Option<String>,
    /// The id, availability, zone and node of each broker that should host partitions.
    brokers: Vec<(i32, Availability, Option<String>, Option<String>)>,
}

#[derive(Debug)]
struct Job {
    basis: Basis,
    phase: Phase,
    /// The result of the last search, less the moves that have started. `None` before the first result.
    queue: Option<Queue>,
    /// The result of [`replica_counts`] when the last search began.
    replica_counts: (usize, usize),
}

#[derive(Debug)]
enum Phase {
    Measuring,
    Searching(Box<Search>),
    Moving,
    /// Nothing more can move now. The job plans again at this time, or if topics change.
    Waiting(Timestamp),
    /// All moves have started.
    Done,
}

impl Reassignments {
    /// Drops the measurements and the plan, because another operator may have been active since.
    pub(crate) fn reset(&mut self, moved: usize) {
        (self.usage, self.blockers, self.job, self.dead_since) = Default::default();
        (self.moved, self.pin_advice.next_check, self.copies.retry_at) = (moved, None, None);
    }

    /// Remembers new partitions, given as the first of each topic, if they had to avoid a broker.
    pub(crate) fn record_new_partitions(&mut self, view: &ClusterView<'_>, placed: &[PartitionKey]) {
        if !view.cluster.balance.enabled {
            self.to_repair.clear();
        } else if !placed.is_empty() && !view.are_all_brokers_up() {
            self.to_repair.retain(|topic, _| view.ids.contains_key(topic));
            for key in placed {
                self.to_repair.entry(key.topic_id).or_insert(key.partition);
            }
        }
    }

    /// Returns the brokers that a job has moved a partition off within [`NO_RETURN`].
    pub(crate) fn recent_donors(&self, key: PartitionKey, now: Timestamp) -> impl Iterator<Item = i32> {
        let all = self.departures.range((key, i32::MIN)..=(key, i32::MAX));
        all.filter(move |(_, time)| now.duration_since(**time).abs() < NO_RETURN).map(|((_, id), _)| *id)
    }

    /// Does a bounded amount of planning, and starts the next moves. `is_polled` is whether load balancing
    /// polls the brokers. More polls would then shorten the periods over which they measure traffic.
    pub(crate) fn advance(&mut self, view: &ClusterView<'_>, is_polled: bool, writes: &mut Writes<'_>) {
        let interval = match self.job.as_ref().map(|job| &job.phase) {
            Some(Phase::Measuring) => None,
            Some(Phase::Moving) => Some(BUSY_INTERVAL),
            _ => (!is_polled).then_some(IDLE_INTERVAL),
        };
        self.usage.poll_every(interval, view.brokers, writes.now);
        self.update_returning(view);
        let is_dead = |id: &i32| view.brokers.get(id).is_none_or(|it| it.liveness == Liveness::Dead);
        let since = |id| self.dead_since.get(&id).map_or(writes.now, |time| writes.now.min(*time));
        self.dead_since = view.chunks.load().ids().filter(is_dead).map(|id| (id, since(id))).collect();
        if !self.is_busy() {
            self.copies.resume_if_due(writes.now);
        }
        let Some(basis) = self.basis(view) else {
            (self.job, self.blockers) = Default::default();
            return;
        };
        // Repairs and copies wait, so that they do not start between two restarts of a rolling restart.
        let delay = match &basis.scope {
            Scope { repair, .. } if !repair.is_empty() => IDLE_INTERVAL,
            Scope { copies: true, .. } if !view.cluster.is_standalone => QUIET_TIME,
            _ => SignedDuration::ZERO,
        };
        let mut job = self.job.take().filter(|job| job.basis == basis).unwrap_or(Job {
            basis,
            phase: Phase::waiting(writes.now, delay),
            queue: None,
            replica_counts: (0, 0),
        });
        self.plan(&mut job, view, writes.now);
        if let (Phase::Moving, Some(queue)) = (&job.phase, &mut job.queue) {
            queue.start_moves(view, job.basis.scope.cause(), &mut self.usage, &mut self.departures, writes);
            if queue.is_empty() {
                job.phase = match (queue.is_outdated, job.basis.scope.drain) {
                    (true, _) => Phase::Waiting(writes.now),
                    (false, true) => Phase::waiting(writes.now, self.drain_retry_delay(writes.now)),
                    (false, false) => Phase::Done,
                };
            }
        }
        if matches!(job.phase, Phase::Done) && !job.basis.scope.repair.is_empty() {
            self.to_repair.clear();
        }
        if matches!(job.phase, Phase::Done) && job.basis.scope.copies {
            // Some topics still lack replicas, or the basis would have changed. Plan the other jobs at once.
            self.copies.postpone(writes.now);
            job.phase = Phase::Waiting(writes.now);
        }
        self.job = Some(job);
    }

    /// Returns whether a job is in progress that postponed copies must not interrupt.
    fn is_busy(&self) -> bool {
        self.job.as_ref().is_some_and(|job| match (&job.phase, job.basis.request.as_deref().map(plain)) {
            (Phase::Done, None) | (Phase::Waiting(_), Some(PREVIEW)) => false,
            _ => !job.basis.scope.copies,
        })
    }

    /// Returns the time until a drain is planned again, which is no later than when a broker counts as lost.
    fn drain_retry_delay(&self, now: Timestamp) -> SignedDuration {
        let remaining = self.dead_since.values().map(|time| RESTART_TIME - now.duration_since(*time));
        remaining.filter(SignedDuration::is_positive).fold(BUSY_INTERVAL, Ord::min)
    }

    /// Takes a job as far toward [`Phase::Moving`] as it can get now.
    fn plan(&mut self, job: &mut Job, view: &ClusterView<'_>, now: Timestamp) {
        if let Phase::Waiting(until) = job.phase {
            let is_due = now >= until || until.duration_since(now) > IDLE_INTERVAL;
            let is_resumed = self.blockers.paused.iter().any(|topic| !view.is_paused(*topic));
            let has_changed = job.queue.is_some() && job.replica_counts != replica_counts(view);
            if is_due || is_resumed || has_changed {
                self.departures.retain(|_, time| now.duration_since(*time).abs() < NO_RETURN);
                self.usage.poll(view.brokers, now);
                job.phase = Phase::Measuring;
            }
        }
        if matches!(job.phase, Phase::Measuring)
            && self.usage.pending().is_empty()
            && !self.usage.is_incomplete(view.brokers)
        {
            let search = self.start_search(&job.basis.scope, view, now);
            (job.phase, job.replica_counts) = (Phase::Searching(Box::new(search)), replica_counts(view));
        }
        let read =
            if job.basis.scope.copies { ClusterView::partitions_to_copy } else { ClusterView::partitions };
        if let Phase::Searching(search) = &mut job.phase
            && search.advance(|topic| read(view, topic, &self.usage))
        {
            self.blockers = std::mem::take(&mut search.blockers);
            job.queue = Some(Queue::new(search, view));
            let is_preview = job.basis.request.as_deref().map(plain) == Some(PREVIEW);
            job.phase = if is_preview { Phase::waiting(now, IDLE_INTERVAL) } else { Phase::Moving };
        }
    }

    fn start_search(&self, scope: &Scope, view: &ClusterView<'_>, now: Timestamp) -> Search {
        if scope.copies {
            return view.search_copies(&self.usage);
        }
        let model = view.empty_model(view.cluster.eligible_brokers(), &self.usage);
        let model = model.with_tolerances(Some(&view.cluster.balance).filter(|balance| balance.enabled));
        let lost = self.dead_since.iter().filter(|(_, time)| now.duration_since(**time) >= RESTART_TIME);
        let lost = lost.map(|(id, _)| *id).filter(|id| view.cluster.is_leaving(*id)).collect();
        Search::new(model, Scope { lost, ..scope.clone() }, view.chunks.topics().collect())
    }

    /// Returns what to plan for, or `None` if nothing should move now.
    fn basis(&self, view: &ClusterView<'_>) -> Option<Basis> {
        let cluster = view.cluster;
        let is_down = |id: i32| view.availability(id) == Availability::Down;
        let is_settled = |id: &i32| cluster.is_settled(*id);
        // Only drains continue while a broker is down, because the other brokers carry extra load then.
        let is_healthy = !cluster.eligible_brokers().filter(is_settled).any(is_down);
        let drain = view.chunks.load().ids().any(|id| cluster.is_leaving(id));
        let joining = cluster.eligible_brokers().filter(|id| is_healthy && !is_settled(id) && !is_down(*id));
        let is_calm = is_healthy && !drain && cluster.eligible_brokers().all(|id| is_settled(&id));
        // Missing replicas come before a join, which would otherwise move replicas that are then copied back.
        let copies = !drain && self.copies.are_due(view);
        let request = self
            .request
            .clone()
            .filter(|value| is_calm && !copies && matches!(plain(value), PREVIEW | START));
        let joining = joining.filter(|_| !copies).collect();
        let scope = Scope { drain, copies, joining, rebalance: request.is_some(), ..Scope::default() };
        // The last moves of a drain may only even out a topic.
        let running =
            self.job.as_ref().filter(|job| matches!(job.phase, Phase::Moving) && job.basis.scope.drain);
        let mut scope = Scope { drain: drain || running.is_some() && !scope.rebalance, ..scope };
        scope.copies &= !scope.drain;
        scope.respread = zones::respread_receivers(view, &scope.joining, &self.returning);
        if scope == Scope::default() && view.are_all_brokers_up() {
            scope.repair.clone_from(&self.to_repair);
        }
        if scope == Scope::default() || cluster.are_all_moves_paused() || view.is_being_restored() {
            return None;
        }
        let brokers = cluster.eligible_brokers().map(|id| {
            let (zone, node) =
                view.brokers.get(&id).map(|it| (it.rack.clone(), it.node.clone())).unwrap_or_default();
            (id, view.availability(id), zone, node)
        });
        Some(Basis { scope, request, brokers: brokers.collect() })
    }

    /// Updates [`Self::returning`] from the stored list. A broker stays in it until the status says that it has
    /// settled, because a change would restart the job.
    fn update_returning(&mut self, view: &ClusterView<'_>) {
        let cluster = view.cluster;
        self.returning.extend(cluster.returning.clone());
        self.returning
            .retain(|id, _| cluster.wants(*id) && (cluster.is_leaving(*id) || !cluster.is_settled(*id)));
    }

    /// Updates [`Self::settled`] from the stored list and the progress of the job.
    pub(crate) fn update_settled(&mut self, view: &ClusterView<'_>) {
        let cluster = view.cluster;
        self.settled = cluster.settled.clone().unwrap_or_else(|| cluster.eligible_brokers().collect());
        // A broker that has lost replicas to a drain joins again if it is put back into service.
        self.settled.retain(|id| !cluster.is_leaving(*id) || view.chunks.load().share(*id).replicas > 0);
        self.update_returning(view);
        let Some(Job { basis, queue: Some(queue), .. }) = &self.job else { return };
        self.settled.retain(|id| !queue.drained.contains(id));
        // A broker that a scale-down removes may never return.
        let may_return = queue.in_spread_zones.iter().filter(|(id, _)| cluster.leaving.contains(*id));
        self.returning.extend(may_return.map(|(id, zone)| (*id, zone.clone())));
        // New brokers settle together, because their shares depend on the zones of all of them.
        let is_up = |id| self.settled.contains(&id) || view.availability(id) == Availability::Up;
        if queue.is_empty() && !queue.is_outdated && cluster.eligible_brokers().all(is_up) {
            self.settled.extend(&basis.scope.joining);
            self.pin_advice.new_brokers.extend(&basis.scope.joining);
        }
    }

    /// Returns when [`Self::advance`] must run again even if nothing changes.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        let job = self.job.as_ref().and_then(|job| match job.phase {
            Phase::Searching(_) => Some(Timestamp::UNIX_EPOCH),
            Phase::Waiting(until) => Some(until),
            Phase::Measuring | Phase::Moving | Phase::Done => None,
        });
        let copies = self.copies.retry_at.filter(|_| !self.is_busy());
        job.into_iter().chain(copies).chain(self.usage.deadline()).chain(self.pin_advice.next_check).min()
    }
}

impl Phase {
    fn waiting(now: Timestamp, interval: SignedDuration) -> Self {
        Self::Waiting(now.checked_add(interval).unwrap_or(Timestamp::MAX))
    }
}

/// Returns the number of replicas on the leaving brokers and on the others.
fn replica_counts(view: &ClusterView<'_>) -> (usize, usize) {
    let load = view.chunks.load();
    let count = |is_leaving| {
        load.ids()
            .filter(|id| view.cluster.is_leaving(*id) == is_leaving)
            .map(|id| load.share(id).replicas)
            .sum()
    };
    (count(true), count(false))
}
