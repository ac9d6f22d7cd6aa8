//! The share group assignor.
//!
//! As with Kafka's `simple` assignor, every member gets a partition and every partition gets a member. Each
//! partition has `ceil(members / partitions)` members. Partition counts differ by at most 1 between members,
//! and members keep their partitions as far as that allows.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::groups::log::Partitions;

/// Kafka's name for the assignor.
pub(super) const NAME: &str = "simple";

type Partition = (Uuid, i32);

/// The input for computing a share group's assignment. The computation can run on any thread.
#[derive(Debug)]
pub struct Assigning {
    pub(super) group_id: Arc<str>,
    pub(super) epoch: i32,
    /// The members with their previous target assignments.
    pub(super) members: Vec<(Arc<str>, Arc<Partitions>)>,
    pub(super) pools: Vec<Pool>,
}

/// A set of partitions and the members that subscribe to all of them.
#[derive(Debug)]
pub(super) struct Pool {
    /// Indexes into the group's members.
    pub(super) members: Vec<usize>,
    pub(super) partitions: Vec<Partition>,
}

/// The target assignments, for [`crate::groups::Coordinator::shares_assigned`].
#[derive(Debug)]
pub struct Assigned {
    pub(super) work: Arc<Assigning>,
    /// Each member's new target assignment, in the same order as `work.members`.
    pub(super) targets: Vec<Partitions>,
}

impl Assigned {
    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.work.group_id
    }
}

impl Assigning {
    /// Computes the assignment.
    #[must_use]
    pub fn run(self: Arc<Self>) -> Assigned {
        let mut targets = vec![Partitions::new(); self.members.len()];
        let mut turn = 0_usize;
        for pool in &self.pools {
            // Rotate the members, so that those who got an extra partition of the previous topic are last in
            // line for an extra partition of this topic.
            let mut places = pool.members.clone();
            places.rotate_left(turn.checked_rem(pool.members.len()).unwrap_or(0));
            turn = turn.wrapping_add(pool.partitions.len());
            let had = places.iter().filter_map(|place| self.members.get(*place)).map(|(_, had)| &**had);
            let shares = assign_pool(&had.collect::<Vec<_>>(), &pool.partitions);
            for (place, share) in places.into_iter().zip(shares) {
                let Some(target) = targets.get_mut(place) else { continue };
                for (topic_id, index) in share {
                    target.entry(topic_id).or_default().insert(index);
                }
            }
        }
        Assigned { work: self, targets }
    }
}

/// Distributes `partitions` among members that all subscribe to them. `had` holds each member's previous
/// assignment. Returns each member's new partitions, in the same order.
fn assign_pool(had: &[&Partitions], partitions: &[Partition]) -> Vec<Vec<Partition>> {
    let mut shares = vec![Vec::new(); had.len()];
    if had.is_empty() || partitions.is_empty() {
        return shares;
    }
    let per_partition = had.len().div_ceil(partitions.len());
    let total = per_partition * partitions.len();
    let (least, mut with_one_more) = (total / had.len(), total % had.len());
    let mut openings = Openings(partitions.iter().map(|partition| (*partition, per_partition)).collect());
    for (share, had) in shares.iter_mut().zip(had) {
        openings.take(share, least, each(had));
    }
    for (share, had) in shares.iter_mut().zip(had).filter(|(share, _)| share.len() == least) {
        if with_one_more > 0 {
            openings.take(share, least + 1, each(had));
            with_one_more -= share.len() - least;
        }
    }
    for share in &mut shares {
        openings.fill(share, least);
    }
    // Some partitions may still need members. Give one more partition to members that have only `least`
    // partitions. This always succeeds: those members outnumber the current members of any such partition, so
    // at least one of them does not have that partition yet.
    for share in &mut shares {
        openings.fill(share, least + 1);
    }
    shares
}

fn each(partitions: &Partitions) -> impl Iterator<Item = Partition> {
    partitions.iter().flat_map(|(topic_id, indexes)| indexes.iter().map(|index| (*topic_id, *index)))
}

/// The number of additional members that each partition needs. Full partitions are removed.
struct Openings(BTreeMap<Partition, usize>);

impl Openings {
    /// Gives a member partitions from `wanted` that still need a member, until it has `size` partitions.
    fn take(&mut self, share: &mut Vec<Partition>, size: usize, wanted: impl Iterator<Item = Partition>) {
        for partition in wanted {
            if share.len() >= size {
                return;
            }
            let Some(free) = self.0.get_mut(&partition).filter(|_| !share.contains(&partition)) else {
                continue;
            };
            *free -= 1;
            if *free == 0 {
                self.0.remove(&partition);
            }
            share.push(partition);
        }
    }

    /// Adds partitions that still need a member to one member's assignment, until it has `size` partitions.
    fn fill(&mut self, share: &mut Vec<Partition>, size: usize) {
        let free: Vec<Partition> = self.0.keys().take(size).copied().collect();
        self.take(share, size, free.into_iter());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(had: &[Partitions], partitions: i32) -> Vec<Partitions> {
        let members = had.iter().enumerate().map(|(id, had)| (id.to_string().into(), Arc::new(had.clone())));
        let partitions = (0..partitions).map(|index| (Uuid::from_u128(1), index)).collect();
        let pools = vec![Pool { members: (0..had.len()).collect(), partitions }];
        Arc::new(Assigning { group_id: "g".into(), epoch: 1, members: members.collect(), pools })
            .run()
            .targets
    }

    fn assert_even(targets: &[Partitions], partitions: i32) {
        let sizes: Vec<usize> = targets.iter().map(|target| each(target).count()).collect();
        let (least, most) = (*sizes.iter().min().unwrap(), *sizes.iter().max().unwrap());
        assert!(least >= 1 && most - least <= 1, "{targets:?}");
        for index in 0..partitions {
            let members = targets.iter().filter(|target| each(target).any(|(_, has)| has == index)).count();
            assert_eq!(members, targets.len().div_ceil(usize::try_from(partitions).unwrap()), "{targets:?}");
        }
    }

    #[test]
    fn assignment_stays_balanced_as_members_and_partitions_change() {
        let sizes = || (1..=9_usize).flat_map(|members| (1..=7).map(move |partitions| (members, partitions)));
        for (members, partitions) in sizes() {
            let first = assign(&vec![Partitions::new(); members], partitions);
            assert_even(&first, partitions);
            assert_eq!(assign(&first, partitions), first, "nothing moves without a reason");
            for (members, partitions) in sizes() {
                let mut had = first.clone();
                had.reverse();
                had.resize(members, Partitions::new());
                assert_even(&assign(&had, partitions), partitions);
            }
        }
    }

    #[test]
    fn a_member_that_joins_takes_from_the_others_and_nothing_else_moves() {
        let mut had = assign(&vec![Partitions::new(); 3], 12);
        had.insert(0, Partitions::new());
        for (had, has) in had.iter().zip(assign(&had, 12)).skip(1) {
            assert!(each(&has).all(|partition| each(had).any(|before| before == partition)));
        }
    }
}
