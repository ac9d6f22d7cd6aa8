//! Loads a coordinator by replaying its log.

use std::collections::HashMap;
use std::sync::Arc;

use super::coordinator::{Config, Coordinator, Effects};
use super::record;
use super::safeguards::Safeguards;
use super::transaction::Transaction;
use crate::groups::log::DecodeError;

/// The state replayed from a partition of `__transaction_state`.
#[derive(Debug, Default)]
pub struct Replay {
    /// The latest state of each transactional id.
    transactions: HashMap<Arc<str>, (Transaction, Safeguards)>,
}

impl crate::Replay for Replay {
    type Error = DecodeError;

    fn record(&mut self, _offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let Some(id) = record::decode_key(key)? else { return Ok(()) };
        match value {
            Some(value) => {
                let (transaction, _, safeguards) = record::decode(value)?;
                self.transactions.insert(id, (transaction, safeguards));
            }
            None => drop(self.transactions.remove(&id)),
        }
        Ok(())
    }

    /// Does nothing, because this topic has no transactional records.
    fn record_in_transaction(
        &mut self,
        _producer_id: i64,
        _offset: i64,
        _key: &[u8],
        _value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        Ok(())
    }

    fn end_transaction(&mut self, _producer_id: i64, _is_committed: bool) {}
}

impl Replay {
    /// Builds the coordinator after the last record. Decided transactions resend their markers with a higher
    /// coordinator epoch, because the former coordinator's markers may still be in flight.
    pub(super) fn finish<R>(
        self,
        config: Arc<Config>,
        leader_epoch: i32,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> Coordinator<R> {
        let mut coordinator = Coordinator::new(config, leader_epoch, now_ms);
        for (id, (transaction, safeguards)) in self.transactions {
            let next = transaction.state.is_ending().then(|| Transaction {
                marker_epoch: transaction.marker_epoch.max(leader_epoch).saturating_add(1),
                ..transaction.clone()
            });
            coordinator.set(&id, transaction, now_ms);
            if let Some(slot) = coordinator.slots.get_mut(&id) {
                slot.safeguards = Safeguards { is_inherited: next.is_some(), ..safeguards };
            }
            if next.is_some() {
                coordinator.change(&id, next, None, now_ms, effects);
            }
        }
        coordinator
    }
}
