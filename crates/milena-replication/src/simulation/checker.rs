//! The invariant checker. It sees the state of every broker and of the API server.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use milena_crds::partition::{Generation, PartitionState};

use super::log::{Log, Record};
use super::node::Node;
use super::store::Store;
use crate::{Dispute, Leader, LogView};

/// A violated invariant. The variants are ordered from most to least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Violation {
    AcknowledgedLost,
    ReadableLost,
    TwoValues,
    WatermarkBack,
    TwoLeaders,
    EpochsDiffer,
    MemberLacks,
    Unprotected,
    WrongAcknowledged,
    IncompleteHandover,
    Illegal,
    NeverHeals,
    FalseDispute,
}

impl Violation {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Violation::AcknowledgedLost => "an acknowledged record is missing from the current leader's log",
            Violation::ReadableLost => {
                "a record that consumers could read is missing from the current leader's log"
            }
            Violation::TwoValues => "two consumers can read different records at one offset",
            Violation::WatermarkBack => "the high watermark goes backward for a consumer",
            Violation::TwoLeaders => "two leaders acknowledge records in the same epoch",
            Violation::EpochsDiffer => "two different records have the same epoch and offset",
            Violation::MemberLacks => "an electable ISR or ELR member lacks a committed record",
            Violation::Unprotected => "a committed record is neither on a member's disk nor in two zones",
            Violation::WrongAcknowledged => {
                "an acknowledged record differs from the committed record at its offset"
            }
            Violation::FalseDispute => {
                "a replica resigns or refuses to truncate, although no log was lost unnoticed"
            }
            Violation::IncompleteHandover => "an election after a handover fails an append or drops a record",
            Violation::Illegal => "a partition state transition is illegal",
            Violation::NeverHeals => {
                "after all faults have healed, there is no leader or a replica never catches up, although an ISR or \
                 ELR member still has the data"
            }
        }
    }

    /// Returns the letter that stands for this violation in the README's table.
    pub(crate) fn letter(self) -> char {
        match self {
            Violation::AcknowledgedLost | Violation::WrongAcknowledged => 'L',
            Violation::ReadableLost | Violation::TwoValues | Violation::MemberLacks => 'V',
            Violation::Unprotected => 'P',
            Violation::IncompleteHandover => 'R',
            Violation::WatermarkBack => 'H',
            Violation::TwoLeaders | Violation::EpochsDiffer | Violation::Illegal => 'X',
            Violation::NeverHeals | Violation::FalseDispute => 'O',
        }
    }
}

/// The observed history of one partition.
#[derive(Debug, Default)]
struct History {
    /// By offset: the record that a leader's high watermark has passed, so that a consumer may have read it.
    records: Vec<Option<Record>>,
    /// By offset: whether the record was acknowledged to a producer.
    acknowledged: Vec<bool>,
    /// By offset: whether the record is exempt from the durability guarantee, because faults removed it from
    /// every ISR and ELR member.
    excused: Vec<bool>,
    /// The records that every ISR and ELR member has lost, with their offsets. The checker tolerates two
    /// things for such a record:
    ///
    /// - A follower or former leader still serves it.
    /// - A leader that is unaware of the loss acknowledges it, provided that no client had seen it committed.
    doomed: BTreeSet<(i64, Record)>,
    /// By leader epoch: the highest value that was reported to clients as the partition's latest offset.
    reported: BTreeMap<i32, i64>,
    /// By leader epoch: the broker that acknowledged records in it.
    acknowledgers: BTreeMap<i32, usize>,
    /// By leader epoch and offset: the value that was written.
    written: HashMap<(i32, i64), u32>,
    /// Offset below which retention has deleted records.
    kept_from: i64,
    /// By broker: the offset up to which its records were checked during its current leadership.
    checked_up_to: Vec<i64>,
    /// Whether the latest offset that clients see may go backward. It is set if etcd was restored while
    /// brokers were running.
    lenient: bool,
    /// Whether a broker changed an outdated partition state after an etcd restore, before any operator could
    /// detect the restore. No guarantee holds after that.
    void: bool,
}

#[derive(Debug)]
pub(crate) struct Checker {
    seen: Vec<History>,
    /// Whether it is a violation if any electable replica lacks a committed record. If false, it is a
    /// violation only once that replica leads.
    strict: bool,
    found: Option<(Violation, String)>,
    pub acknowledgements: u64,
    pub cuts: u64,
}

/// A snapshot of the records that each partition's ISR and ELR members have, taken before a fault or a state
/// change.
pub(crate) struct HeldSnapshot(Vec<Held>);

