//! Finds `acks=0` producers that do not follow a leader change. Sarama looks for the new leader only after a failed
//! write. Until then, it would lose records if the former leader failed.

use std::collections::BTreeMap;

use milena_crds::partition::PartitionKey;
use tokio::time::Instant;

use crate::handover::MAX_RELAY_PERIOD;

/// The partitions for which a connection's batches were relayed.
#[derive(Default)]
pub(super) struct Relays {
    /// The last leader epoch of each partition, and when its first batch was relayed.
    begun: BTreeMap<PartitionKey, (i32, Instant)>,
    /// Whether the last request has ignored a leader change for [`MAX_RELAY_PERIOD`].
    pub is_overdue: bool,
}

impl Relays {
    /// Records the relayed partitions and leader epochs of a Produce request that arrived at `now`.
    pub(super) fn track(&mut self, relayed: &[(PartitionKey, i32)], now: Instant) {
        self.is_overdue = false;
        for &(key, leader_epoch) in relayed {
            match self.begun.get(&key) {
                Some(&(epoch, begun)) if epoch == leader_epoch => {
                    self.is_overdue |= now - begun >= MAX_RELAY_PERIOD;
                }
                _ => drop(self.begun.insert(key, (leader_epoch, now))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_leader_change_gets_its_own_period() {
        let (mut relays, start) = (Relays::default(), Instant::now());
        let mut is_overdue = |seconds, partition, leader_epoch| {
            let key = PartitionKey { topic_id: Uuid::max(), partition };
            relays.track(&[(key, leader_epoch)], start + Duration::from_secs(seconds));
            relays.is_overdue
        };
        assert!(!is_overdue(0, 0, 1) && !is_overdue(6, 0, 1));
        assert!(!is_overdue(8, 1, 1) && !is_overdue(9, 0, 2));
        assert!(is_overdue(15, 1, 1));
        assert!(!is_overdue(15, 0, 2));
    }
}
