//! Recovery elections after all replicas lost power (safety rule 8).
//!
//! Once the log generation of every ISR and ELR member is known to have changed, each member is asked for its
//! log end offset. When all have responded, the member with the longest log becomes the leader.

use std::collections::BTreeMap;

use milena_crds::partition::{Generation, Member, PartitionKey, PartitionState, Report};

use crate::broker::{Broker, Liveness};
use crate::controller::Controller;
use crate::election::{Election, ElectionReason};

/// The pending recovery election of one partition.
#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    /// Leader epoch and partition epoch of the partition state that the log end reports refer to.
    epochs: (i32, i32),
    /// The replicas that must report their log end.
    members: Vec<Member>,
    reports: BTreeMap<i32, Report>,
}

/// Pending recovery elections, by KafkaPartitions object.
pub(crate) type Recoveries = BTreeMap<u32, BTreeMap<PartitionKey, Recovery>>;

impl Recovery {
    /// Starts a recovery election for a partition in `state`.
    pub(crate) fn new(state: &PartitionState) -> Self {
        Self { epochs: epochs(state), members: members(state), reports: BTreeMap::new() }
    }

    /// Returns whether the collected log end reports refer to the partition state `state`.
    pub(crate) fn is_for(&self, state: &PartitionState) -> bool {
        self.epochs == epochs(state)
    }
}

/// Returns the replicas whose logs a recovery election compares: the ISR and ELR members. If it is unknown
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

fn epochs(state: &PartitionState) -> (i32, i32) {
    (state.leader_epoch, state.partition_epoch)
}

impl Election<'_> {
    /// Returns whether the partition needs a recovery election: it has no leader, and the log generation of
    /// every ISR and ELR member is known to have changed.
    pub(crate) fn needs_recovery(&self) -> bool {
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
        let has_disk = |member: &Member| {
            let is_its = |broker: &Broker| broker.generation.disk == member.generation.disk;
            self.state.is_unproven() || broker(member).is_some_and(is_its)
        };
        let members = members(self.state);
        self.needs_recovery() && members.iter().all(serves) && members.iter().any(has_disk)
    }

    /// Returns the result of the recovery election once all ISR and ELR members have reported their log end.
    pub(crate) fn recover(&self, recovery: &Recovery) -> Option<(PartitionState, ElectionReason)> {
        let mut refused = self.state.leader_epoch;
        let mut candidates: Vec<(i32, Report)> = Vec::new();
        for member in &recovery.members {
            let (id, known) = (member.broker, self.brokers.get(&member.broker)?);
            let report = recovery.reports.get(&id)?;
            // Hold no recovery election if a replica still has the log generation that the ISR or ELR records
            // for it. That replica has lost no records, so a normal election can choose it. Also wait if a
            // replica's report and its Lease disagree on the generation.
            if report.generation == member.generation || report.generation != known.generation {
                return None;
            }
            refused = refused.max(report.refuses);
            if self.state.is_unproven() || report.generation.disk == member.generation.disk {
                candidates.push((id, *report));
            }
        }
        let (elected, report) = longest_log(&candidates)?;
        self.brokers.get(&elected).filter(|broker| self.serves(broker))?;
        Some((self.state.recover(elected, report.generation, refused).ok()?, ElectionReason::Recovered))
    }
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
    /// Returns the log end offsets that recovery elections still need, as the partitions to ask each broker
    /// about. Each partition comes with a leader epoch: the broker must reject that epoch and all lower ones
    /// once it has responded. Call this again until the result is empty.
    #[must_use]
    pub fn wanted_log_ends(&self) -> BTreeMap<i32, Vec<(PartitionKey, i32)>> {
        let mut wanted: BTreeMap<i32, Vec<(PartitionKey, i32)>> = BTreeMap::new();
        for (key, recovery) in self.recoveries.values().flatten() {
            for member in &recovery.members {
                let broker = self.brokers.get(&member.broker);
                let broker = broker.filter(|broker| broker.liveness == Liveness::Alive);
                let has_reported = |generation| {
                    recovery.reports.get(&member.broker).is_some_and(|report| report.generation == generation)
                };
                if broker.is_some_and(|broker| !has_reported(broker.generation)) {
                    wanted.entry(member.broker).or_default().push((*key, recovery.epochs.0));
                }
            }
        }
        wanted
    }

    /// Applies a broker's log end report for a partition. A response to a request for an older state is
    /// ignored.
    pub fn apply_log_end(&mut self, broker: i32, key: PartitionKey, report: Report) {
        for (chunk, recoveries) in &mut self.recoveries {
            let Some(recovery) = recoveries.get_mut(&key) else { continue };
            if report.refuses >= recovery.epochs.0 {
                recovery.reports.insert(broker, report);
                self.dirty_chunks.insert(*chunk);
            }
        }
    }

    /// Runs the recovery election of a leaderless partition if all ISR and ELR members have reported their
    /// log end. The responses so far are kept in `waiting`.
    pub(crate) fn try_recovery(
        ballot: &Election<'_>,
        before: &mut BTreeMap<PartitionKey, Recovery>,
        waiting: &mut BTreeMap<PartitionKey, Recovery>,
    ) -> Option<(PartitionState, ElectionReason)> {
        if !ballot.needs_recovery() {
            return None;
        }
        let known = before.remove(&ballot.key).filter(|recovery| recovery.is_for(ballot.state));
        let recovery = known.unwrap_or_else(|| Recovery::new(ballot.state));
        let elected = ballot.recover(&recovery);
        waiting.insert(ballot.key, recovery);
        elected
    }
}
