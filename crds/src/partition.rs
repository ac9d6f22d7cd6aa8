//! The state of one partition: its text form in KafkaPartitions, and the transitions that docs/internals/safety-rules.md
//! allows.

mod mirror;
mod move_record;
mod offline;
mod reassign;
mod remote;
mod removal;
mod report;
mod restore;
mod text;
mod transition;
mod unclean;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use uuid::Uuid;

pub use move_record::{MoveCause, MoveRecord};
pub use offline::Offline;
pub use remote::{RemoteChange, RemoteData, RemoteState};
pub use report::Report;
pub use restore::RememberedState;
pub use text::ParseError;
pub use transition::{IllegalTransition, TransitionError, check_transition};

/// Maximum number of replicas per partition.
pub const MAX_REPLICAS: usize = 64;
/// Maximum length of a serialized partition state, in bytes.
pub const MAX_TEXT: usize = 8192;

/// Generation of a data directory. It changes whenever the logs may have lost records that the broker
/// acknowledged.
///
/// Text form `9f2c41d7-1`: the disk id in eight hex digits, the number of unclean starts in decimal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation {
    /// Random id of the data directory, chosen when the directory is created.
    pub disk: u32,
    /// Number of times that the broker started after a reboot of the machine without having shut down
    /// cleanly. Each time, it may have lost records that were not yet synced to disk.
    pub unclean_starts: u32,
}

/// An ISR or ELR entry: a broker, and the [`Generation`] that its data directory had when it was in sync.
///
/// Text form `0.9f2c41d7-1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Broker id.
    pub broker: i32,
    /// Generation of the broker's data directory when it joined the ISR.
    pub generation: Generation,
}

/// The state of one partition.
///
/// Text form, with exactly one space between fields:
/// `replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.9f2c41d7-1,1.11d09ac2-0 elr=`.
/// An offline partition has `leader=none`. A reassignment appends `adding=3 removing=1`, and a mirrored
/// partition ends with `mirror=old-kafka`. Parsed states satisfy [`PartitionState::validate`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionState {
    /// Brokers that hold a replica, in order of preference as leader. Includes old and new replicas during a
    /// reassignment.
    pub replicas: Vec<i32>,
    /// The leader; `None` while the partition is offline.
    pub leader: Option<i32>,
    /// Incremented on every leader change and whenever a restarted broker leads again.
    pub leader_epoch: i32,
    /// Incremented by 1 on every change.
    pub partition_epoch: i32,
    /// In-sync replicas, in replica order.
    pub isr: Vec<Member>,
    /// Eligible leader replicas (KIP-966), in replica order.
    pub elr: Vec<Member>,
    /// Replicas that a reassignment is adding (KIP-455), in replica order.
    pub adding: Vec<i32>,
    /// Replicas that a reassignment removes once all other replicas are in sync, in replica order.
    pub removing: Vec<i32>,
    /// The KafkaMirror that the partition follows, if any. The leader then appends only records that it
    /// fetched from the mirror's source.
    pub mirror: Option<Arc<str>>,
}

/// A partition of a topic; the key of its state in KafkaPartitions, `<topic id>/<partition>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Number of the partition, from 0.
    pub partition: i32,
}

impl PartitionState {
    /// Returns the generation of `broker`'s ISR entry, if it has one.
    #[must_use]
    pub fn in_isr(&self, broker: i32) -> Option<Generation> {
        find(&self.isr, broker)
    }

    /// Returns the assigned replicas that are not in the ISR.
    pub fn out_of_sync(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|broker| self.in_isr(*broker).is_none())
    }

    /// Returns the generation of `broker`'s ELR entry, if it has one.
    #[must_use]
    pub fn in_elr(&self, broker: i32) -> Option<Generation> {
        find(&self.elr, broker)
    }

    /// Returns whether the ISR is unknown, because the partition's logs were found on disk but its state was
    /// lost. All replicas must then report their log end offset, and the replica with the longest log becomes
    /// leader (rule 8).
    #[must_use]
    pub fn is_unproven(&self) -> bool {
        self.isr.is_empty() && self.elr.is_empty()
    }

    /// Returns whether some replica is out of sync. As in Kafka, replicas that are being added do not count.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len().saturating_sub(self.adding.len())
    }

    /// Checks the invariants: replicas are non-empty and distinct, epochs are not negative, ISR and ELR are
    /// disjoint subsets of the replicas in replica order, the leader is in the ISR, and a reassignment
    /// neither adds nor removes all replicas.
    ///
    /// # Errors
    /// Returns the violated invariant.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.replicas.is_empty() || self.replicas.len() > MAX_REPLICAS {
            return Err("`replicas` must list 1 to 64 brokers");
        }
        let repeated = |(index, id)| self.replicas.iter().take(index).any(|before| before == id);
        if self.replicas.iter().enumerate().any(repeated) || self.replicas.iter().any(|id| *id < 0) {
            return Err("`replicas` has a negative or duplicate broker id");
        }
        if self.leader_epoch < 0 || self.partition_epoch < 0 {
            return Err("`leaderEpoch` or `partitionEpoch` is negative");
        }
        if !self.in_replica_order(&self.isr) || !self.in_replica_order(&self.elr) {
            return Err("`isr` and `elr` may only list brokers from `replicas`, in the same order");
        }
        if !self.is_part_of_replicas(&self.adding) || !self.is_part_of_replicas(&self.removing) {
            return Err("`adding` and `removing` must be proper subsets of `replicas`, in the same order");
        }
        if self.adding.iter().any(|id| self.removing.contains(id)) {
            return Err("a replica is both added and removed");
        }
        if self.isr.iter().any(|member| self.in_elr(member.broker).is_some()) {
            return Err("a replica is listed in both `isr` and `elr`, which must not overlap");
        }
        if self.mirror.as_ref().is_some_and(|name| name.is_empty() || name.contains([' ', '='])) {
            return Err("the name in `mirror` is empty, or contains a space or `=`");
        }
        match self.leader {
            Some(leader) if self.in_isr(leader).is_none() => Err("the leader is not in the ISR"),
            _ => Ok(()),
        }
    }

    /// Returns whether `ids` is a proper subsequence of the replicas.
    fn is_part_of_replicas(&self, ids: &[i32]) -> bool {
        let mut replicas = self.replicas.iter();
        ids.len() < self.replicas.len() && ids.iter().all(|id| replicas.any(|replica| replica == id))
    }

    /// Returns whether `members` is a subsequence of the replicas.
    fn in_replica_order(&self, members: &[Member]) -> bool {
        let mut replicas = self.replicas.iter();
        members.iter().all(|member| replicas.any(|id| *id == member.broker))
    }
}

fn find(members: &[Member], broker: i32) -> Option<Generation> {
    members.iter().find(|member| member.broker == broker).map(|member| member.generation)
}
