//! Elections that compare logs, because no live replica is known to have every committed record (safety
//! rule 8).
//!
//! A *recovery election* starts once the log generation of every ISR and ELR member is known to have changed,
//! and waits for all members. An *unclean election* must be requested or enabled, and goes without the replicas
//! that are down. Both ask the replicas for their log end offsets, and elect the most complete log.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_cluster_protocol::log_ends::{self, Deletion, History, PartitionRequest};
use milena_crds::partition::{Generation, Member, PartitionKey, PartitionState, Report};

use crate::broker::{Broker, Brokers, Liveness};
use crate::controller::{Controller, Inputs, Planner};
use crate::election::{Election, ElectionReason};

/// How long an automatic election that has a log to elect waits for the other live replicas. Such a replica may
/// have left the ISR because its disk hangs, and no guarantee depends on it.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// The pending comparison of one partition's logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recovery {
    /// Leader epoch and partition epoch of the partition state that the log end reports refer to.
    epochs: (i32, i32),
    /// The brokers to ask for their log end.
    replicas: Vec<i32>,
    reports: BTreeMap<i32, log_ends::Report>,
    wait: Wait,
    /// The winner, and a deletion that it must apply before it is elected.
    missed_deletion: Option<(i32, Deletion)>,
}

/// The progress of [`REPORT_TIMEOUT`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wait {
    #[default]
    NotStarted,
    Until(Timestamp),
    Expired,
}

/// Pending comparisons, by KafkaPartitions object.
pub(crate) type Recoveries = BTreeMap<u32, BTreeMap<PartitionKey, Recovery>>;

impl Recovery {
    /// Returns a broker's report, unless the report and the broker's Lease disagree on the log generation.
    fn report(&self, id: i32, brokers: &Brokers) -> Option<Report> {
        let report = self.reports.get(&id)?.position;
        (report.generation == brokers.get(&id)?.generation).then_some(report)
    }

    /// Returns the live brokers that have yet to report.
    fn awaited(&self, brokers: &Brokers) -> impl Iterator<Item = i32> {
        let is_alive = |id: &i32| brokers.get(id).is_some_and(|broker| broker.liveness == Liveness::Alive);
        let is_awaited = |id: &i32| self.report(*id, brokers).is_none() || self.deletion_for(*id).is_some();
        self.replicas.iter().copied().filter(is_alive).filter(is_awaited)
    }

    fn deletion_for(&self, id: i32) -> Option<Deletion> {
        self.missed_deletion.filter(|(winner, _)| *winner == id).map(|(_, deletion)| deletion)
    }

    /// Returns whether another replica knows of a later deletion than the winner. The winner is then asked to apply
    /// it and to report again, so that it never serves the deleted records.
    pub(crate) fn request_missed_deletion(&mut self, winner: Option<i32>) -> bool {
        let latest = self.reports.values().filter_map(|report| report.history.deletion()).max();
        let known = winner.and_then(|id| self.reports.get(&id)?.history.deletion());
        self.missed_deletion = winner.zip(latest).filter(|_| known.is_some() && known < latest);
        self.missed_deletion.is_some()
    }

    /// Returns the highest leader epoch that a replica has promised to reject.
    fn refused_epoch(&self) -> i32 {
        self.reports.values().map(|report| report.position.refuses).fold(self.epochs.0, i32::max)
    }

    fn start_timeout(&mut self, now: Timestamp) {
        if self.wait == Wait::NotStarted {
            self.wait = Wait::Until(now.checked_add(REPORT_TIMEOUT).unwrap_or(now));
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        match self.wait {
            Wait::Until(deadline) => Some(deadline),
            Wait::NotStarted | Wait::Expired => None,
        }
    }
}

/// Returns the replicas that a recovery election must hear from: the ISR and ELR members. If it is unknown
/// which replicas were in sync, returns all replicas, with a placeholder log generation that matches no real
/// log.
fn members(state: &PartitionState) -> Vec<Member> {
    match state.is_unproven() {
        true => state
            .replicas
            .iter()
            .map(|id| Member { broker: *id, generation: Generation::default() })
            .collect(),
        false => state.isr.iter().chain(&state.elr).copied().collect(),
    }
}

impl Election<'_> {
    /// Returns whether the partition needs a recovery election: it has no leader, and the log generation of
    /// every ISR and ELR member is known to have changed.
    fn needs_recovery(&self) -> bool {
        let changed = |member: &Member| {
            self.brokers.get(&member.broker).is_some_and(|broker| broker.generation != member.generation)
        };
        self.state.leader.is_none() && members(self.state).iter().all(changed)
    }

