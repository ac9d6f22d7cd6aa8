//! The budgets of producer state and transaction state. They are shared by all brokers of a process.
//!
//! A full budget only stops clients from adding producers and transactional ids. State that is loaded from disk, replicated or
//! copied from a mirror's source is counted but never refused, and nothing is evicted: the state prevents duplicates and
//! decides transactions.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::process_budgets;

static TRANSACTION_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A kind of state that clients create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientState {
    /// The last batches of each producer in each partition.
    Producers,
    /// Transactional ids and their open transactions.
    Transactions,
}

impl ClientState {
    /// All kinds.
    pub const ALL: [ClientState; 2] = [ClientState::Producers, ClientState::Transactions];

    /// Returns the value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            ClientState::Producers => "producer_state",
            ClientState::Transactions => "transaction_state",
        }
    }

    /// Returns the estimated memory in use, in bytes.
    pub fn used_bytes(self) -> usize {
        match self {
            ClientState::Producers => milena_storage::producer::memory_bytes(),
            ClientState::Transactions => TRANSACTION_BYTES.load(Ordering::Relaxed),
        }
    }

    /// Returns whether the budget is used up.
    pub fn is_full(self) -> bool {
        process_budgets().state_bytes().is_some_and(|limit| self.used_bytes() >= limit)
    }

    /// Explains a full budget to clients and operators.
    pub fn explain_refusal(self) -> String {
        let (state, refused, config_key) = match self {
            ClientState::Producers => {
                ("producer", "producers and transactional ids", "producer.id.expiration.ms")
            }
            ClientState::Transactions => {
                ("transaction", "transactional ids", "transactional.id.expiration.ms")
            }
        };
        let limit = process_budgets().state_bytes().unwrap_or_default() >> 20;
        format!(
            "{state} state has reached the {limit} MiB that the broker's memory limit allows, so new {refused} are refused \
             until old ones expire; reuse producers, lower {config_key}, or raise the memory limit"
        )
    }
}

/// One coordinator's part of the transaction state. It is counted until it is dropped.
#[derive(Debug, Default)]
pub struct TransactionMemory(usize);

impl TransactionMemory {
    /// Updates the size in bytes.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.0 {
            // Wrapping addition of the difference also subtracts.
            TRANSACTION_BYTES.fetch_add(bytes.wrapping_sub(self.0), Ordering::Relaxed);
            self.0 = bytes;
        }
    }
}

impl Drop for TransactionMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}
