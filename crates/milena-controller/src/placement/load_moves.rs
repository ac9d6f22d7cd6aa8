//! The steps of load balancing: single moves that relieve an overloaded broker or follow the producers.

use std::cmp::Reverse;

use milena_crds::partition::PartitionKey;

use super::goals::Cost;
use super::imbalance::{Imbalance, Resource, Tolerance};
use super::model::{Host, Model, Partition, signed};

/// A partition that may move off a broker.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) key: PartitionKey,
    pub(crate) partition: Partition,
    pub(crate) holder: i32,
    /// Whether `holder` is the current leader. It need not be the preferred leader.
    pub(crate) is_leader: bool,
    /// Brokers that the partition recently left and must not return to.
    pub(crate) left: Vec<i32>,
    /// The zone of the partition's producers. A move for traffic chooses a leader only in this zone.
    pub(crate) zone: Option<String>,
}

/// A leader or replica move that was selected to relieve a broker.
#[derive(Debug)]
pub(crate) struct SelectedMove {
    pub(crate) key: PartitionKey,
    /// The partition with its new replicas.
    pub(crate) partition: Partition,
    /// Whether the first replica should become the leader.
    pub(crate) leads: bool,
    /// The imbalance between the relieved and the receiving broker before the move.
    pub(crate) why: Imbalance,
}

/// The ways to relieve a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Reduces disk usage by moving a replica.
    Replica,
    /// Reduces traffic by moving leadership to an existing replica.
    Leader,
    /// Reduces traffic by moving a replica and making it the leader.
    LeaderOnNewReplica,
}

/// A possible move: its cost, and the position in the replica list that the receiver takes or has.
type Offer = (Cost, usize, Imbalance);

impl Model {
    /// Makes up to `limit` moves that relieve the `overloaded` brokers. `topic_replicas` returns a broker's
    /// replica count of a partition's topic.
    pub(crate) fn relieve(
        &mut self,
        overloaded: &[(Resource, i32)],
        mut candidates: Vec<Candidate>,
        limit: usize,
        topic_replicas: &dyn Fn(PartitionKey, i32) -> usize,
    ) -> Vec<SelectedMove> {
        let mut moves = Vec::new();
        for step in [Step::Replica, Step::Leader, Step::LeaderOnNewReplica] {
            // Copying a log for its traffic is expensive, so first measure whether other moves are enough.
            if step == Step::LeaderOnNewReplica && !moves.is_empty() {
                break;
            }
            while moves.len() < limit
                && let Some(selected) = self.relieve_one(step, overloaded, &candidates, topic_replicas)
            {
                candidates.retain(|candidate| candidate.key != selected.key);
                moves.push(selected);
            }
        }
        moves
    }

    /// Makes the cheapest move off the most loaded broker that has any.
    fn relieve_one(
        &mut self,
        step: Step,
        overloaded: &[(Resource, i32)],
        candidates: &[Candidate],
        topic_replicas: &dyn Fn(PartitionKey, i32) -> usize,
    ) -> Option<SelectedMove> {
        let resource = step.resource();
        let donors = overloaded.iter().filter(|(other, _)| *other == resource);
        let mut donors: Vec<_> =
            donors.filter_map(|(_, id)| self.imbalance(resource, *id, Tolerance::Half)).collect();
        donors.sort_by_key(|donor| Reverse(donor.high.1));
        let (offer, candidate) = donors.into_iter().find_map(|donor| {
            let offers = candidates.iter().filter(|it| it.holder == donor.high.0).filter_map(|candidate| {
                self.select_topic_by_counts(|id| topic_replicas(candidate.key, id));
                let offer = self.cheapest_offer(step, candidate, |from, to| {
                    let relief = self.relief(resource, &candidate.partition, from, to)?;
                    (!candidate.left.contains(&to.id)).then(|| -signed(relief.isqrt()))
                });
                Some((offer?, candidate))
            });
            offers.min_by_key(|((cost, ..), candidate)| (*cost, Reverse(candidate.key)))
        })?;
        Some(self.accept(step, candidate, offer))
    }

