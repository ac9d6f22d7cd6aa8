//! Disk replacement: restarts a broker with empty disks and the same id. Decides whether its disks can be
//! deleted safely, and when it has caught up.

use std::collections::BTreeMap;

use milena_crds::cluster::Replacing;
use milena_crds::elections::{ElectionRequest, ElectionType};
use milena_crds::moves::Moves;
use milena_crds::names;
use milena_crds::partition::{Generation, PartitionKey, PartitionState};

use crate::broker::Liveness;
use crate::controller::{Controller, Inputs};
use crate::placement::Availability;

/// Maximum number of partitions that the commands in a message name.
const MAX_NAMED_PARTITIONS: usize = 100;

/// A PersistentVolumeClaim of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Name of the PersistentVolumeClaim.
    pub name: String,
    /// UID of the PersistentVolumeClaim.
    pub uid: String,
}

/// The next step of a disk replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The replacement cannot proceed, for this reason.
    Blocked(String),
    /// Persist this list of the broker's old PersistentVolumeClaims before deleting anything, so that they
    /// can later be told from the new ones.
    Remember(Replacing),
    /// Delete these PersistentVolumeClaims and the pod that uses them.
    Delete(Vec<Claim>),
    /// The broker is running on empty disks, or is about to. This many partitions still have to catch up.
    CatchUp(usize),
    /// All of the broker's replicas are in sync.
    Done,
}

impl Controller {
    /// Returns the next step in replacing a broker's disks.
    ///
    /// `claims` are the broker's current PersistentVolumeClaims. `known` is the record from an earlier
    /// [`Step::Remember`], if the caller has persisted one. `lost_node` is set if the disks were lost with
    /// their Kubernetes node, and names that node.
    #[must_use]
    pub fn replace(
        &self,
        broker: i32,
        known: Option<&Replacing>,
        claims: Vec<Claim>,
        lost_node: Option<&str>,
    ) -> Step {
        let Some(known) = known.filter(|known| known.broker == broker) else {
            if claims.is_empty() {
                return Step::Blocked(format!("broker {broker} has no PersistentVolumeClaim"));
            }
            let generation = self.inputs.brokers.get(&broker).map(|known| known.generation.to_string());
            let next = Replacing {
                broker,
                generation: generation.unwrap_or_default(),
                claims: claims.into_iter().map(|claim| claim.uid).collect(),
                lost_node: lost_node.map(str::to_owned),
            };
            return self
                .check_safe_to_replace(broker, lost_node.is_some())
                .map_or_else(Step::Blocked, |()| Step::Remember(next));
        };
        // `known` lists the PersistentVolumeClaims from before the replacement. Any others were created
        // since, and are the new disks.
        let old: Vec<Claim> = claims.into_iter().filter(|claim| known.claims.contains(&claim.uid)).collect();
        if !old.is_empty() {
            return self
                .check_safe_to_replace(broker, lost_node.is_some())
                .map_or_else(Step::Blocked, |()| Step::Delete(old));
        }
        let is_new = |generation: &Generation| {
            known.generation.parse().map_or(true, |old: Generation| old.disk != generation.disk)
        };
        let now = self.inputs.brokers.get(&broker).filter(|now| now.liveness == Liveness::Alive);
        let generation = now.map(|now| now.generation).filter(is_new);
        let in_sync = |state: &PartitionState| generation.is_some() && state.in_isr(broker) == generation;
        let hosted = self.inputs.chunks.states().filter(|(_, state)| state.replicas.contains(&broker));
        match hosted.filter(|(_, state)| !in_sync(state)).count() {
            0 if generation.is_some() => Step::Done,
            missing => Step::CatchUp(missing),
        }
    }

    /// Checks that every partition with a replica on `broker` can safely lose that replica.
    fn check_safe_to_replace(&self, broker: i32, is_lost: bool) -> Result<(), String> {
        if self.inputs.chunks.objects().values().any(|object| !object.held.is_empty()) {
            return Err("partition states are still being recovered after an etcd restore".to_owned());
        }
        let hosted = self.inputs.chunks.states().filter(|(_, state)| state.replicas.contains(&broker));
        let mut unsafe_ones =
            hosted.filter_map(|(key, state)| Some((key, self.why_needed(broker, is_lost, key, &state)?)));
        let Some((key, why)) = unsafe_ones.next() else { return Ok(()) };
        let (topic, remedy) =
            (self.inputs.owner_of(key), self.inputs.offline_remedy(broker, key).unwrap_or_default());
        let count = unsafe_ones.count().saturating_add(1);
        Err(format!(
            "{count} partitions depend on their replica on broker {broker}; for example, partition {} of KafkaTopic {topic}: {why}{remedy}",
            key.partition
        ))
    }

