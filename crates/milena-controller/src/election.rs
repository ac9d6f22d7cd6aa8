//! Leader election for one partition (safety rules 2, 7 and 8).

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::elections::ElectionType;
use milena_crds::partition::{Generation, Member, PartitionKey, PartitionState};

use crate::broker::{Broker, Brokers, Liveness};

/// The reason for a change of a partition's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElectionReason {
    /// An ISR or ELR member replaces a leader that is unavailable or is handing over leadership.
    Elected,
    /// A preferred leader election made the first replica the leader.
    Preferred,
    /// The leader restarted and continues in a new leader epoch.
    Restarted,
    /// Every ISR and ELR member may have lost its unsynced records, as after a power failure. The replica
    /// with the most complete log leads, so records may be lost.
    Recovered,
    /// An unclean election chose a replica that may lack acknowledged records.
    Unclean,
    /// After an etcd restore, the partition's state was recovered from the replica that knew the latest
    /// state.
    Restored,
    /// After an etcd restore, the partition's state was recovered without waiting for a broker that is down
    /// and may know a newer state. Records may be lost.
    RestoredWithout,
    /// No replica can lead.
    Offline,
}

/// The inputs of an election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Election<'a> {
    /// The partition.
    pub key: PartitionKey,
    /// The partition's current state.
    pub state: &'a PartitionState,
    /// All brokers.
    pub brokers: &'a Brokers,
    /// The broker epoch that the leader's broker had when it was elected, if known. A different current epoch
    /// means that the leader has restarted since.
    pub elected_in: Option<i64>,
}

impl Election<'_> {
    /// Returns the next state and the reason for it, or `None` if no change is needed or possible. The
    /// `skipped` brokers are the last choice to replace a leader that a reassignment removes.
    #[must_use]
    pub(crate) fn decide(&self, skipped: &BTreeSet<i32>) -> Option<(PartitionState, ElectionReason)> {
        let Some(leader) = self.state.leader else { return self.successor() };
        let member = self.state.isr.iter().find(|member| member.broker == leader)?;
        match self.brokers.get(&leader) {
            Some(broker) if broker.liveness == Liveness::Unknown => None,
            Some(broker) if self.fits(broker, member) => self.keep(leader, broker, skipped),
            _ => self.successor(),
        }
    }

    /// Decides the election for a partition whose leader is healthy. Nothing changes unless the leader has
    /// restarted, or is handing over leadership and another replica can lead.
    fn keep(
        &self,
        leader: i32,
        broker: &Broker,
        skipped: &BTreeSet<i32>,
    ) -> Option<(PartitionState, ElectionReason)> {
        if broker.draining
            && let Some(other) = self.find(&self.state.isr, |other| !other.draining)
        {
            return self.elect(other, ElectionReason::Elected);
        }
        // If a reassignment removes the leader's replica, move the leadership once all target replicas are in
        // sync. The new leader completes the reassignment.
        if self.state.removing.contains(&leader) && self.state.is_target_in_sync() {
            let stays = |member: &&Member| !self.state.removing.contains(&member.broker);
            let mut staying: Vec<Member> = self.state.isr.iter().filter(stays).copied().collect();
            staying.sort_by_key(|member| skipped.contains(&member.broker));
            if let Some(other) = self.find(&staying, |other| !other.draining) {
                return self.elect(other, ElectionReason::Elected);
            }
        }
        if self.elected_in == Some(broker.epoch) {
            None
        } else {
            self.elect(leader, ElectionReason::Restarted)
        }
    }

    /// Elects the first live ISR member in replica order, or else a live ELR member. Within each set, brokers
    /// that are not handing over leadership come first.
    fn successor(&self) -> Option<(PartitionState, ElectionReason)> {
        let state = self.state;
        let found = self
            .find(&state.isr, |broker| !broker.draining)
            .or_else(|| self.find(&state.isr, |_| true))
            .or_else(|| self.find(&state.elr, |broker| !broker.draining))
            .or_else(|| self.find(&state.elr, |_| true));
        if let Some(broker) = found {
            return self.elect(broker, ElectionReason::Elected);
        }
        if let Some(recovered) = self.recover_sole_member() {
            return Some((recovered, ElectionReason::Recovered));
        }
        let unknown = |member: &Member| {
            self.brokers.get(&member.broker).is_some_and(|broker| broker.liveness == Liveness::Unknown)
        };
        if state.isr.iter().chain(&state.elr).any(unknown) {
            return None;
        }
        Some((state.offline().ok()?, ElectionReason::Offline))
    }

    /// Runs an election that an administrator requested (KIP-460). Call this only if [`Self::decide`] returns
    /// `None`. Returns `None` if the election is not needed or not possible.
    ///
    /// This compares no logs, so leave unclean elections to a [`Controller`](crate::Controller).
    #[must_use]
    pub(crate) fn hold(&self, kind: ElectionType) -> Option<(PartitionState, ElectionReason)> {
        match kind {
            ElectionType::Preferred => self.preferred(),
            ElectionType::Unclean if self.state.leader.is_some() => None,
            ElectionType::Unclean => self.unclean(),
        }
    }

    /// Elects the first replica if it is in sync and another replica is the leader.
    fn preferred(&self) -> Option<(PartitionState, ElectionReason)> {
        let first = self.state.replicas.first()?;
        let member = self.state.isr.iter().find(|member| member.broker == *first)?;
        let broker = self.brokers.get(first)?;
        let other = self.state.leader.is_some_and(|leader| leader != *first);
        (other && self.fits(broker, member) && !broker.draining).then_some(())?;
        self.elect(*first, ElectionReason::Preferred)
    }

    fn unclean(&self) -> Option<(PartitionState, ElectionReason)> {
        let serves = |id: &i32| self.brokers.get(id).is_some_and(|broker| self.serves(broker));
        let elected = self.candidates().into_iter().find(serves)?;
        let generation = self.brokers.get(&elected)?.generation;
        Some((self.state.elect_unclean(elected, generation).ok()?, ElectionReason::Unclean))
    }

    /// Returns the replicas that are not known to be down or to have their log offline. ISR and ELR members
    /// that still have their disk come first, and the others follow in replica order.
    pub(crate) fn candidates(&self) -> Vec<i32> {
        let state = self.state;
        let may_serve =
            |broker: &Broker| broker.liveness != Liveness::Dead && !broker.offline.contains(&self.key);
        let has_disk = |known: Option<Generation>, id: &i32| {
            let disk = self.brokers.get(id).map(|broker| broker.generation.disk);
            known.is_some_and(|known| Some(known.disk) == disk)
        };
        let mut candidates = state.replicas.clone();
        candidates.retain(|id| self.brokers.get(id).is_some_and(may_serve));
        candidates.sort_by_key(|id| (!has_disk(state.in_isr(*id), id), !has_disk(state.in_elr(*id), id)));
        candidates
    }

    fn find(&self, members: &[Member], wanted: impl Fn(&Broker) -> bool) -> Option<i32> {
        let fit = |member: &&Member| {
            self.brokers.get(&member.broker).is_some_and(|broker| self.fits(broker, member) && wanted(broker))
        };
        members.iter().find(fit).map(|member| member.broker)
    }

    fn fits(&self, broker: &Broker, member: &Member) -> bool {
        self.serves(broker) && broker.generation == member.generation
    }

    pub(crate) fn serves(&self, broker: &Broker) -> bool {
        broker.liveness == Liveness::Alive && !broker.offline.contains(&self.key)
    }

    fn elect(&self, broker: i32, why: ElectionReason) -> Option<(PartitionState, ElectionReason)> {
        Some((self.state.elect(broker).ok()?, why))
    }

    /// Re-elects a partition's only ISR or ELR member after it has restarted with its disk but possibly
    /// without its unsynced records. If no other replica is live, there are no logs to compare, so it leads at
    /// once (safety rule 8).
    fn recover_sole_member(&self) -> Option<PartitionState> {
        let mut members = self.state.isr.iter().chain(&self.state.elr);
        let (Some(only), None) = (members.next(), members.next()) else { return None };
        let broker = self.brokers.get(&only.broker).filter(|broker| self.serves(broker))?;
        if self.candidates().len() > 1 {
            return None;
        }
        let epoch = self.state.leader_epoch;
        self.state.recover(only.broker, broker.generation, epoch).ok()
    }
}

