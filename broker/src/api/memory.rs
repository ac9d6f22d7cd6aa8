//! How handlers stay within the memory budgets.

use std::pin::Pin;

use futures::future::{JoinAll, join_all};
use kafka_protocol::ResponseError;
use milena_node::memory::{ClientState, MemoryError, REQUEST_BUDGET};
use milena_replicas::{Partition, PartitionError};

use super::{Call, CallError, table};

/// Estimated bytes for a small structure of a response: the structure, its allocations, and its encoding.
pub const ENTRY_BYTES: usize = 256;
/// Estimated bytes of memory per encoded byte of a group's description, which consists mostly of short strings and lists.
const BYTES_PER_ENCODED_BYTE: usize = 16;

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

    /// Logs and counts a request that is rejected because the memory budget for this kind of client state is
    /// full. Returns the error message.
    pub(super) fn record_state_full(&self, state: ClientState) -> String {
        let reason = state.explain_refusal();
        self.record_refusal(state.name(), &reason);
        reason
    }

    /// Refuses a producer that would add state to the partition while the budget for producer state is full.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS, which all producers retry.
    pub(super) fn admit_producer(&self, replica: &Partition, producer_id: i64) -> Result<(), PartitionError> {
        if ClientState::Producers.is_full() && replica.is_new_producer(producer_id) {
            let reason = self.record_state_full(ClientState::Producers);
            return Err(PartitionError::new(replica.index, ResponseError::NotEnoughReplicas, reason));
        }
        Ok(())
    }

    fn record_refusal(&self, budget: &'static str, reason: &str) {
        let api = table::find(self.head.api_key).map_or("", |row| row.name);
        self.node.metrics.memory.record_refusal(budget, api, self.peer().remote, reason);
    }
}
