//! Zones, syncs, and the check that no power cut of one zone can lose a committed record (safety rule 30).

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::{Member, PartitionState};

use super::checker::Violation;
use super::log::Record;
use super::world::World;
use crate::committed::members;
use crate::{BrokerZones, Change, LogView, PeerHealth};

/// The exceptions to the rule that a committed record is on a member's disk, or on members in two zones.
///
/// They exist only if there are several zones, and each needs an earlier fault. A record stays exposed until a
/// replica has synced it or copied it again.
#[derive(Debug, Default)]
pub(crate) struct Protection {
    /// The records that a fault has left unsynced in one zone, by partition and offset.
    exposed: BTreeSet<(usize, i64, Record)>,
    /// The states with which leaders proposed to drop a member that seemed dead, by partition and epochs.
    removals_of_dead: BTreeSet<(usize, (i32, i32))>,
    /// By partition, the epochs of the last state that dropped a member that seemed dead. A leader that has not seen
    /// that state still relies on the member's zone.
    last_removal: BTreeMap<usize, (i32, i32)>,
    /// Number of power cuts that removed a committed record from a replica, while another zone kept it.
    pub survived_cuts: u64,
}

impl Protection {
    /// Remembers whether a leader's proposal drops a member that it believes to be dead.
    pub(crate) fn note_proposal(&mut self, partition: usize, change: &Change, beliefs: &[PeerHealth]) {
        if dropped(&change.old, &change.new).any(|member| beliefs[index(member)] == PeerHealth::Dead) {
            self.removals_of_dead.insert((partition, change.new.epochs()));
        }
    }
}

fn index(member: Member) -> usize {
    usize::try_from(member.broker).unwrap()
}

/// Returns the ISR and ELR members of `old` that are neither in `new`.
fn dropped(old: &PartitionState, new: &PartitionState) -> impl Iterator<Item = Member> {
    members(old).filter(|old| members(new).all(|new| new.broker != old.broker))
}

impl World {
    pub(crate) fn zone_of(&self, broker: usize) -> usize {
        broker % self.profile.zones.max(1)
    }

    /// Returns the zones that a broker gives its replicas.
    pub(crate) fn zones_known_to(&self, broker: usize) -> Option<BrokerZones> {
        let applies_rule = self.profile.zones > 0 && !(self.profile.is_mixed && broker == 0);
        let zone = |id: usize| (i32::try_from(id).unwrap(), self.zone_of(id).to_string().into());
        applies_rule.then(|| (0..self.nodes.len()).map(zone).collect())
    }

    /// Completes the syncs that the broker's replicas require, and reports them to its leaders.
    pub(crate) fn finish_required_syncs(&mut self, broker: usize) {
        let now_ms = self.now + self.nodes[broker].skew;
        for partition in 0..self.partitions {
            let node = &mut self.nodes[broker];
            let replica = &mut node.process.as_mut().unwrap().parts[partition].replica;
            if !replica.must_sync() {
                continue;
            }
            let log = &mut node.disk.logs[partition];
            log.sync();
            if let Some(leader) = replica.leader_mut() {
                leader.synced(log.log_end(), now_ms);
                leader.appended(log.log_end(), log.log_end(), now_ms);
                self.publish(broker, partition);
            }
        }
    }

    /// Cuts the power of all machines in the broker's zone.
    pub(crate) fn lose_zone_power(&mut self, broker: usize) {
        for other in 0..self.nodes.len() {
            if self.zone_of(other) == self.zone_of(broker) {
                self.lose_power(other);
            }
        }
    }

    /// Handles the loss of a broker's unsynced records or of its disk.
    pub(crate) fn tolerate_lost_copies(&mut self, broker: usize) {
        for partition in 0..self.partitions {
            if self.checks_protection() && self.profile.zones > 1 {
                let log = &self.nodes[broker].disk.logs[partition];
                let mut committed = self.checker.guaranteed_records(partition);
                self.protection.survived_cuts += u64::from(committed.any(|(at, _)| at >= log.log_end()));
            }
            self.tolerate_exposure(partition);
            self.check_protection(partition);
        }
    }

    /// Checks the partitions whose state has changed since version `before`.
    pub(crate) fn check_protection_after_write(&mut self, before: usize, is_by_operator: bool) {
        if !self.checks_protection() {
            return;
        }
        let (old, new) = (self.store.version(before), self.store.version(self.store.newest()));
        for (partition, (old, new)) in old.states.iter().zip(&new.states).enumerate() {
            if old == new {
                continue;
            }
            let removes_dead = match is_by_operator {
                true => dropped(old, new).any(|member| new.replicas.contains(&member.broker)),
                false => self.protection.removals_of_dead.contains(&(partition, new.epochs())),
            };
            if removes_dead {
                self.protection.last_removal.insert(partition, new.epochs());
            }
            if removes_dead || members(new).any(|member| !self.has_same_log_generation(&member)) {
                self.tolerate_exposure(partition);
            }
            self.check_protection(partition);
        }
    }

    /// Checks that each committed record is protected, unless a fault has exposed it.
    pub(crate) fn check_protection(&mut self, partition: usize) {
        if !self.checks_protection() {
            return;
        }
        let removal = self.protection.last_removal.get(&partition).copied();
        let mut leaders = self.nodes.iter().filter_map(|node| node.leader(partition));
        if leaders.any(|leader| Some(leader.state().epochs()) < removal) {
            self.tolerate_exposure(partition);
        }
        let mut exposed = std::mem::take(&mut self.protection.exposed);
        exposed.retain(|(of, offset, record)| {
            *of != partition || !self.is_protected(partition, *offset, *record)
        });
        let unprotected = self.checker.guaranteed_records(partition).find(|(offset, record)| {
            !self.is_protected(partition, *offset, *record)
                && !exposed.contains(&(partition, *offset, *record))
        });
        self.protection.exposed = exposed;
        if let Some((offset, _)) = unprotected {
            let what = format!("partition {partition}, offset {offset}: {}", self.store.state(partition));
            self.checker.find(Violation::Unprotected, what);
        }
    }

    /// Returns whether the run guarantees protection. An etcd restore or a broker without the rule voids it.
    fn checks_protection(&self) -> bool {
        self.profile.zones > 0 && !self.profile.is_mixed && !self.store.was_restored()
    }

    /// Excuses the records that are unprotected now. It includes uncommitted records, because a leader may commit
    /// them on the strength of a fetch from before the fault.
    fn tolerate_exposure(&mut self, partition: usize) {
        if !self.checks_protection() || self.profile.zones == 1 {
            return;
        }
        let logs = self.nodes.iter().map(|node| &node.disk.logs[partition]);
        let records = logs.flat_map(|log| {
            (log.log_start()..log.log_end()).filter_map(|offset| Some((offset, log.record(offset)?)))
        });
        let exposed = records.filter(|(offset, record)| !self.is_protected(partition, *offset, *record));
        let exposed: Vec<_> = exposed.map(|(offset, record)| (partition, offset, record)).collect();
        self.protection.exposed.extend(exposed);
    }

    /// Returns whether the record is on the disk of an ISR or ELR member, or on such members in two zones.
    fn is_protected(&self, partition: usize, offset: i64, record: Record) -> bool {
        let mut first_zone = None;
        members(self.store.state(partition)).any(|member| {
            let (disk, zone) = (&self.nodes[index(member)].disk, self.zone_of(index(member)));
            let log = &disk.logs[partition];
            let holds = disk.generation.disk == member.generation.disk && log.record(offset) == Some(record);
            holds && (offset < log.synced_end() || *first_zone.get_or_insert(zone) != zone)
        })
    }
}