/// The records that the ISR and ELR members of one partition hold.
struct Held {
    records: BTreeSet<(i64, Record)>,
    /// The highest log end offset among the ISR and ELR members. It cannot be derived from `records`, because
    /// retention may have deleted every record.
    end: i64,
}

fn at(offset: i64) -> usize {
    usize::try_from(offset).unwrap()
}

impl Checker {
    pub(crate) fn new(partitions: usize, brokers: usize, strict: bool) -> Checker {
        let seen = || History { checked_up_to: vec![0; brokers], ..History::default() };
        let seen = (0..partitions).map(|_| seen()).collect();
        Checker { seen, strict, found: None, acknowledgements: 0, cuts: 0 }
    }

    /// Records a violation. If one step finds several, the most severe is kept.
    pub(crate) fn find(&mut self, violation: Violation, what: String) {
        if self.found.as_ref().is_none_or(|(known, _)| violation < *known) {
            self.found = Some((violation, what));
        }
    }

    fn record_in(&mut self, partition: usize, violation: Violation, what: String) {
        let seen = &self.seen[partition];
        let excused = seen.void || (seen.lenient && violation == Violation::WatermarkBack);
        if !excused {
            self.find(violation, what);
        }
    }

    /// Allows the partition's latest offset to go backward, because etcd was restored while brokers were
    /// running.
    pub(crate) fn allow_offset_regression(&mut self, partition: usize) {
        self.seen[partition].lenient = true;
    }

    /// Returns whether checking of the partition has stopped; see [`Checker::void_guarantees`].
    pub(crate) fn is_void(&self, partition: usize) -> bool {
        self.seen[partition].void
    }

    /// Stops checking the partition. Call this if, after an etcd restore, a broker has written a change on
    /// top of the outdated partition state. No guarantee holds from then on.
    pub(crate) fn void_guarantees(&mut self, partition: usize) {
        self.seen[partition].void = true;
    }

    pub(crate) fn found(&self) -> Option<&(Violation, String)> {
        self.found.as_ref()
    }

    pub(crate) fn wrote(&mut self, partition: usize, offset: i64, record: Record) {
        let other = self.seen[partition].written.insert((record.epoch, offset), record.value);
        if other.is_some() {
            let what = format!("partition {partition}, offset {offset}, {record:?}");
            self.record_in(partition, Violation::EpochsDiffer, what);
        }
    }

    pub(crate) fn copied(&mut self, partition: usize, offset: i64, record: Record) {
        if self.seen[partition].written.get(&(record.epoch, offset)) != Some(&record.value) {
            let what = format!("partition {partition}, offset {offset}, {record:?}");
            self.record_in(partition, Violation::EpochsDiffer, what);
        }
    }

    pub(crate) fn dropped(&mut self, partition: usize, log_start: i64) {
        let seen = &mut self.seen[partition];
        seen.kept_from = seen.kept_from.max(log_start);
    }

    pub(crate) fn begins_to_lead(&mut self, broker: usize, partition: usize) {
        self.seen[partition].checked_up_to[broker] = 0;
    }

    /// Checks that the records below a follower's high watermark, which consumers may read from it, match the
    /// committed records.
    pub(crate) fn follows(&mut self, partition: usize, high_watermark: i64, log: &Log) {
        let seen = &self.seen[partition];
        let differs = (log.log_start().max(seen.kept_from)..high_watermark).find(|offset| {
            let known = seen.records.get(at(*offset)).copied().flatten();
            let lost = || log.record(*offset).is_some_and(|own| seen.doomed.contains(&(*offset, own)));
            known.is_some_and(|known| Some(known) != log.record(*offset))
                && !seen.excused[at(*offset)]
                && !lost()
        });
        if let Some(offset) = differs {
            let what =
                format!("partition {partition}, offset {offset}: a follower serves a different record");
            self.record_in(partition, Violation::TwoValues, what);
        }
    }

