//! How handlers stay within the memory budgets.

use std::pin::Pin;

use futures::future::{JoinAll, join_all};
use kafka_protocol::ResponseError;
use milena_coordinators_io::{GroupCoordinator, HostedMachine, TransactionCoordinator};
use milena_isolation::Holder;
use milena_node::memory::{ClientState, MemoryError, REQUEST_BUDGET, process_budgets};
use milena_records::BatchHeader;
use milena_replicas::{Partition, PartitionError};
use milena_storage::producer::NEW_PRODUCER_BYTES;

use super::{Call, CallError, accounts::ANONYMOUS, table};

/// Estimated bytes for a small structure of a response: the structure, its allocations, and its encoding.
pub(crate) const ENTRY_BYTES: usize = 256;
/// Estimated bytes of memory per encoded byte of a group's description, which consists mostly of short strings and lists.
const BYTES_PER_ENCODED_BYTE: usize = 16;
/// The version of Produce that KafkaJS sends.
const KAFKAJS_PRODUCE: i16 = 7;
/// The version of AddPartitionsToTxn that KafkaJS sends.
const KAFKAJS_ADD_PARTITIONS: i16 = 1;

impl Call {
    /// Reserves memory for the group description that was last added to a response. `groups` holds the
    /// descriptions so far. Call this before adding each group. Returns false if the memory is not available,
    /// in which case no further group may be added.
    ///
    /// Because a group is counted only when the next is added, the final group of a response is never
    /// counted. A request for a single group therefore succeeds even if the size estimate is far too high.
    pub(super) fn reserve_previous<T>(
        &self,
        groups: &[T],
        encoded_len: impl FnOnce(&T, i16) -> usize,
    ) -> bool {
        let encoded = groups.last().map_or(0, |group| encoded_len(group, self.head.api_version));
        self.memory.grow(encoded.saturating_mul(BYTES_PER_ENCODED_BYTE))
    }

    /// Runs `jobs` concurrently, for example one future per partition of the request. A future takes
    /// kilobytes of memory, so if they do not all fit in the request's memory budget, no job runs and the
    /// result is empty.
    pub(super) fn join_all<F: Future>(&self, jobs: impl IntoIterator<Item = F>) -> JoinAll<Pin<Box<F>>> {
        let reserved = jobs.into_iter().map(|job| self.memory.grow(size_of::<F>()).then(|| Box::pin(job)));
        join_all(reserved.collect::<Option<Vec<_>>>().unwrap_or_default())
    }

    /// Logs and counts a request that exceeds the memory budget, and returns the error that closes its
    /// connection.
    pub(super) fn record_too_large(&self, error: MemoryError) -> CallError {
        self.record_refusal(REQUEST_BUDGET, &error.to_string());
        error.into()
    }

    /// Returns whether this client may create about `bytes` of state for a topic, group or transactional ID.
    fn admit(&self, state: ClientState, resource: &str, bytes: usize) -> bool {
        let principal = self.peer().principal.load();
        let user = Some(principal.name()).filter(|name| *name != ANONYMOUS);
        let holder = if state == ClientState::Producers { Holder::new } else { Holder::of_id };
        state.admit(holder(user, self.peer().remote.ip(), self.client(), resource), bytes)
    }

    /// Like [`Call::admit`], and logs and counts a refusal.
    fn admit_or_record(&self, state: ClientState, resource: &str, bytes: usize) -> bool {
        let admits = self.admit(state, resource, bytes);
        if !admits {
            self.record_refusal(state.name(), &state.explain_to_administrator());
        }
        admits
    }

    /// Tells the coordinator whether this request may create the group.
    pub(super) fn admit_group(&self, coordinator: &mut GroupCoordinator, group_id: &str) {
        if has_state_budgets() && coordinator.kind_of(group_id).is_none() {
            let admits = self.admit(ClientState::Groups, group_id, average_bytes(coordinator));
            coordinator.refuse_new_groups(!admits);
        }
    }