    /// Returns whether the partition needs a recovery election that will succeed soon: every ISR and ELR
    /// member can report its log end offset, and at least one of them has not lost its disk.
    pub(crate) fn recovers_soon(&self) -> bool {
        let broker = |member: &Member| self.brokers.get(&member.broker);
        let serves = |member: &Member| broker(member).is_some_and(|broker| self.serves(broker));
        let members = members(self.state);
        self.needs_recovery()
            && members.iter().all(serves)
            && members.iter().any(|member| self.has_disk(member))
    }

    fn has_disk(&self, member: &Member) -> bool {
        let is_its = |broker: &Broker| broker.generation.disk == member.generation.disk;
        self.state.is_unproven() || self.brokers.get(&member.broker).is_some_and(is_its)
    }

    /// Starts or continues the comparison of logs, if a leaderless partition needs one. `is_unclean` is whether an unclean
    /// election is requested or enabled.
    pub(crate) fn comparison(&self, known: Option<Recovery>, is_unclean: bool) -> Option<Recovery> {
        let needs_recovery = self.needs_recovery();
        if !needs_recovery && !is_unclean {
            return None;
        }
        let (epochs, mut replicas) = (self.state.epochs(), self.candidates());
        if needs_recovery {
            replicas.extend(members(self.state).iter().map(|member| member.broker));
        }
        replicas.sort_unstable();
        replicas.dedup();
        Some(Recovery {
            epochs,
            replicas,
            ..known.filter(|known| known.epochs == epochs).unwrap_or_default()
        })
    }

    /// Returns the result of the recovery election once the replicas have reported their log end.
    pub(crate) fn recover(
        &self,
        recovery: &mut Recovery,
        now: Timestamp,
    ) -> Option<(PartitionState, ElectionReason)> {
        let (member, longest) = self.longest_member_log(recovery)?;
        recovery.start_timeout(now);
        let mut longer = Vec::new();
        for id in self.candidates() {
            match recovery.report(id, self.brokers).zip(recovery.reports.get(&id)) {
                Some((log, report)) if extends(&log, &report.history, &longest) => longer.push((id, log)),
                None if recovery.wait != Wait::Expired => return None,
                _ => {}
            }
        }
        let refused = recovery.refused_epoch();
        let next = match longest_log(&longer) {
            Some((id, log)) => self.state.recover_from_replica(id, log.generation, refused),
            None => self.state.recover(member, longest.generation, refused),
        };
        Some((next.ok().filter(|next| self.has_live_leader(next))?, ElectionReason::Recovered))
    }

    /// Returns the longest log among the members that still have their disk, once all members have reported.
    fn longest_member_log(&self, recovery: &Recovery) -> Option<(i32, Report)> {
        let mut logs = Vec::new();
        for member in members(self.state) {
            let report = recovery.report(member.broker, self.brokers)?;
            // Hold no recovery election if a replica still has the log generation that the ISR or ELR records
            // for it. That replica has lost no records, so a normal election can choose it.
            if report.generation == member.generation {
                return None;
            }
            if self.state.is_unproven() || report.generation.disk == member.generation.disk {
                logs.push((member.broker, report));
            }
        }
        longest_log(&logs)
    }

    /// Returns the result of an unclean election once every live replica has reported its log end. A requested
    /// election has no timeout, and an automatic one has none while all logs are empty, because the replica that is
    /// slowest to open its log may be the only one that has records. Neither skips a member that has its disk.
    ///
    /// A sole replica must report too. It has then seen the partition without a leader, which tells it to compare
    /// its log with the bucket before it serves (safety rule 20).
    pub(crate) fn elect_most_complete(
        &self,
        recovery: &mut Recovery,
        is_automatic: bool,
        now: Timestamp,
    ) -> Option<(PartitionState, ElectionReason)> {
        let candidates = self.candidates();
        let mut logs: Vec<(i32, Report)> =
            candidates.iter().filter_map(|id| Some((*id, recovery.report(*id, self.brokers)?))).collect();
        if logs.len() < candidates.len() {
            let awaits_member = members(self.state).iter().any(|member| {
                candidates.contains(&member.broker)
                    && self.has_disk(member)
                    && logs.iter().all(|(id, _)| *id != member.broker)
            });
            if !is_automatic || awaits_member || logs.iter().all(|(_, log)| log.log_end == 0) {
                return None;
            }
            recovery.start_timeout(now);
            if recovery.wait != Wait::Expired {
                return None;
            }
        }
        // A replica that has missed a deletion must not win a tie, or the deleted records would return.
        logs.sort_by_key(|(_, log)| Reverse(log.log_start));
        let start = logs.first()?.1.log_start;
        logs.retain(|(_, log)| log.log_start == start || log.log_end > start);
        let (elected, log) = longest_log(&logs)?;
        let fenced = PartitionState { leader_epoch: recovery.refused_epoch(), ..self.state.clone() };
        let next = fenced.elect_unclean(elected, log.generation).ok()?;
        self.has_live_leader(&next).then_some((next, ElectionReason::Unclean))
    }