/// Returns a message that explains why a partition has no leader and what to do. `lost_nodes` names the
/// nodes of the brokers that cannot be started.
#[must_use]
pub(crate) fn explain(
    key: PartitionKey,
    state: &PartitionState,
    brokers: &Brokers,
    lost_nodes: &BTreeMap<i32, String>,
) -> String {
    let mut reasons = Vec::new();
    if state.is_unproven() {
        let ids: Vec<String> = state.replicas.iter().map(ToString::to_string).collect();
        return format!(
            "no broker knows which replicas were in sync; waiting for brokers {} to report their log end offsets",
            ids.join(", ")
        );
    }
    for member in state.isr.iter().chain(&state.elr) {
        let id = member.broker;
        if let Some(node) = lost_nodes.get(&id) {
            reasons.push(format!("the volumes of broker {id} are on the lost node {node}"));
            continue;
        }
        reasons.push(match brokers.get(&id) {
            None => format!("broker {id} is not registered"),
            Some(broker) if broker.liveness == Liveness::Dead => format!("broker {id} is down, so start it"),
            Some(broker) if broker.liveness == Liveness::Unknown => format!("broker {id} has not been seen alive yet"),
            Some(broker) if broker.generation.disk != member.generation.disk => format!(
                "broker {id} restarted with a different disk that lacks these records; reattach the old volume, request \
                 an unclean election (`milena health` shows what it would keep), or delete the topic"
            ),
            Some(broker) if broker.offline.contains(&key) => {
                format!("the log directory of broker {id} is offline; check its disk, then restart the broker")
            }
            Some(broker) if broker.generation != member.generation => {
                format!("broker {id} lost its unsynced data when its machine stopped, so start all replicas \
                     to elect the longest log")
            }
            Some(_) => format!("broker {id} is about to be elected"),
        });
    }
    reasons.join("; ")
}