    /// Returns whether the transactional ID exists, or this client may create it.
    pub(super) fn admit_transactional_id(&self, coordinator: &TransactionCoordinator, id: &str) -> bool {
        !has_state_budgets()
            || coordinator.describe(id).is_some()
            || self.admit_or_record(ClientState::Transactions, id, average_bytes(coordinator))
    }

    /// Returns whether the producer may add the partition to its transaction. The transaction's marker creates
    /// producer state even if no batch does.
    pub(super) fn admit_to_transaction(&self, replica: &Partition, producer_id: i64) -> bool {
        // A broker that adds a partition for a producer has already decided.
        !ClientState::Producers.is_full()
            || (self.peer().is_broker() && self.forwarded.is_none())
            || !replica.is_new_producer(producer_id)
            || self.admit_or_record(ClientState::Producers, &replica.topic, NEW_PRODUCER_BYTES)
    }

    /// Checks that this client may create the producer state that these batches for one topic need.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS, which all producers retry, or POLICY_VIOLATION (see [`Call::may_be_kafkajs`]).
    pub(super) fn admit_batches<'a>(
        &self,
        batches: impl IntoIterator<Item = (&'a Partition, &'a [u8])>,
    ) -> Result<(), PartitionError> {
        let state = ClientState::Producers;
        let mut new = batches.into_iter().filter(|(replica, records)| {
            BatchHeader::parse(records).is_ok_and(|header| {
                (header.base_sequence == 0 || state.is_full()) && replica.is_new_producer(header.producer_id)
            })
        });
        if has_state_budgets()
            && let Some((replica, records)) = new.next()
            && !self.admit_or_record(state, &replica.topic, (1 + new.count()) * NEW_PRODUCER_BYTES)
        {
            let code = if BatchHeader::parse(records).is_ok_and(|header| self.may_be_from_kafkajs(&header)) {
                ResponseError::PolicyViolation
            } else {
                ResponseError::NotEnoughReplicas
            };
            return Err(PartitionError::new(replica.index, code, state.explain_refusal()));
        }
        Ok(())
    }

    /// Returns the error of AddPartitionsToTxn if [`Call::admit_to_transaction`] has refused a partition.
    pub(super) fn add_partitions_refusal(&self) -> ResponseError {
        match self.may_be_kafkajs(KAFKAJS_ADD_PARTITIONS) {
            true => ResponseError::PolicyViolation,
            false => ResponseError::CoordinatorNotAvailable,
        }
    }

    /// Returns whether KafkaJS may have sent this batch. Java clients set the leader epoch to -1.
    pub(super) fn may_be_from_kafkajs(&self, batch: &BatchHeader) -> bool {
        batch.partition_leader_epoch == 0 && self.may_be_kafkajs(KAFKAJS_PRODUCE)
    }

    /// Returns whether the client sends `version` and, like KafkaJS, no software name.
    ///
    /// A refusal must fail its send. In a retry, KafkaJS partitions the records again, skips the brokers that have
    /// accepted their part, and then reports success for records that it never sent.
    fn may_be_kafkajs(&self, version: i16) -> bool {
        self.head.api_version == version
            && (self.forwarded.is_some() || self.peer().software.lock().is_none())
    }

    fn record_refusal(&self, budget: &'static str, reason: &str) {
        let api = table::find(self.head.api_key).map_or("", |row| row.name);
        self.node.metrics.memory.record_refusal(budget, api, self.peer().remote, reason);
    }
}

pub(super) fn has_state_budgets() -> bool {
    process_budgets().state_bytes().is_some()
}

/// Estimates the size that a new group or transactional ID will reach, from those that exist.
fn average_bytes(coordinator: &impl HostedMachine) -> usize {
    coordinator.state_bytes().checked_div(coordinator.count()).unwrap_or(ENTRY_BYTES)
}