    fn has_live_leader(&self, state: &PartitionState) -> bool {
        state.leader.and_then(|id| self.brokers.get(&id)).is_some_and(|broker| self.serves(broker))
    }
}

/// Returns whether `log` has all committed records of `member`, and more.
///
/// A higher leader epoch does not prove that. A replica may have led briefly and left the ISR, after which the
/// members committed older records at the same offsets.
fn extends(log: &Report, history: &History, member: &Report) -> bool {
    let is_longer = log.last_epoch >= member.last_epoch && log.log_end > member.log_end;
    let committed = history.high_watermark().max(log.log_start);
    let is_same_history = log.last_epoch == member.last_epoch
        || history.epoch_before(member.log_end) == Some(member.last_epoch)
        || committed == member.log_end;
    // Records that may never have been committed are no reason to bring back deleted ones.
    is_longer && (committed > member.log_end || (is_same_history && log.log_start >= member.log_start))
}

/// Returns the first candidate with the longest log.
///
/// A log that ends before another log starts always counts as shorter, because retention deletes only
/// committed records. This holds even if the other log is empty and so has no last leader epoch to compare.
fn longest_log(candidates: &[(i32, Report)]) -> Option<(i32, Report)> {
    let floor = candidates.iter().map(|(_, report)| report.log_start).max()?;
    let reach = candidates.iter().filter(|(_, report)| report.log_end >= floor);
    reach.copied().rev().max_by_key(|(_, report)| report.end())
}

impl Controller {
    /// Returns the log end offsets that elections still need, as the partitions to ask each broker about. Call
    /// this again until the result is empty.
    #[must_use]
    pub fn wanted_log_ends(&self) -> BTreeMap<i32, Vec<(PartitionKey, PartitionRequest)>> {
        let mut wanted: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for (key, recovery) in self.planner.recoveries.values().flatten() {
            for id in recovery.awaited(&self.inputs.brokers) {
                let (leader_epoch, missed_deletion) = (recovery.epochs.0, recovery.deletion_for(id));
                wanted
                    .entry(id)
                    .or_default()
                    .push((*key, PartitionRequest { leader_epoch, missed_deletion }));
            }
        }
        wanted
    }

    /// Applies a broker's log end report for a partition. A response to a request for an older state is
    /// ignored.
    pub fn apply_log_end(&mut self, broker: i32, key: PartitionKey, report: log_ends::Report) {
        for (chunk, recoveries) in &mut self.planner.recoveries {
            let Some(recovery) = recoveries.get_mut(&key) else { continue };
            if report.position.refuses >= recovery.epochs.0 {
                recovery.reports.insert(broker, report.clone());
                self.planner.dirty_chunks.insert(*chunk);
            }
        }
    }
}

impl Planner {
    /// Returns the live brokers whose log end offset a partition's election is waiting for.
    pub(crate) fn awaited_log_ends(&self, inputs: &Inputs, key: PartitionKey) -> Vec<i32> {
        let recoveries = self.recoveries.values().filter_map(|recoveries| recoveries.get(&key));
        recoveries.flat_map(|recovery| recovery.awaited(&inputs.brokers)).collect()
    }

    /// Returns the next time at which an automatic election stops waiting for reports.
    pub(crate) fn next_recovery_deadline(&self) -> Option<Timestamp> {
        self.recoveries.values().flat_map(BTreeMap::values).filter_map(Recovery::deadline).min()
    }

    /// Schedules the elections whose [`REPORT_TIMEOUT`] has passed.
    pub(crate) fn expire_recovery_waits(&mut self, now: Timestamp) {
        for (chunk, recoveries) in &mut self.recoveries {
            for recovery in recoveries.values_mut() {
                if recovery.deadline().is_some_and(|deadline| deadline <= now) {
                    recovery.wait = Wait::Expired;
                    self.dirty_chunks.insert(*chunk);
                }
            }
        }
    }
}
