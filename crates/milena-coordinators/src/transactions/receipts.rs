//! Finds the outcome of a transaction that is open in a partition (safety rule 27).
//!
//! A partition leader acknowledges a marker with a *receipt*, which identifies the records that the marker
//! ended. The coordinator logs the receipts with the outcome. Producer epochs cannot replace receipts, because
//! consecutive transactions can share an epoch.

use std::collections::HashMap;

use super::{Coordinator, Generation, Marker, Producer, State, record};
use crate::groups::log::DecodeError;

/// Maximum number of receipts per transaction, which bounds the size of its record.
const MAX_RECEIPTS: usize = 16_384;

/// Identifies the records of one transaction in one partition.
pub type Receipt = i64;

impl<R> Coordinator<R> {
    /// Adds the receipts of a marker. Call this before [`Coordinator::marker_written`].
    pub fn add_receipts(&mut self, id: &str, marker: Marker, receipts: &[Receipt]) {
        if self.is_due(id, marker)
            && let Some(slot) = self.slots.get_mut(id)
        {
            slot.receipts.extend(receipts.iter().take(MAX_RECEIPTS.saturating_sub(slot.receipts.len())));
        }
    }

    /// Returns whether the transaction commits, if it has this receipt and still waits for other partitions.
    #[must_use]
    pub fn pending_outcome(&self, id: &str, receipt: Receipt) -> Option<bool> {
        let slot = self.slots.get(id).filter(|slot| slot.receipts.contains(&receipt))?;
        Some(slot.now.state == State::PrepareCommit)
    }

    /// Returns whether the partition will get a marker for the records of this producer epoch.
    #[must_use]
    pub fn owes_marker(&self, id: &str, producer: Producer, topic: &str, index: i32) -> bool {
        let Some(slot) = self.slots.get(id) else { return false };
        let (now, is_ending) = (&slot.now, slot.now.state.is_ending());
        let is_bumped = is_ending && now.generation == Generation::EpochPerTransaction;
        let partitions = if now.state == State::Ongoing { &now.partitions } else { &slot.unmarked };
        now.producer == Producer { epoch: producer.epoch.saturating_add(is_bumped.into()), ..producer }
            && partitions.get(topic).is_some_and(|indexes| indexes.contains(&index))
    }
}

/// Searches the records of `__transaction_state` for receipts.
#[derive(Debug, Default)]
pub struct ReceiptSearch(HashMap<Receipt, Option<bool>>);

impl ReceiptSearch {
    /// Starts a search for these receipts.
    pub fn new(receipts: impl IntoIterator<Item = Receipt>) -> Self {
        Self(receipts.into_iter().map(|receipt| (receipt, None)).collect())
    }

    /// Returns whether the receipt's transaction committed, or `None` if no record has the receipt.
    #[must_use]
    pub fn outcome(&self, receipt: Receipt) -> Option<bool> {
        *self.0.get(&receipt)?
    }
}

impl crate::Replay for ReceiptSearch {
    type Error = DecodeError;

    fn record(&mut self, _offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let Some(value) = record::decode_key(key)?.and(value) else { return Ok(()) };
        let (transaction, receipts, _) = record::decode(value)?;
        let is_commit = matches!(transaction.state, State::PrepareCommit | State::CompleteCommit);
        for receipt in receipts {
            self.0.entry(receipt).and_modify(|outcome| *outcome = Some(is_commit));
        }
        Ok(())
    }

    fn record_in_transaction(
        &mut self,
        _: i64,
        _: i64,
        _: &[u8],
        _: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        Ok(())
    }

    fn end_transaction(&mut self, _producer_id: i64, _is_committed: bool) {}
}
