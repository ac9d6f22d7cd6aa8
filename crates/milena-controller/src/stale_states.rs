//! Detects stored partition states that are older than a broker's last known state (safety rule 13).
//!
//! When a broker reports that it knows a newer state, the controller first asks for that state and compares
//! it. The report alone is not enough, because the broker may merely have received a stale watch event.

use std::collections::BTreeMap;

use milena_cluster_protocol::known_states::PartitionRequest;
use milena_crds::KafkaPartitionsSpec;
use milena_crds::partition::{Offline, PartitionKey, PartitionState, RememberedState};

use crate::broker::{Broker, Liveness};
use crate::controller::{Controller, Inputs, Planner};

/// Partitions for which a broker reports a newer state than the stored state.
pub(crate) type StaleStateReports = BTreeMap<PartitionKey, Report>;

/// The brokers' responses for a partition whose stored state a broker has reported as outdated.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    chunk: u32,
    stored: PartitionState,
    /// For each broker that has responded: whether it knows a newer partition state than `stored`.
    newer: BTreeMap<i32, bool>,
}

impl Controller {
    /// Returns, by broker, the partitions whose last known state must be requested from it. These are the
    /// partitions whose stored state the broker has reported as outdated, if it has not sent its own state
    /// yet.
    pub(crate) fn stale_state_requests(&self) -> BTreeMap<i32, Vec<(PartitionKey, PartitionRequest)>> {
        let mut wanted: BTreeMap<i32, Vec<(PartitionKey, PartitionRequest)>> = BTreeMap::new();
        for (key, report) in &self.planner.reported {
            let question = PartitionRequest { leader_epoch: report.stored.leader_epoch, refuse: false };
            for (id, broker) in &self.inputs.brokers {
                if self.inputs.is_alive(*id) && broker.older.contains(key) && !report.newer.contains_key(id) {
                    wanted.entry(*id).or_default().push((*key, question));
                }
            }
        }
        wanted
    }

    /// Compares a broker's last known state of a partition with the stored state.
    pub(crate) fn compare_known_state(&mut self, broker: i32, key: PartitionKey, known: &RememberedState) {
        if let Some(report) = self.planner.reported.get_mut(&key) {
            let is_newer = known.state.as_ref().is_some_and(|state| !report.stored.is_successor_of(state));
            report.newer.insert(broker, is_newer);
            self.planner.dirty_chunks.insert(report.chunk);
        }
    }
}

impl Planner {
    /// Returns the partitions of one KafkaPartitions object whose stored state is outdated, each with a
    /// broker that knows a newer state. Returns `None` while a broker that reported a newer state has not
    /// sent that state yet. Until it has, no leader may be elected for any partition in the object.
    pub(crate) fn find_stale_states(
        &mut self,
        inputs: &Inputs,
        chunk: u32,
        object: &KafkaPartitionsSpec,
    ) -> Option<BTreeMap<PartitionKey, i32>> {
        let mut older = BTreeMap::new();
        let reports = |(id, broker): (&i32, &Broker)| {
            let reports = broker.liveness == Liveness::Alive && !broker.older.is_empty();
            reports.then(|| (*id, broker.older.clone()))
        };
        let reporters: Vec<(i32, Offline)> = inputs.brokers.iter().filter_map(reports).collect();
        if reporters.is_empty() {
            self.reported.retain(|_, report| report.chunk != chunk);
            return Some(older);
        }
        if inputs.cluster.as_ref().is_some_and(|cluster| cluster.restored.is_some()) {
            return Some(older);
        }
        let mut is_pending = false;
        for (name, text) in &object.partitions {
            let Ok(key) = name.parse::<PartitionKey>() else { continue };
            let mut reporting = reporters.iter().filter(|(_, older)| older.contains(&key)).peekable();
            if reporting.peek().is_none() || object.held.contains_key(name) {
                self.reported.remove(&key);
                continue;
            }
            let Ok(stored) = text.parse::<PartitionState>() else { continue };
            let new = || Report { chunk, stored: stored.clone(), newer: BTreeMap::new() };
            let report = self.reported.entry(key).or_insert_with(new);
            if report.stored != stored {
                *report = new();
            }
            for (id, _) in reporting {
                match report.newer.get(id) {
                    Some(true) => drop(older.insert(key, *id)),
                    Some(false) => {}
                    None => is_pending = true,
                }
            }
        }
        (!is_pending).then_some(older)
    }
}
