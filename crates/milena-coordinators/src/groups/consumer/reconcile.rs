//! Reconciliation of a member's current assignment with its target assignment.
//!
//! ```text
//!             must revoke partitions             confirmed
//!   Stable ------------------------> Unrevoked -----------+
//!     ^  |                               ^                |
//!     |  | others still own              | the target     | others still own
//!     |  | target partitions             | changed        | target partitions
//!     |  +-----------------------------> Unreleased <-----+
//!     +---- all released -----------------+
//! ```
//!
//! A member that must revoke partitions stays in its epoch until it confirms the revocation. It gets a
//! partition only after the previous owner has released it, so no partition ever has two owners.

use uuid::Uuid;

use crate::groups::log::{CurrentAssignment, HeldPartitions, MemberState, Partitions};

/// The inputs of one reconciliation step.
pub(super) struct Step<'a> {
    /// The target assignment epoch.
    pub(super) target_epoch: i32,
    /// The member's target assignment.
    pub(super) target: &'a Partitions,
    /// The partitions that the member reports as owned, or `None` if the request omits them.
    pub(super) owned: Option<&'a Partitions>,
    /// Whether the member is subscribed to a topic.
    pub(super) is_subscribed: &'a dyn Fn(Uuid) -> bool,
    /// Returns whether any member of the group owns the given partition.
    pub(super) is_held: &'a dyn Fn(Uuid, i32) -> bool,
    /// Whether this request changed the subscription.
    pub(super) subscription_changed: bool,
}

/// An error that means the member is fenced: it must abandon all its partitions and rejoin.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fenced;

impl Step<'_> {
    /// Returns the member's next assignment, or `None` if it is unchanged.
    pub(super) fn take(&self, member: &CurrentAssignment) -> Result<Option<CurrentAssignment>, Fenced> {
        let next = match member.state {
            // The common case: nothing has changed.
            MemberState::Stable if member.epoch == self.target_epoch && !self.subscription_changed => {
                return Ok(None);
            }
            MemberState::Stable if member.epoch == self.target_epoch => self.without_unsubscribed(member),
            MemberState::Stable | MemberState::UnreleasedPartitions => {
                self.towards_target(member, member.epoch)
            }
            MemberState::UnrevokedPartitions if self.may_own(&member.revoking) => {
                self.without_unsubscribed(member)
            }
            // The revocation is complete, so bump the member epoch, but not beyond the target epoch. The
            // member may be in the target epoch already if it revoked partitions because it unsubscribed from
            // their topics.
            MemberState::UnrevokedPartitions => {
                self.towards_target(member, member.epoch.saturating_add(1).min(self.target_epoch))
            }
            MemberState::Unknown if self.owned.is_some_and(Partitions::is_empty) => {
                self.towards_target(member, self.target_epoch)
            }
            MemberState::Unknown => return Err(Fenced),
        };
        Ok(Some(next).filter(|next| next != member))
    }

    fn towards_target(&self, member: &CurrentAssignment, epoch: i32) -> CurrentAssignment {
        let (mut assigned, mut revoking) = (HeldPartitions::new(), HeldPartitions::new());
        for (topic_id, partitions) in &member.assigned {
            let target = self.target.get(topic_id).filter(|_| (self.is_subscribed)(*topic_id));
            for (partition, since) in partitions {
                let stays = target.is_some_and(|target| target.contains(partition));
                let topics = if stays { &mut assigned } else { &mut revoking };
                topics.entry(*topic_id).or_default().insert(*partition, *since);
            }
        }
        if !revoking.is_empty() && self.may_own(&revoking) {
            return advance(member, epoch, MemberState::UnrevokedPartitions, assigned, revoking);
        }
        let mut state = MemberState::Stable;
        for (topic_id, partitions) in self.target.iter().filter(|(id, _)| (self.is_subscribed)(**id)) {
            for partition in partitions {
                if holds(&assigned, *topic_id, *partition) {
                    continue;
                }
                // Wait if the partition still has an owner, unless that owner is this member, which has just
                // revoked the partition and may take it back.
                if (self.is_held)(*topic_id, *partition) && !holds(&member.revoking, *topic_id, *partition) {
                    state = MemberState::UnreleasedPartitions;
                } else {
                    assigned.entry(*topic_id).or_default().insert(*partition, self.target_epoch);
                }
            }
        }
        advance(member, self.target_epoch, state, assigned, HeldPartitions::new())
    }

    /// Revokes the member's partitions of topics that it no longer subscribes to, regardless of its target
    /// assignment.
    fn without_unsubscribed(&self, member: &CurrentAssignment) -> CurrentAssignment {
        let mut next = member.clone();
        if !self.subscription_changed {
            return next;
        }
        for (topic_id, partitions) in &member.assigned {
            if !(self.is_subscribed)(*topic_id) {
                next.assigned.remove(topic_id);
                next.revoking.entry(*topic_id).or_default().extend(partitions);
            }
        }
        if next.revoking.is_empty() || !self.may_own(&next.revoking) {
            next.revoking.clear();
        } else {
            next.state = MemberState::UnrevokedPartitions;
        }
        next
    }

    /// Returns whether the member may still own any of `partitions`. If its request omits the owned
    /// partitions, assume that it does.
    fn may_own(&self, partitions: &HeldPartitions) -> bool {
        self.owned.is_none_or(|owned| {
            let mut owned = owned.iter().flat_map(|(id, list)| list.iter().map(move |index| (*id, *index)));
            owned.any(|(topic_id, partition)| holds(partitions, topic_id, partition))
        })
    }
}

pub(super) fn holds(partitions: &HeldPartitions, topic_id: Uuid, partition: i32) -> bool {
    partitions.get(&topic_id).is_some_and(|partitions| partitions.contains_key(&partition))
}

fn advance(
    member: &CurrentAssignment,
    epoch: i32,
    state: MemberState,
    assigned: HeldPartitions,
    revoking: HeldPartitions,
) -> CurrentAssignment {
    let previous_epoch = if epoch == member.epoch { member.previous_epoch } else { member.epoch };
    CurrentAssignment { epoch, previous_epoch, state, assigned, revoking }
}

#[cfg(test)]
mod tests;
