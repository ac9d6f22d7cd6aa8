//! Which members of a share group are to have which partitions.
//!
//! As with Kafka's `simple` assignor, every member gets a partition and every partition a member: each partition has as
//! many members as there are for one, rounded up. Members differ by one partition at most, and keep what they have as far
//! as that allows.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::groups::log::Partitions;

/// Kafka's name.
pub(super) const NAME: &str = "simple";

type Partition = (Uuid, i32);

/// A share group whose partitions are to be shared out, in any thread.
#[derive(Debug)]
pub struct Assigning {
    pub(super) group_id: Arc<str>,
    pub(super) epoch: i32,
    /// Each with what it was to have so far.
    pub(super) members: Vec<(Arc<str>, Arc<Partitions>)>,
    pub(super) pools: Vec<Pool>,
}

/// Partitions, and the members that all want all of them.
#[derive(Debug)]
pub(super) struct Pool {
    /// Places among the group's members.
    pub(super) members: Vec<usize>,
    pub(super) partitions: Vec<Partition>,
}

/// What each member is to have, for [`crate::groups::Coordinator::shares_assigned`].
#[derive(Debug)]
pub struct Assigned {
    pub(super) work: Arc<Assigning>,
    /// In the order of the work's members.
    pub(super) targets: Vec<Partitions>,
}

impl Assigned {
    pub(crate) fn group_id(&self) -> &Arc<str> {
        &self.work.group_id
    }
}

impl Assigning {
    /// Does it.
    #[must_use]
    pub fn run(self: Arc<Self>) -> Assigned {
        let mut targets = vec![Partitions::new(); self.members.len()];
        let mut turn = 0_usize;
        for pool in &self.pools {
            // Those that got one more of the last topic come last for this one.
            let mut places = pool.members.clone();
            places.rotate_left(turn.checked_rem(pool.members.len()).unwrap_or(0));
            turn = turn.wrapping_add(pool.partitions.len());
            let had = places.iter().filter_map(|place| self.members.get(*place)).map(|(_, had)| &**had);
            let shares = share_out(&had.collect::<Vec<_>>(), &pool.partitions);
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

/// The partitions of each member, given what each had.
fn share_out(had: &[&Partitions], partitions: &[Partition]) -> Vec<Vec<Partition>> {
    let mut shares = vec![Vec::new(); had.len()];
    if had.is_empty() || partitions.is_empty() {
        return shares;
    }
    let per_partition = had.len().div_ceil(partitions.len());
    let total = per_partition * partitions.len();
    let (least, mut with_one_more) = (total / had.len(), total % had.len());
    let mut seats = Seats(partitions.iter().map(|partition| (*partition, per_partition)).collect());
    for (share, had) in shares.iter_mut().zip(had) {
        seats.take(share, least, each(had));
    }
    for (share, had) in shares.iter_mut().zip(had).filter(|(share, _)| share.len() == least) {
        if with_one_more > 0 {
            seats.take(share, least + 1, each(had));
            with_one_more -= share.len() - least;
        }
    }
    for share in &mut shares {
        seats.fill(share, least);
    }
    // A partition with a free seat has fewer members than there are with the least, so each seat is taken.
    for share in &mut shares {
        seats.fill(share, least + 1);
    }
    shares
}

fn each(partitions: &Partitions) -> impl Iterator<Item = Partition> {
    partitions.iter().flat_map(|(topic_id, indexes)| indexes.iter().map(|index| (*topic_id, *index)))
}

/// How many more members each partition takes; one that takes none is left out.
struct Seats(BTreeMap<Partition, usize>);

impl Seats {
    /// Gives a member those of `wanted` that have a seat, until it has `size`.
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

    /// Gives a member any partitions that have a seat, until it has `size`.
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
    fn members_and_partitions_come_and_go_and_shares_stay_even() {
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
