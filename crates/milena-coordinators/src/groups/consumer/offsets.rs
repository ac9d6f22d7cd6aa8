//! What a group has to say about its offsets.

use std::cmp::Ordering;

use super::Group;
use super::state::Member;
use crate::groups::Error;
use crate::groups::offsets::{CommitRequest, CommitTopic, ExpiryBase};

impl<R> Group<R> {
    /// Whether this client may commit these offsets now.
    ///
    /// # Errors
    /// It is no member, or does not have these partitions in the epoch that it names.
    pub(crate) fn validate_commit(&self, request: &CommitRequest, in_transaction: bool) -> Result<(), Error> {
        if self.is_dead {
            return Err(Error::CoordinatorNotAvailable);
        }
        if request.generation_id < 0 && self.is_empty() {
            // An administrator, or a consumer that picks its partitions itself.
            return Ok(());
        }
        if in_transaction && !request.names_member() {
            // Older producers do not say for which member they commit: the transaction alone fences them.
            return Ok(());
        }
        let member = self.state.members.get(request.member_id.as_str()).ok_or(Error::UnknownMemberId)?;
        let has_all = || request.topics.iter().all(|topic| member.has_had(topic, request.generation_id));
        match request.generation_id.cmp(&member.current.epoch) {
            Ordering::Equal => Ok(()),
            // The member's epoch has risen since the request left it (KIP-1251).
            Ordering::Less if request.generation_id >= 0 && has_all() => Ok(()),
            Ordering::Less | Ordering::Greater => Err(member.stale()),
        }
    }

    /// Whether this is a member that has epochs, and no generations.
    pub(crate) fn has_epochs(&self, member_id: &str) -> bool {
        self.state.members.get(member_id).is_some_and(|member| member.metadata.classic.is_none())
    }

    /// Whether a client that says which member it is may hear the offsets.
    ///
    /// # Errors
    /// It is no member, or not in this epoch.
    pub(crate) fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), Error> {
        if member_id.is_none_or(str::is_empty) && member_epoch < 0 {
            return Ok(());
        }
        let member = self.state.members.get(member_id.unwrap_or_default()).ok_or(Error::UnknownMemberId)?;
        if member_epoch == member.current.epoch { Ok(()) } else { Err(member.stale()) }
    }

    /// Whether offsets of the group may be deleted.
    ///
    /// # Errors
    /// The group is gone.
    pub(crate) fn validate_delete_offsets(&self) -> Result<(), Error> {
        if self.is_dead { Err(Error::GroupIdNotFound) } else { Ok(()) }
    }

    /// Whether the group may be deleted.
    ///
    /// # Errors
    /// The group has members, or is gone.
    pub(crate) fn validate_delete(&self) -> Result<(), Error> {
        match () {
            () if self.is_dead => Err(Error::GroupIdNotFound),
            () if self.is_empty() => Ok(()),
            () => Err(Error::NonEmptyGroup),
        }
    }

    /// From when on the group's offsets age; nothing while they must not.
    pub(crate) fn expiry_base(&self) -> Option<ExpiryBase> {
        (!self.is_dead).then_some(ExpiryBase::Commit)
    }
}

impl Member {
    fn stale(&self) -> Error {
        if self.metadata.classic.is_some() { Error::IllegalGeneration } else { Error::StaleMemberEpoch }
    }

    /// Whether the member has these partitions, and had them in that epoch.
    fn has_had(&self, topic: &CommitTopic, epoch: i32) -> bool {
        let topic_id = topic.topic_id.unwrap_or_default();
        let held = [&self.current.assigned, &self.current.revoking];
        topic.partitions.iter().all(|partition| {
            let mut since = held.iter().filter_map(|held| held.get(&topic_id)?.get(&partition.partition));
            since.any(|since| *since <= epoch)
        })
    }
}
