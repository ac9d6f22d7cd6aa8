//! Limits how many clusters upgrade their broker image at once. A cluster needs one of a limited number of
//! slots before each broker restart. Slots are only kept in memory, so after an operator failover each
//! cluster simply takes a slot again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The clusters that are currently allowed to upgrade. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpgradeSlots(Arc<Mutex<BTreeSet<String>>>);

/// One cluster's permission to upgrade, which is released on drop.
#[derive(Debug)]
pub(crate) struct UpgradeSlot {
    slots: UpgradeSlots,
    cluster: String,
}

impl UpgradeSlots {
    /// Allows a cluster to upgrade if fewer than `most` clusters are upgrading.
    ///
    /// # Errors
    /// Returns the clusters that are upgrading.
    pub(crate) fn take(&self, cluster: String, most: u32) -> Result<UpgradeSlot, Vec<String>> {
        let mut all = self.lock();
        if u32::try_from(all.len()).unwrap_or(u32::MAX) >= most {
            return Err(all.iter().cloned().collect());
        }
        all.insert(cluster.clone());
        Ok(UpgradeSlot { slots: self.clone(), cluster })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for UpgradeSlot {
    fn drop(&mut self) {
        self.slots.lock().remove(&self.cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_applies_its_own_limit() {
        let slots = UpgradeSlots::default();
        let first = slots.take("a".to_owned(), 1).unwrap();
        assert_eq!(slots.take("b".to_owned(), 1).unwrap_err(), ["a"]);
        let second = slots.take("c".to_owned(), 2).unwrap();
        drop(first);
        assert_eq!(slots.take("b".to_owned(), 1).unwrap_err(), ["c"]);
        drop(second);
        assert!(slots.take("b".to_owned(), 1).is_ok());
    }
}
