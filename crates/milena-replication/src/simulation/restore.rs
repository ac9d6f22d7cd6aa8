//! Simulated etcd restores (safety rule 13). An older version of the KafkaPartitions object reappears,
//! brokers report their last known states, and an operator recovers the latest state.

use milena_cluster_protocol::known_states::PartitionRequest;
use milena_controller::Cluster;
use milena_crds::partition::{Generation, PartitionKey, PartitionState, RememberedState};
use milena_crds::restore::DeclaredRestore;

use super::checker::Violation;
use super::network::Message;
use super::profile::Restores;
use super::rules::Broken;
use super::store::{TOPIC, key};
use super::world::World;

/// Maximum age of an etcd backup, in versions of the KafkaPartitions object.
const MAX_BACKUP_AGE: usize = 12;

/// A broker's report of its last known state of a partition.
#[derive(Clone, Debug)]
pub(crate) struct KnownStateReport {
    pub broker: usize,
    pub generation: Generation,
    pub partition: usize,
    pub recollection: RememberedState,
}

impl World {
    /// Simulates an etcd restore, which brings back an older version of the KafkaPartitions object.
    pub(crate) fn restore(&mut self, _: usize) {
        let (newest, floor) = (self.store.newest(), self.store.floor);
        let stored = self.store.version(newest);
        let under_way = self.store.truth.iter().any(Option::is_some) || !stored.spec.held.is_empty();
        if under_way || newest == floor || stored.declared.is_some() {
            return;
        }
        let version = newest - 1 - self.rng.below((newest - floor).min(MAX_BACKUP_AGE));
        let how = self.profile.restores;
        let declared = how != Restores::Undeclared;
        let stopped = how == Restores::Stopped || (how == Restores::Undeclared && self.rng.percent(50));
        self.trace(|| {
            format!("etcd is restored from version {newest} to {version}; declared: {declared}, brokers stopped: {stopped}")
        });
        for partition in 0..self.partitions {
            let restored = self.store.version(version).states[partition].clone();
            let known = self.nodes.iter().filter_map(|node| node.disk.memory[partition].as_ref());
            let newest = known.max_by_key(|state| state.epochs()).cloned();
            self.store.truth[partition] = newest.filter(|newest| !restored.is_successor_of(newest));
            if !stopped
                && self.broken != Some(Broken::RestoreStopped)
                && self.store.truth[partition].is_some()
            {
                self.checker.allow_offset_regression(partition);
            }
        }
        self.store.restore(version, declared);
        if stopped {
            (0..self.nodes.len()).for_each(|broker| self.end(broker));
            self.net.in_flight.clear();
        }
        self.net.api_restarts();
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.seen = None;
            process.ahead.fill(false);
        }
        (0..self.operators.len()).for_each(|at| self.start_operator(at));
    }

    /// Checks the first change to each partition's state after an etcd restore. The change either recovers
    /// the partition's latest state, or builds on the outdated state. `before` is the version of the
    /// KafkaPartitions object before the change.
    pub(crate) fn check_restore(&mut self, before: usize) {
        if self.store.newest() == before {
            return;
        }
        let (old, new) = (self.store.version(before), self.store.version(self.store.newest()));
        for partition in 0..self.partitions {
            let (was, is) = (&old.states[partition], &new.states[partition]);
            if self.store.truth[partition].is_none() || was == is {
                continue;
            }
            let name = key(partition);
            self.store.truth[partition] = None;
            if old.spec.held.contains_key(&name) && !new.spec.held.contains_key(&name) {
                self.trace(|| {
                    format!("an operator recovers partition {partition} after an etcd restore: {is}")
                });
                self.put_back += 1;
                continue;
            }
            self.trace(|| format!("a broker changes the outdated state of partition {partition}: {is}"));
            if self.profile.restores == Restores::Stopped && self.broken.is_none() {
                self.checker.find(Violation::Illegal, format!("partition {partition}: {was} -> {is}"));
            }
            if self.broken.is_none() {
                self.checker.void_guarantees(partition);
                self.undetected_restores += 1;
            }
        }
    }

    /// Returns whether the partition's change since version `before` of the KafkaPartitions object recovered
    /// its latest state after an etcd restore.
    pub(crate) fn is_state_recovery(&self, before: usize, partition: usize) -> bool {
        let (old, new) = (self.store.version(before), self.store.version(self.store.newest()));
        let (was, is) = (&old.states[partition], &new.states[partition]);
        let above = is.leader_epoch > was.leader_epoch && is.partition_epoch > was.partition_epoch;
        above && old.spec.held.contains_key(&key(partition))
    }

    /// Returns the KafkaCluster as of `version`.
    pub(crate) fn cluster_at(&self, version: usize) -> Cluster {
        let brokers = i32::try_from(self.nodes.len()).unwrap();
        let declared = self.store.version(version).declared.clone();
        let restored =
            declared.map(|text| DeclaredRestore { id: text.clone(), text, ..DeclaredRestore::default() });
        Cluster { brokers, restored, ..Cluster::default() }
    }

    /// Sends an operator's requests for the brokers' last known states.
    pub(crate) fn request_known_states(&mut self, at: usize) {
        let life = self.operators[at].life;
        for (broker, wanted) in self.operators[at].controller.wanted_known_states() {
            for (key, request) in wanted {
                let (to, partition) =
                    (usize::try_from(broker).unwrap(), usize::try_from(key.partition).unwrap());
                self.net.send(
                    Message::KnownStateRequest { from: at, life, to, partition, request },
                    self.now,
                    &mut self.rng,
                );
            }
        }
    }

    /// Handles a request for a broker's last known state.
    pub(crate) fn handle_known_state_request(
        &mut self,
        from: usize,
        life: u32,
        broker: usize,
        partition: usize,
        request: PartitionRequest,
    ) {
        let node = &mut self.nodes[broker];
        let state = node.disk.memory[partition].clone();
        let Some(process) = &mut node.process else { return };
        if request.refuse && !process.held.contains(&partition) && self.broken != Some(Broken::RestoreHolds) {
            // Ignore a late request: the partition's state has already been recovered after the etcd restore.
            return;
        }
        let generation = process.me.generation;
        let known = state.as_ref().map_or(-1, |state| state.leader_epoch).max(request.leader_epoch);
        let refuses = match request.refuse {
            true => process.parts[partition].replica.freeze(known),
            false => known,
        };
        let recollection = RememberedState { state, refuses };
        self.trace(|| {
            format!("broker {broker} reports its last known state of partition {partition}: {recollection:?}")
        });
        self.publish(broker, partition);
        let remembered = KnownStateReport { broker, generation, partition, recollection };
        self.net.send(Message::KnownStateResponse { to: from, life, remembered }, self.now, &mut self.rng);
    }

    /// Delivers a broker's report of its last known partition state to the operator with index `at`.
    pub(crate) fn handle_known_state_response(&mut self, at: usize, life: u32, remembered: KnownStateReport) {
        if self.operators[at].life != life {
            return;
        }
        let KnownStateReport { broker, generation, partition, mut recollection } = remembered;
        let key = PartitionKey { topic_id: TOPIC, partition: i32::try_from(partition).unwrap() };
        let known = self.store.version(self.operators[at].known()).states[partition].clone();
        if self.broken == Some(Broken::RestoreMemory) {
            // Break safety rule 13 on purpose: ignore the broker's last known partition state and use the
            // state that etcd has.
            recollection.state = Some(known.clone());
        }
        let controller = &mut self.operators[at].controller;
        if self.broken == Some(Broken::RestoreAll) {
            // Break safety rule 13 on purpose: assume that the other brokers know no newer partition state,
            // instead of waiting for their responses.
            let facts = self.operators[at].facts.clone();
            for (other, lease) in facts.into_iter().filter(|(id, _)| usize::try_from(*id) != Ok(broker)) {
                let nothing = RememberedState { state: None, refuses: recollection.refuses };
                self.operators[at].controller.apply_known_state(other, lease.generation, key, nothing);
            }
            return self.operators[at].controller.apply_known_state(
                id(broker),
                generation,
                key,
                recollection,
            );
        }
        controller.apply_known_state(id(broker), generation, key, recollection);
    }

    /// Injects the bug [`Broken::RestoreAbove`]. The recovered partition state gets epochs just above those
    /// in etcd, although they should exceed the epochs of all states that brokers reported.
    pub(crate) fn raise_epochs_by_one(old: &PartitionState, new: &mut PartitionState) {
        new.leader_epoch = old.leader_epoch + 1;
        new.partition_epoch = old.partition_epoch + 1;
    }
}

fn id(broker: usize) -> i32 {
    i32::try_from(broker).unwrap()
}
