//! The ISR changes that leaders have handed to the operator (safety rule 1).
//!
//! A proposal stays queued until the stored state decides its outcome or its connection closes. A failed write is
//! therefore retried, and a lost response needs no special case.

use std::collections::BTreeMap;

use milena_cluster_protocol::isr_changes::Proposal;
use milena_controller::Controller;
use milena_crds::partition::PartitionState;
use milena_crds::partitions::{KafkaPartitionsSpec, MAX_PARTITIONS_PER_OBJECT};
use tokio::sync::mpsc::UnboundedSender;

/// Number of unsuccessful writes after which a proposal counts as stuck.
const MAX_ATTEMPTS: u64 = 3;
/// Maximum number of queued proposals per object. Leaders have only one pending change per partition.
const MAX_QUEUED: usize = 4 * MAX_PARTITIONS_PER_OBJECT;

/// Takes the IDs of one connection's proposals, each with whether it was stored.
type Outcomes = UnboundedSender<(u64, bool)>;

/// The queued proposals of one cluster.
#[derive(Default)]
pub(crate) struct IsrProposals {
    by_chunk: BTreeMap<u32, Vec<Queued>>,
    /// The last position that was given to a proposal.
    last_position: u64,
    /// The connections that had a stuck proposal when the current reconcile began.
    stuck: Vec<Outcomes>,
}

impl IsrProposals {
    /// Queues a proposal, or refuses it if its partition is unknown.
    pub(crate) fn add(&mut self, controller: &Controller, proposal: Proposal, outcomes: &Outcomes) {
        self.last_position += 1;
        match controller.chunk_of(proposal.key).map(|chunk| self.by_chunk.entry(chunk).or_default()) {
            Some(queue) if queue.len() < MAX_QUEUED => {
                queue.push(Queued::new(&proposal, self.last_position, outcomes.clone()))
            }
            _ => drop(outcomes.send((proposal.id, false))),
        }
    }

    /// Responds to the proposals that the stored state of an object decides, without waiting for the reconcile's other writes.
    pub(crate) fn resolve(&mut self, chunk: u32, stored: &KafkaPartitionsSpec) {
        if let Some(queue) = self.by_chunk.get_mut(&chunk) {
            queue.retain(|proposal| !proposal.resolve(Some(stored)));
        }
    }

    /// Responds to all decided proposals, and returns up to `limit` objects to write for the others. Objects that have
    /// waited longest come first, so each collects as many proposals as possible for one write.
    pub(crate) fn next_chunks(&mut self, controller: &Controller, limit: usize) -> Vec<u32> {
        let mut waiting = Vec::new();
        self.stuck.clear();
        self.by_chunk.retain(|chunk, queue| {
            let stored = controller.chunk(*chunk);
            queue.retain(|proposal| !proposal.resolve(stored));
            let applies = |proposal: &Queued| stored.is_some_and(|stored| proposal.applies_to(stored));
            waiting.extend(
                queue.iter().find(|proposal| applies(proposal)).map(|first| (first.position, *chunk)),
            );
            let stuck =
                queue.iter().filter(|proposal| proposal.attempts >= MAX_ATTEMPTS || !applies(proposal));
            self.stuck.extend(stuck.map(|proposal| proposal.outcomes.clone()));
            !queue.is_empty()
        });
        waiting.sort_unstable();
        let chunks: Vec<u32> = waiting.into_iter().take(limit).map(|(_, chunk)| chunk).collect();
        for chunk in &chunks {
            self.last_position += 1;
            for proposal in self.by_chunk.get_mut(chunk).into_iter().flatten() {
                proposal.position = self.last_position;
                proposal.attempts += 1;
            }
        }
        chunks
    }

    /// Returns whether a connection has a proposal whose writes keep failing, or that is ahead of the operator's watch.
    /// Progress on other objects must not keep that leader waiting.
    pub(crate) fn is_stuck(&self, connection: &Outcomes) -> bool {
        self.stuck.iter().any(|stuck| stuck.same_channel(connection))
    }

    /// Adds the proposals to an object that is about to be written. The controller's own changes win.
    pub(crate) fn apply(&self, chunk: u32, spec: &mut KafkaPartitionsSpec) {
        for proposal in self.by_chunk.get(&chunk).into_iter().flatten() {
            if proposal.applies_to(spec) {
                spec.partitions.insert(proposal.key.clone(), proposal.new.clone());
            }
        }
    }
}

/// A proposal in the stored text form, because every reconcile compares it.
struct Queued {
    id: u64,
    key: String,
    old: String,
    new: String,
    old_epoch: i32,
    /// The position among all proposals. Each attempt moves a proposal to the end.
    position: u64,
    attempts: u64,
    outcomes: Outcomes,
}

impl Queued {
    fn new(Proposal { id, key, old, new, .. }: &Proposal, position: u64, outcomes: Outcomes) -> Self {
        let (key, old_epoch) = (key.to_string(), old.partition_epoch);
        Self {
            id: *id,
            key,
            old: old.to_string(),
            new: new.to_string(),
            old_epoch,
            position,
            attempts: 0,
            outcomes,
        }
    }

    /// Returns the partition's state, unless it is missing or held (safety rule 13).
    fn state_in<'a>(&self, spec: &'a KafkaPartitionsSpec) -> Option<&'a String> {
        spec.partitions.get(&self.key).filter(|_| !spec.held.contains_key(&self.key))
    }

    fn applies_to(&self, spec: &KafkaPartitionsSpec) -> bool {
        !self.outcomes.is_closed() && self.state_in(spec) == Some(&self.old)
    }

    /// Responds if the stored state decides the outcome. Returns whether the proposal is finished.
    fn resolve(&self, stored: Option<&KafkaPartitionsSpec>) -> bool {
        let is_older = |state: PartitionState| state.partition_epoch < self.old_epoch;
        let is_stored = match stored.and_then(|stored| self.state_in(stored)) {
            Some(text) if *text == self.new => true,
            // An older state means that the watch lags. A refusal would keep the leader from ever writing directly.
            Some(text) if *text == self.old || text.parse().is_ok_and(is_older) => {
                return self.outcomes.is_closed();
            }
            _ => false,
        };
        let _ = self.outcomes.send((self.id, is_stored));
        true
    }
}

#[cfg(test)]
mod tests;
