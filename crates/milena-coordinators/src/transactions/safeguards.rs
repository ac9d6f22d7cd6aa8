//! Keeps a transaction from committing in part after a log has lost records (safety rule 27).
//!
//! Consecutive transactions can share a producer epoch, so each gets a higher coordinator epoch. A partition
//! remembers the epoch of a producer's last marker, and can thus tell whether it has already ended a transaction.

use std::sync::Arc;

use super::{Coordinator, Effects, Generation, State, Transaction};

/// The coordinator epoch from which transactions share epochs. The epochs above it are left for retries.
const MAX_FIRST_EPOCH: i32 = i32::MAX - (1 << 24);

/// State that is logged with a transaction until it completes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Safeguards {
    /// The coordinator epoch of the decided transaction's first markers, if all earlier transactions had lower ones.
    pub first_epoch: Option<i32>,
    /// Whether a partition has lost records of the open transaction, which therefore must not commit.
    pub has_lost_records: bool,
    /// Whether an earlier coordinator decided the transaction. This is not logged.
    pub is_inherited: bool,
}

impl Safeguards {
    /// Follows a change from the state `now` to `next`, and assigns the coordinator epoch if that is a decision.
    pub(crate) fn advance(
        &mut self,
        now: State,
        next: &mut Transaction,
        leader_epoch: i32,
        shares_epochs: bool,
    ) {
        if now == next.state {
            return;
        }
        *self = Self::default();
        let last_epoch = next.marker_epoch.max(leader_epoch);
        let needs_epoch = next.state.is_ending() && next.generation == Generation::First;
        if needs_epoch && !shares_epochs && last_epoch < MAX_FIRST_EPOCH {
            next.marker_epoch = last_epoch.saturating_add(1);
            self.first_epoch = Some(next.marker_epoch);
        }
    }
}

impl<R> Coordinator<R> {
    /// Lets transactions share a coordinator epoch, so that Apache Kafka can take the logs back. Its coordinator gives
    /// up if a partition has an epoch above its leader epoch.
    pub fn share_epochs(&mut self) {
        self.shares_epochs = true;
    }

    /// Returns a coordinator epoch if an earlier coordinator may have completed this decided transaction. In a
    /// partition that has reached this epoch, open records in the marker's producer epoch are of a later transaction.
    #[must_use]
    pub fn repeated_since(&self, id: &str) -> Option<i32> {
        let slot = self.slots.get(id).filter(|slot| slot.safeguards.is_inherited)?;
        match slot.now.generation {
            Generation::First => slot.safeguards.first_epoch,
            // The marker already has the next transaction's producer epoch.
            Generation::EpochPerTransaction => Some(0),
        }
    }

    /// Makes the commit of the open transaction fail, because a partition has lost its records. The producer is not
    /// fenced, because that is fatal for some clients. Returns false if a write is pending; then repeat the call.
    pub fn forbid_commit(&mut self, id: &Arc<str>, now_ms: i64, effects: &mut Effects<R>) -> bool {
        let open = self.slots.get_mut(id).filter(|slot| slot.now.state == State::Ongoing);
        let Some(slot) = open.filter(|slot| !slot.now.waits_for_source()) else { return true };
        if slot.is_changing || slot.safeguards.has_lost_records {
            return !slot.is_changing;
        }
        slot.safeguards.has_lost_records = true;
        let next = slot.now.clone();
        self.change(id, Some(next), None, now_ms, effects);
        false
    }
}