    /// Moves the leader of a partition of the selected topic to its producers' zone. The new leader is an
    /// existing replica or, if `may_copy` is set, a new replica.
    pub(crate) fn lead_near_producers(
        &mut self,
        candidate: &Candidate,
        may_copy: bool,
    ) -> Option<SelectedMove> {
        [Step::Leader, Step::LeaderOnNewReplica].into_iter().find_map(|step| {
            let offer = self.cheapest_offer(step, candidate, |from, to| {
                // Leadership may return to a broker that it recently left, because that copies nothing.
                let is_allowed = step == Step::Leader || may_copy && !candidate.left.contains(&to.id);
                (is_allowed && from.zone != to.zone).then_some(to.traffic)
            })?;
            Some(self.accept(step, candidate, offer))
        })
    }

    /// Compares the receivers for which `imbalance` returns a value for [`Cost::imbalance`].
    fn cheapest_offer(
        &self,
        step: Step,
        candidate: &Candidate,
        imbalance: impl Fn(&Host, &Host) -> Option<i64>,
    ) -> Option<Offer> {
        let from =
            self.hosts.get(&candidate.holder).filter(|_| step == Step::Replica || candidate.is_leader)?;
        let zone = match &candidate.zone {
            Some(name) if step != Step::Replica => Some(*self.zones.get(name)?),
            _ => None,
        };
        let offers = self.measured().filter(|to| zone.is_none() || to.zone == zone).filter_map(|to| {
            let imbalance = imbalance(from, to)?;
            let (cost, position) = self.step_cost(step, &candidate.partition, from, to)?;
            Some((cost.for_balancing(imbalance), position, Imbalance::between(step.resource(), from, to)))
        });
        offers.min_by_key(|(cost, ..)| *cost)
    }

    fn step_cost(&self, step: Step, partition: &Partition, from: &Host, to: &Host) -> Option<(Cost, usize)> {
        let position = |host: &Host| partition.replicas.iter().position(|id| *id == host.id);
        let replace = |position| Some((self.move_cost(partition, position, to.id)?, position));
        match step {
            Step::Replica => replace(position(from)?),
            Step::Leader => position(to).and_then(|at| Some((self.handover_cost(partition, from, to)?, at))),
            // The new replica replaces a follower if it cannot replace the leader, for example because that
            // follower is in its zone.
            Step::LeaderOnNewReplica => {
                let positions = position(from).into_iter().chain(0..partition.replicas.len());
                positions.filter_map(replace).find(|(_, position)| {
                    self.host(partition, *position)
                        .is_some_and(|donor| self.keeps_disks_even(partition, donor, to))
                })
            }
        }
    }

    fn accept(&mut self, step: Step, candidate: &Candidate, (_, position, why): Offer) -> SelectedMove {
        // The traffic is on the current leader, whereas an edit would take it from the preferred leader.
        let (to, traffic) = (why.low.0, candidate.partition.traffic);
        let mut partition = Partition { traffic: 0, ..candidate.partition.clone() };
        self.replace(&mut partition, position, to);
        if step != Step::Replica {
            self.edit(&mut partition, |replicas| replicas.sort_by_key(|id| *id != to));
        }
        let leads = candidate.is_leader && partition.replicas.first() == Some(&to);
        if leads {
            for (id, change) in [(candidate.holder, -traffic), (to, traffic)] {
                self.hosts.entry(id).and_modify(|host| host.traffic = host.traffic.saturating_add(change));
            }
        }
        SelectedMove { key: candidate.key, partition: Partition { traffic, ..partition }, leads, why }
    }
}

impl Step {
    fn resource(self) -> Resource {
        if self == Self::Replica { Resource::Disk } else { Resource::Traffic }
    }
}
