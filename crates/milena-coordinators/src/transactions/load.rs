//! Reading the log back.

use std::collections::HashMap;
use std::sync::Arc;

use super::coordinator::{Config, Coordinator, Effects};
use super::record;
use super::transaction::Transaction;
use crate::groups::log::DecodeError;

/// What the records of a partition of `__transaction_state` say.
#[derive(Debug, Default)]
pub struct Replay {
    transactions: HashMap<Arc<str>, Transaction>,
}

impl crate::Replay for Replay {
    type Error = DecodeError;

    fn record(&mut self, _offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let Some(id) = record::decode_key(key)? else { return Ok(()) };
        match value {
            Some(value) => drop(self.transactions.insert(id, record::decode_value(value)?)),
            None => drop(self.transactions.remove(&id)),
        }
        Ok(())
    }

    /// No record of this topic is written within a transaction.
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
    /// The log has been read to its end. What had ended goes on being told, by markers of a higher epoch: the former
    /// coordinator's may still be on their way.
    pub(super) fn finish<R>(
        self,
        config: Arc<Config>,
        leader_epoch: i32,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> Coordinator<R> {
        let mut coordinator = Coordinator::new(config, leader_epoch, now_ms);
        for (id, transaction) in self.transactions {
            let next = transaction.state.is_ending().then(|| Transaction {
                marker_epoch: transaction.marker_epoch.max(leader_epoch).saturating_add(1),
                ..transaction.clone()
            });
            coordinator.set(&id, transaction, now_ms);
            if next.is_some() {
                coordinator.change(&id, next, None, now_ms, effects);
            }
        }
        coordinator
    }
}
