//! Counts the operator's authenticated connections to each broker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The brokers to which the operator has an open, authenticated connection. Such a broker is known to be
/// running even if its Lease was released or deleted. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectedBrokers(Arc<Mutex<BTreeMap<i32, u32>>>);

impl ConnectedBrokers {
    /// Returns whether the broker is connected.
    pub(crate) fn has(&self, broker: i32) -> bool {
        self.counts().contains_key(&broker)
    }

    /// Counts the broker as connected until the returned guard is dropped.
    pub(crate) fn hold(&self, broker: i32) -> ConnectionGuard {
        let mut counts = self.counts();
        let count = counts.entry(broker).or_default();
        *count = count.saturating_add(1);
        ConnectionGuard(self.clone(), broker)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<i32, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Guard for one authenticated connection to a broker.
pub(crate) struct ConnectionGuard(ConnectedBrokers, i32);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        // Remove the broker only when its last connection closes. If it has restarted, a connection to the
        // new process may already be open.
        if let Some(count) = counts.get_mut(&self.1) {
            *count = count.saturating_sub(1);
        }
        counts.retain(|_, count| *count > 0);
    }
}
