//! Keeps a delayed EndTxn from deciding the producer's next transaction (KAFKA-17754, safety rule 27).
//!
//! Before version 5, EndTxn does not identify its transaction. But a retry can overtake a request only on another
//! connection, so the delayed request arrives on an older connection than the next transaction uses.
//!
//! The broker numbers its connections in ascending order. The numbers mean nothing to other brokers, so they are
//! not logged.

use super::{Coordinator, End, Generation, Producer, State, Transaction, coordinator::Slot};

impl Slot {
    /// Returns the connection to remember in the state `next`. The next transaction or producer may use an older
    /// connection for all of its requests, and KafkaJS does not retry an EndTxn.
    pub(super) fn newest_connection_in(&self, next: &Transaction) -> u64 {
        let is_decision = self.now.state == State::Ongoing && next.state != State::Ongoing;
        if is_decision || next.producer != self.now.producer { 0 } else { self.newest_connection }
    }
}

impl<R> Coordinator<R> {
    /// Records that `producer` adds partitions or offsets on this connection. Ignores a fenced producer.
    pub fn record_connection(&mut self, id: &str, producer: Producer, connection: u64) {
        if let Some(slot) = self.slots.get_mut(id).filter(|slot| slot.now.producer == producer) {
            slot.newest_connection = slot.newest_connection.max(connection);
        }
    }

    /// Returns whether `request` would decide a transaction that uses a newer connection. That includes a
    /// transaction that is still being opened, because a mirror's source opens it before this coordinator does.
    #[must_use]
    pub fn may_be_delayed(&self, request: &End, connection: u64) -> bool {
        let slot = self.slots.get(request.id.as_str()).filter(|slot| slot.now.producer == request.producer);
        request.generation == Generation::First
            && slot.is_some_and(|slot| connection < slot.newest_connection)
    }
}
