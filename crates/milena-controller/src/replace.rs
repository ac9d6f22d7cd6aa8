//! A broker that begins anew on empty disks under its own number: whether its disks may go, and when it has caught up.

use milena_crds::cluster::Replacing;
use milena_crds::partition::{Generation, PartitionKey, PartitionState};

use crate::balance::all;
use crate::broker::Liveness;
use crate::controller::Controller;

/// A PersistentVolumeClaim of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
}

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing may be done, and why not.
    Blocked(String),
    /// It is to be remembered, before anything goes, what goes.
    Remember(Replacing),
    /// These go, and the pod that holds them.
    Delete(Vec<Claim>),
    /// It runs on empty disks, or is about to; so many partitions wait for it.
    CatchUp(usize),
    /// Everything that it has is in sync.
    Done,
}

impl Controller {
    /// The next step to replace the disks of a broker that has these `claims`; `known` is what is remembered of it, and
    /// `lost_node` the node that is gone with them.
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
            let generation = self.brokers.get(&broker).map(|known| known.generation.to_string());
            let next = Replacing {
                broker,
                generation: generation.unwrap_or_default(),
                claims: claims.into_iter().map(|claim| claim.uid).collect(),
                lost_node: lost_node.map(str::to_owned),
            };
            return self
                .can_spare(broker, lost_node.is_some())
                .map_or_else(Step::Blocked, |()| Step::Remember(next));
        };
        // Those that were made since are the new disks.
        let old: Vec<Claim> = claims.into_iter().filter(|claim| known.claims.contains(&claim.uid)).collect();
        if !old.is_empty() {
            return self
                .can_spare(broker, lost_node.is_some())
                .map_or_else(Step::Blocked, |()| Step::Delete(old));
        }
        let is_new = |generation: &Generation| {
            known.generation.parse().map_or(true, |old: Generation| old.disk != generation.disk)
        };
        let now = self.brokers.get(&broker).filter(|now| now.liveness == Liveness::Alive);
        let generation = now.map(|now| now.generation).filter(is_new);
        let in_sync = |state: &PartitionState| generation.is_some() && state.in_isr(broker) == generation;
        let hosted = all(&self.chunks).filter(|(.., state)| state.replicas.contains(&broker));
        match hosted.filter(|(.., state)| !in_sync(state)).count() {
            0 if generation.is_some() => Step::Done,
            missing => Step::CatchUp(missing),
        }
    }

    /// Whether all that a broker has is safe without it; else why not.
    fn can_spare(&self, broker: i32, is_lost: bool) -> Result<(), String> {
        if self.chunks.objects().values().any(|object| !object.held.is_empty()) {
            return Err("partitions wait for their newest state, since etcd was restored".to_owned());
        }
        let hosted = all(&self.chunks).filter(|(.., state)| state.replicas.contains(&broker));
        let mut unsafe_ones =
            hosted.filter_map(|(key, _, state)| Some((key, self.why_needed(broker, is_lost, key, &state)?)));
        let Some((key, why)) = unsafe_ones.next() else { return Ok(()) };
        let topic = self.owner_of(key);
        let count = unsafe_ones.count().saturating_add(1);
        Err(format!(
            "{count} partitions need what broker {broker} has; partition {} of KafkaTopic {topic}: {why}",
            key.partition
        ))
    }

    /// Why a partition needs what a broker has of it.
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
            return Some("it has no other replica: give it more, or empty the broker first".to_owned());
        }
        // A leader has all that was acknowledged, and a disk that is gone protects nothing: to wait would keep the copy from being made.
        let is_up = |id: i32| self.brokers.get(&id).is_some_and(|known| known.liveness == Liveness::Alive);
        if is_lost && state.leader.is_some_and(|leader| leader != broker && is_up(leader)) {
            return None;
        }
        if !state.elr.is_empty() {
            return Some(format!("too few replicas are in sync, others may have to lead ({state})"));
        }
        let others = self.others_in_sync(broker, state);
        // Where all replicas are asked for, writes wait for the broker, as they do in each restart.
        let most = state.original().len().saturating_sub(1).max(1);
        let needed = self.min_in_sync(key, state).clamp(1, most);
        (others < needed)
            .then(|| format!("{others} other replicas are in sync and up, {needed} are needed ({state})"))
    }
}