    /// Returns the reason why a partition depends on its replica on `broker`, if it does.
    fn why_needed(
        &self,
        broker: i32,
        is_lost: bool,
        key: PartitionKey,
        state: &PartitionState,
    ) -> Option<String> {
        if state.leader.is_none() {
            return Some("it has no leader".to_owned());
        }
        if state.replicas.len() == 1 {
            return Some("it has no other replica; add replicas or drain the broker first".to_owned());
        }
        // If this broker's disk is already lost and another live broker leads, the replacement is safe,
        // because that leader has all acknowledged records. Waiting for more in-sync replicas would only
        // delay rebuilding this replica.
        let is_up =
            |id: i32| self.inputs.brokers.get(&id).is_some_and(|known| known.liveness == Liveness::Alive);
        if is_lost && state.leader.is_some_and(|leader| leader != broker && is_up(leader)) {
            return None;
        }
        if !state.elr.is_empty() {
            return Some(format!(
                "too few replicas are in sync, so an ELR member may have to become the leader ({state})"
            ));
        }
        let others = self.others_in_sync(broker, state);
        // Require `min.insync.replicas` other replicas to be in sync, but no more than exist. If
        // `min.insync.replicas` equals the replication factor, writes are therefore blocked during the
        // replacement, as during any restart.
        let most = state.original().len().saturating_sub(1).max(1);
        let needed = self.inputs.min_in_sync(key, state).clamp(1, most);
        (others < needed).then(|| {
            format!(
                "{others} other replicas are in sync and running, but {needed} are needed ({state}); bring \
                 them into sync, or add a replica"
            )
        })
    }
}

impl Inputs {
    /// Returns what to do about an offline partition, if every replica that could lead is on a lost node.
    pub(crate) fn lost_node_remedy(&self, key: PartitionKey, state: &PartitionState) -> Option<String> {
        let mut members = state.isr.iter().chain(&state.elr).map(|member| member.broker);
        let first = members.clone().next()?;
        if !members.all(|id| self.lost_nodes.contains_key(&id)) {
            return None;
        }
        let general = ". Bring the node back, or give up the records that no other broker has: request an unclean \
                       election, after reassigning the partition if none of its replicas is on a live broker";
        Some(self.offline_remedy(first, key).unwrap_or_else(|| general.to_owned()))
    }

    /// Returns the commands that give up the records of an offline partition whose only replica is on `broker`,
    /// together with those of its topic's other such partitions.
    ///
    /// An unclean election needs a live replica, so the partitions must be reassigned first. The volumes are
    /// deleted only after both steps.
    fn offline_remedy(&self, broker: i32, key: PartitionKey) -> Option<String> {
        let view = self.view(self.cluster.as_ref()?);
        let stored = view.chunks.partitions(key.topic_id).into_iter();
        let stranded: BTreeMap<i32, PartitionState> = stored
            .filter_map(|stored| Some((stored.partition, stored.state?)))
            .filter(|(_, state)| state.leader.is_none() && state.original() == [broker])
            .enumerate()
            .filter(|(index, (partition, _))| *index < MAX_NAMED_PARTITIONS || *partition == key.partition)
            .map(|(_, found)| found)
            .collect();
        stranded.get(&key.partition)?;
        let is_up = |id: &i32| *id != broker && view.availability(*id) == Availability::Up;
        let live = view.cluster.eligible_brokers().filter(is_up).min_by_key(|id| view.chunks.in_use(*id))?;
        let annotate = |annotation: &str, value: String| {
            let (kubectl, topic) = (self.kubectl(), self.owner_of(key));
            format!("`{kubectl} annotate --overwrite mkt {topic} '{annotation}={value}'`")
        };
        let unmoved = stranded.iter().filter(|(_, state)| !state.replicas.iter().any(is_up));
        let moves = Moves(unmoved.map(|(partition, _)| (*partition, vec![live])).collect());
        // A request that names the leader epoch is never ignored as the repetition of an earlier request.
        let elections = stranded.iter().map(|(&partition, state)| {
            let leader_epoch = moves.0.get(&partition).map_or(state.leader_epoch, |target| {
                state.reassign(target).map_or(state.leader_epoch, |next| next.leader_epoch)
            });
            ElectionRequest { kind: ElectionType::Unclean, partition, leader_epoch: Some(leader_epoch) }
                .to_string()
        });
        let elect = annotate(names::ELECT_LEADERS, elections.collect::<Vec<_>>().join(","));
        let reassign = match moves.0.is_empty() {
            true => String::new(),
            false => {
                let command = annotate(names::REASSIGN, moves.to_string());
                format!("reassign the partition to a live broker with {command}, and then ")
            }
        };
        Some(format!(
            ". Bring the broker back, or give up the partition's records: {reassign}request an unclean election with {elect}"
        ))
    }
}
