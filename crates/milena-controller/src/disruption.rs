//! Determines which brokers can be restarted or evicted without making a partition unavailable.

use std::collections::BTreeSet;

use milena_crds::partition::{Member, PartitionKey, PartitionState};

use crate::broker::Liveness;
use crate::controller::Controller;

/// The brokers that may be evicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evictable {
    /// Any broker may be evicted, one at a time.
    #[default]
    Any,
    /// Only unready brokers may be evicted, because evicting a ready broker would leave a partition with too
    /// few in-sync replicas.
    Unready,
    /// No broker may be evicted, not even an unready broker. A broker can be unready because it is catching
    /// up on some partitions, and still hold an in-sync replica that another partition needs.
    None,
}

/// A partition that would have too few in-sync replicas without a particular broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockingPartition {
    pub(crate) key: PartitionKey,
    /// Number of the partition's replicas on other brokers that are in sync and running.
    pub(crate) others: usize,
    /// The minimum that `others` must reach before the broker may restart.
    pub(crate) least: usize,
    /// The brokers, other than the broker to restart, whose replicas of the partition are out of sync or
    /// down.
    pub(crate) missing: Vec<i32>,
    /// Whether the partition accepts `acks=all` writes now, before the broker is restarted.
    pub(crate) is_writable: bool,
}

impl Controller {
    /// Returns the number of a partition's replicas that are in sync and running, not counting `broker`.
    pub(crate) fn others_in_sync(&self, broker: i32, state: &PartitionState) -> usize {
        state.isr.iter().filter(|member| member.broker != broker && self.is_up(member)).count()
    }

    /// Returns whether an ISR or ELR member's broker is alive, is not handing over leadership, and still has
    /// the log generation recorded in the ISR or ELR.
    fn is_up(&self, member: &Member) -> bool {
        self.inputs.brokers.get(&member.broker).is_some_and(|known| {
            known.liveness == Liveness::Alive && !known.draining && known.generation == member.generation
        })
    }

    /// Returns the partition if it blocks a restart of `broker`, because it would have too few in-sync
    /// replicas without that broker. Returns `None` if enough other replicas are in sync. Also returns `None`
    /// if waiting would not help: the partition has no other replicas, or `broker` is already out of sync or
    /// down.
    pub(crate) fn need(
        &self,
        broker: i32,
        key: PartitionKey,
        state: &PartitionState,
    ) -> Option<BlockingPartition> {
        let generation = state.in_isr(broker)?;
        let known = self.inputs.brokers.get(&broker)?;
        if known.liveness == Liveness::Dead || known.generation != generation {
            return None;
        }
        let required = state.needed_in_sync(self.inputs.min_in_sync(key, state));
        // Cap the required number of in-sync replicas at the number of replicas on other brokers. If
        // `min.insync.replicas` equals the replication factor, any restart blocks writes, and without the cap
        // the restart would wait forever.
        let most = state.replicas.len().saturating_sub(state.adding.len()).saturating_sub(1);
        let (others, least) = (self.others_in_sync(broker, state), required.min(most));
        if others >= least {
            return None;
        }
        let is_there = |id: i32| state.isr.iter().any(|member| member.broker == id && self.is_up(member));
        let missing = |id: &i32| *id != broker && !state.adding.contains(id) && !is_there(*id);
        let mut missing: Vec<i32> = state.replicas.iter().copied().filter(missing).collect();
        missing.sort_unstable();
        Some(BlockingPartition {
            key,
            others,
            least,
            missing,
            is_writable: others.saturating_add(1) >= required,
        })
    }

    /// Returns the brokers that may be evicted, given the brokers whose pods run but are `unready`. During a
    /// rolling restart, no ready broker may be evicted.
    ///
    /// [`Evictable::Unready`] lets Kubernetes evict all unready pods at once. A pod is also unready if only a
    /// sidecar fails, so that result requires that the partitions need none of these brokers.
    #[must_use]
    pub fn evictable_pods(&self, unready: &BTreeSet<i32>, is_rolling: bool) -> Evictable {
        let running: Vec<i32> = unready.iter().copied().filter(|id| !self.is_down(*id)).collect();
        let is_needed = |id| {
            self.inputs
                .chunks
                .under_replicated()
                .iter()
                .any(|(key, state)| self.need(id, *key, state).is_some())
        };
        if self.evictable == Evictable::Any && !is_rolling {
            // Brokers that are down must not block a node drain, even if they have used up the budget.
            let blocks_drain = unready.len() > 1 || unready.len() == 1 && self.inputs.brokers.len() <= 1;
            return if running.is_empty() && blocks_drain { Evictable::Unready } else { Evictable::Any };
        }
        match running.as_slice() {
            _ if unready.is_empty() || self.evictable == Evictable::None => Evictable::None,
            [] => Evictable::Unready,
            [id] if self.evictable == Evictable::Unready && !is_needed(*id) => Evictable::Unready,
            _ => Evictable::None,
        }
    }

    /// Returns the brokers that may be evicted. Only under-replicated partitions are checked, because fully
    /// replicated partitions tolerate any single eviction.
    pub(crate) fn find_evictable(&self) -> Evictable {
        let chunks = &self.inputs.chunks;
        let mut needed = BTreeSet::new();
        for (key, state) in chunks.under_replicated() {
            for member in &state.isr {
                if !needed.contains(&member.broker) && self.need(member.broker, *key, state).is_some() {
                    needed.insert(member.broker);
                }
            }
            // Every plan runs this, and all partitions can be under-replicated while a broker is down.
            if needed.len() == chunks.remaining_in_sync_brokers() {
                break;
            }
        }
        match needed.is_empty() {
            true => Evictable::Any,
            false if needed.iter().any(|id| chunks.is_behind(*id)) => Evictable::None,
            false => Evictable::Unready,
        }
    }
}
