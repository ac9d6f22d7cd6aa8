//! The uniform assignor for members with identical subscriptions.

use std::cmp::Reverse;

use super::board::Board;
use super::{AssignorMember, Topic};
use crate::groups::log::Partitions;

pub(super) fn assign(topics: &[Topic], members: &[AssignorMember]) -> Vec<Partitions> {
    let mut board = Board::new(topics.iter().copied(), members.len());
    board.keep_targets(members, |_, _| true);
    let quotas = quotas(&board);
    let quota = |member: usize| quotas.get(member).copied().unwrap_or(0);
    for slot in (0..board.slots.len()).rev() {
        if board.owner(slot).is_some_and(|owner| board.load(owner) > quota(owner)) {
            board.give(slot, None);
        }
    }
    let mut free = 0..board.slots.len();
    for member in 0..members.len() {
        while board.load(member) < quota(member) {
            let Some(slot) = free.find(|slot| board.owner(*slot).is_none()) else { break };
            board.give(slot, Some(member));
        }
    }
    board.into_targets()
}

/// Returns the partition quota of each member. The remainder goes to the most-loaded members, which minimizes
/// movement.
fn quotas(board: &Board) -> Vec<usize> {
    let members = board.loads.len();
    let least = board.slots.len().checked_div(members).unwrap_or(0);
    let more = board.slots.len().checked_rem(members).unwrap_or(0);
    let mut order: Vec<usize> = (0..members).collect();
    order.sort_by_key(|member| Reverse(board.load(*member)));
    let mut quotas = vec![least; members];
    for member in order.into_iter().take(more) {
        if let Some(quota) = quotas.get_mut(member) {
            *quota += 1;
        }
    }
    quotas
}
