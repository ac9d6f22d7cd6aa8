//! The uniform assignor for members with identical subscriptions.

use std::cmp::Reverse;

use super::table::AssignmentTable;
use super::{AssignorMember, Topic};
use crate::groups::log::Partitions;

pub(super) fn assign(topics: &[Topic], members: &[AssignorMember]) -> Vec<Partitions> {
    let mut table = AssignmentTable::new(topics.iter().copied(), members.len());
    table.keep_targets(members, |_, _| true);
    let quotas = quotas(&table);
    let quota = |member: usize| quotas.get(member).copied().unwrap_or(0);
    for slot in (0..table.slots.len()).rev() {
        if table.owner(slot).is_some_and(|owner| table.load(owner) > quota(owner)) {
            table.give(slot, None);
        }
    }
    let mut free = 0..table.slots.len();
    for member in 0..members.len() {
        while table.load(member) < quota(member) {
            let Some(slot) = free.find(|slot| table.owner(*slot).is_none()) else { break };
            table.give(slot, Some(member));
        }
    }
    table.into_targets()
}

/// Returns the partition quota of each member. The remainder goes to the most-loaded members, which minimizes
/// movement.
fn quotas(table: &AssignmentTable) -> Vec<usize> {
    let members = table.loads.len();
    let least = table.slots.len().checked_div(members).unwrap_or(0);
    let more = table.slots.len().checked_rem(members).unwrap_or(0);
    let mut order: Vec<usize> = (0..members).collect();
    order.sort_by_key(|member| Reverse(table.load(*member)));
    let mut quotas = vec![least; members];
    for member in order.into_iter().take(more) {
        if let Some(quota) = quotas.get_mut(member) {
            *quota += 1;
        }
    }
    quotas
}
