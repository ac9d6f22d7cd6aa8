//! What partitions can spare: whether one of them needs a broker that is to restart, and which brokers evictions may take.

use std::collections::BTreeSet;

use milena_crds::partition::{Member, PartitionKey, PartitionState};

use crate::broker::Liveness;
use crate::controller::Controller;

/// Which brokers may be evicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evictable {
    /// Any, one at a time.
    #[default]
    Any,
    /// Only those that do not serve: partitions need the others.
    Unready,
    /// None: partitions need even one that is still catching up elsewhere, and is not ready yet.
    None,
}

/// What a partition lacks without a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Need {
    pub(crate) key: PartitionKey,
    /// Other replicas that are in sync and up, and how many there have to be.
    pub(crate) others: usize,
    pub(crate) least: usize,
    /// Other replicas that are not in sync, or not up.
    pub(crate) missing: Vec<i32>,
    /// With the broker it takes acks=all.
    pub(crate) is_writable: bool,
}

impl Controller {
    /// How many other brokers are in sync with a partition, and up.
    pub(crate) fn others_in_sync(&self, broker: i32, state: &PartitionState) -> usize {
        state.isr.iter().filter(|member| member.broker != broker && self.is_up(member)).count()
    }

    /// The KafkaTopic that a partition belongs to, for people.
    pub(crate) fn owner_of(&self, key: PartitionKey) -> String {
        let name = self.ids.get(&key.topic_id).and_then(BTreeSet::first);
        name.cloned().unwrap_or_else(|| key.topic_id.to_string())
    }

    /// Whether the broker works, stays, and has the log that its entry names.
    fn is_up(&self, member: &Member) -> bool {
        self.brokers.get(&member.broker).is_some_and(|known| {
            known.liveness == Liveness::Alive && !known.draining && known.generation == member.generation
        })
    }

    /// Why a partition cannot do without a broker for as long as it restarts; `None` where waiting for its other replicas
    /// would change nothing: they are in sync, there are none, or the broker itself is not in sync or down.
    pub(crate) fn need(&self, broker: i32, key: PartitionKey, state: &PartitionState) -> Option<Need> {
        let generation = state.in_isr(broker)?;
        let known = self.brokers.get(&broker)?;
        if known.liveness == Liveness::Dead || known.generation != generation {
            return None;
        }
        let asked = state.needed_in_sync(self.min_in_sync(key, state));
        // Where every replica is asked for, writes wait for each restart.
        let most = state.replicas.len().saturating_sub(state.adding.len()).saturating_sub(1);
        let (others, least) = (self.others_in_sync(broker, state), asked.min(most));
        if others >= least {
            return None;
        }
        let is_there = |id: i32| state.isr.iter().any(|member| member.broker == id && self.is_up(member));
        let missing = |id: &i32| *id != broker && !state.adding.contains(id) && !is_there(*id);
        let mut missing: Vec<i32> = state.replicas.iter().copied().filter(missing).collect();
        missing.sort_unstable();
        Some(Need { key, others, least, missing, is_writable: others.saturating_add(1) >= asked })
    }

    /// Which brokers may be evicted. Looks at partitions alone that lack an in-sync replica: the others can spare any.
    pub(crate) fn find_evictable(&self) -> Evictable {
        let (mut needed, mut behind) = (BTreeSet::new(), BTreeSet::new());
        for (key, state) in self.chunks.lacking() {
            let members = state.isr.iter().map(|member| member.broker);
            needed.extend(members.filter(|id| self.need(*id, *key, state).is_some()));
            behind.extend(state.original().into_iter().filter(|id| state.in_isr(*id).is_none()));
        }
        match needed.is_empty() {
            true => Evictable::Any,
            false if needed.is_disjoint(&behind) => Evictable::Unready,
            false => Evictable::None,
        }
    }
}