    /// Checks that the records below a leader's high watermark match the committed records seen so far, and
    /// adds them to the partition's history.
    pub(crate) fn serves(&mut self, broker: usize, partition: usize, store: &Store, nodes: &[Node]) {
        let Some(leader) = nodes[broker].leader(partition) else { return };
        let log = &nodes[broker].disk.logs[partition];
        let high_watermark = leader.high_watermark();
        let seen = &mut self.seen[partition];
        let from = seen.checked_up_to[broker].max(log.log_start());
        seen.checked_up_to[broker] = high_watermark;
        if at(high_watermark) > seen.records.len() {
            seen.records.resize(at(high_watermark), None);
            seen.acknowledged.resize(at(high_watermark), false);
            seen.excused.resize(at(high_watermark), false);
        }
        let deposed = leader.epoch() < store.true_state(partition).leader_epoch;
        let mut differs = None;
        for offset in from..high_watermark {
            let Some(record) = log.record(offset) else { continue };
            let index = at(offset);
            let known = seen.records[index];
            if known.is_none() || (known != Some(record) && seen.excused[index]) {
                seen.records[index] = Some(record);
                seen.acknowledged[index] = false;
                seen.excused[index] = known.is_none()
                    && seen.doomed.contains(&(offset, record))
                    && !holds(store.true_state(partition), nodes, partition, offset, record);
            } else if known != Some(record) && !(deposed && seen.doomed.contains(&(offset, record))) {
                differs.get_or_insert(format!(
                    "partition {partition}, offset {offset}: broker {broker} has {record:?}, expected {known:?}"
                ));
            }
        }
        if let Some(what) = differs {
            self.record_in(partition, Violation::TwoValues, what);
        }
        if leader.can_report_latest_offset() {
            self.check_latest_offset(partition, leader.epoch(), high_watermark);
        }
    }

    fn check_latest_offset(&mut self, partition: usize, epoch: i32, latest: i64) {
        let seen = &mut self.seen[partition];
        let back = seen.reported.range(..=epoch).find(|(_, reported)| **reported > latest);
        let back = back.map(|(e, reported)| {
            format!("partition {partition}: latest offset {reported} in epoch {e}, {latest} in epoch {epoch}")
        });
        let sure =
            seen.excused.iter().position(|excused| *excused).map_or(latest, |at| i64::try_from(at).unwrap());
        let reported = seen.reported.entry(epoch).or_default();
        *reported = (*reported).max(latest.min(sure));
        if let Some(what) = back {
            self.record_in(partition, Violation::WatermarkBack, what);
        }
    }

    /// Checks that a record that is acknowledged to a producer is the committed record at its offset, and
    /// that no other broker has acknowledged records in its leader epoch.
    pub(crate) fn acknowledges(&mut self, broker: usize, partition: usize, offset: i64, record: Record) {
        self.acknowledgements += 1;
        let seen = &mut self.seen[partition];
        let index = at(offset);
        let known = seen.records.get(index).copied().flatten();
        let first = *seen.acknowledgers.entry(record.epoch).or_insert(broker);
        if seen.excused.get(index) == Some(&true) {
            return;
        }
        if known == Some(record) {
            seen.acknowledged[index] = true;
        } else if offset >= seen.kept_from {
            let what = format!("partition {partition}, offset {offset}: {record:?}, expected {known:?}");
            self.record_in(partition, Violation::WrongAcknowledged, what);
        }
        if first != broker {
            let what = format!("partition {partition}, epoch {}: brokers {first} and {broker}", record.epoch);
            self.record_in(partition, Violation::TwoLeaders, what);
        }
    }

    /// Returns whether the partition has a committed record that must not be lost. Records that retention has
    /// deleted, or that faults removed from every ISR and ELR member, do not count.
    pub(crate) fn has_guaranteed_records(&self, partition: usize) -> bool {
        self.guaranteed_records(partition).next().is_some()
    }

    /// Returns the committed records that must not be lost, with their offsets.
    pub(crate) fn guaranteed_records(&self, partition: usize) -> impl Iterator<Item = (i64, Record)> {
        let seen = &self.seen[partition];
        let all = (0..).zip(seen.records.iter().zip(&seen.excused)).skip(at(seen.kept_from.max(0)));
        all.filter_map(|(offset, (record, excused))| Some((offset, record.filter(|_| !excused)?)))
    }

    /// Takes a snapshot of the records that the ISR and ELR members hold.
    pub(crate) fn before(&self, store: &Store, nodes: &[Node]) -> HeldSnapshot {
        let held = |partition: usize| {
            let logs = || members_logs(store.true_state(partition), nodes, partition);
            let records = logs().flat_map(|log| {
                (log.log_start()..log.log_end()).map(|offset| (offset, log.record(offset).unwrap()))
            });
            Held { records: records.collect(), end: logs_end(logs()) }
        };
        HeldSnapshot((0..self.seen.len()).map(held).collect())
    }

    /// Exempts from the durability guarantee the records that every ISR and ELR member has lost since the
    /// snapshot `before`.
    pub(crate) fn excuse(&mut self, before: &HeldSnapshot, store: &Store, nodes: &[Node]) {
        for (partition, (seen, before)) in self.seen.iter_mut().zip(&before.0).enumerate() {
            let state = store.true_state(partition);
            let end = logs_end(members_logs(state, nodes, partition));
            if end < before.end {
                seen.reported.values_mut().for_each(|reported| *reported = (*reported).min(end));
                // Every ISR and ELR member has lost the offsets from `end` on, so exempt the committed
                // records at those offsets from the durability check. Include records that retention had
                // already deleted, because new records may reuse their offsets.
                let lost = at(end)..at(before.end).min(seen.records.len());
                for index in lost.filter(|index| seen.records[*index].is_some()) {
                    seen.excused[index] = true;
                }
            }
            for (offset, record) in &before.records {
                if *offset < seen.kept_from || holds(state, nodes, partition, *offset, *record) {
                    continue;
                }
                if seen.records.get(at(*offset)).copied().flatten() == Some(*record) {
                    seen.excused[at(*offset)] = true;
                    seen.reported.values_mut().for_each(|reported| *reported = (*reported).min(*offset));
                }
                seen.doomed.insert((*offset, *record));
            }
        }
    }

    /// Checks that the leader and every electable replica have all committed records. Returns a broker that
    /// lacks one, which happens only if a rule is disabled.
    pub(crate) fn check(&mut self, store: &Store, nodes: &[Node]) -> Option<usize> {
        let mut lacking = None;
        for partition in 0..self.seen.len() {
            if store.truth[partition].is_some() || self.seen[partition].void {
                continue;
            }
            let state = store.state(partition);
            let leads = |node: &Node| node.leader(partition).map(Leader::epoch) == Some(state.leader_epoch);
            for (broker, node) in nodes.iter().enumerate() {
                let dispute =
                    node.process.as_ref().and_then(|process| process.parts[partition].replica.dispute());
                if self.strict
                    && matches!(dispute, Some(Dispute::Keeping { .. } | Dispute::Incomplete { .. }))
                {
                    self.find(
                        Violation::FalseDispute,
                        format!("partition {partition}, broker {broker}: {dispute:?}"),
                    );
                }
                let current = state.leader == i32::try_from(broker).ok() && leads(node);
                let electable = has_entry(state, broker, node.generation());
                if !current && !electable {
                    continue;
                }
                let Some((offset, acknowledged)) = self.seen[partition].lacks(&node.disk.logs[partition])
                else {
                    continue;
                };
                lacking = Some(broker);
                if !current && !self.strict {
                    continue;
                }
                let violation = match (current, acknowledged) {
                    (true, true) => Violation::AcknowledgedLost,
                    (true, false) => Violation::ReadableLost,
                    _ => Violation::MemberLacks,
                };
                let what = format!("partition {partition}, offset {offset}, broker {broker}: {state}");
                self.record_in(partition, violation, what);
            }
        }
        lacking
    }
}

impl History {
    /// Returns the first offset at which `log` lacks a committed record, and whether that record was
    /// acknowledged.
    fn lacks(&self, log: &Log) -> Option<(i64, bool)> {
        let from = at(self.kept_from.max(0));
        (from..self.records.len()).find_map(|index| {
            let offset = i64::try_from(index).unwrap();
            let seen = self.records[index].filter(|_| !self.excused[index])?;
            (log.record(offset) != Some(seen)).then_some((offset, self.acknowledged[index]))
        })
    }
}

fn has_entry(state: &PartitionState, broker: usize, generation: Generation) -> bool {
    let id = i32::try_from(broker).unwrap();
    state.in_isr(id).or(state.in_elr(id)) == Some(generation)
}

/// Returns whether an ISR or ELR member has the record, on the same disk with which it is listed in `state`.
fn holds(state: &PartitionState, nodes: &[Node], partition: usize, offset: i64, record: Record) -> bool {
    members_logs(state, nodes, partition).any(|log| log.record(offset) == Some(record))
}

/// Returns the logs of the ISR and ELR members, except members whose disk was replaced since `state` listed
/// them.
fn members_logs<'a>(
    state: &'a PartitionState,
    nodes: &'a [Node],
    partition: usize,
) -> impl Iterator<Item = &'a Log> {
    state.isr.iter().chain(&state.elr).filter_map(move |member| {
        let node = &nodes[at(i64::from(member.broker))];
        let same = node.disk.generation.disk == member.generation.disk;
        same.then(|| &node.disk.logs[partition])
    })
}

fn logs_end<'a>(logs: impl Iterator<Item = &'a Log>) -> i64 {
    logs.map(|log| log.log_end()).max().unwrap_or(0)
}
