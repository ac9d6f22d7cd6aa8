//! The group's rules for validating offset requests and expiring offsets.

use std::cmp::Ordering;

use super::Group;
use super::state::Member;
use crate::groups::offsets::{CommitRequest, CommitTopic, ExpiryBase};
use crate::groups::{Config, Error};

impl<R> Group<R> {
    /// Returns each member's ID and session timeout in milliseconds.
    pub(crate) fn session_timeouts(&self, config: &Config) -> Vec<(&str, i32)> {
        let default_ms = config.timeouts(&self.group_id).session_ms;
        let timeout_ms =
            |member: &Member| member.metadata.classic.as_ref().map_or(default_ms, |it| it.session_timeout_ms);
        self.state.members.iter().map(|(id, member)| (&**id, timeout_ms(member))).collect()
    }

    /// Returns whether the group has members, and the target assignment covers them.
    pub(crate) fn has_assignment(&self) -> bool {
        !self.is_empty() && self.state.target_epoch() >= self.state.epoch()
    }

    /// Checks whether the client may commit these offsets now.
    ///
    /// # Errors
    /// The client is not a member, or did not own these partitions in the request's epoch.
    pub(crate) fn validate_commit(&self, request: &CommitRequest, in_transaction: bool) -> Result<(), Error> {
        if self.is_dead {
            return Err(Error::CoordinatorNotAvailable);
        }
        if request.generation_id < 0 && self.is_empty() {
            // A commit without a member epoch comes from an admin client or a consumer with manual partition
            // assignment. Such a commit is allowed while the group has no members.
            return Ok(());
        }
        if in_transaction && !request.names_member() {
            // Older transactional producers send no member id in TxnOffsetCommit, so membership cannot be
            // checked. They are fenced only by their producer epoch.
            return Ok(());
        }
        let member = self.state.members.get(request.member_id.as_str()).ok_or(Error::UnknownMemberId)?;
        let has_all = || request.topics.iter().all(|topic| member.owned_since(topic, request.generation_id));
        match request.generation_id.cmp(&member.current.epoch) {
            Ordering::Equal => Ok(()),
            // Accept an older member epoch if the member already owned these partitions in that epoch. The
            // epoch may have been bumped while the request was in flight (KIP-1251).
            Ordering::Less if request.generation_id >= 0 && has_all() => Ok(()),
            Ordering::Less | Ordering::Greater => Err(member.stale()),
        }
    }

    /// Returns whether the member uses member epochs instead of classic generations.
    pub(crate) fn has_epochs(&self, member_id: &str) -> bool {
        self.state.members.get(member_id).is_some_and(|member| member.metadata.classic.is_none())
    }

    /// Validates the member id and epoch of an OffsetFetch, if it has them.
    ///
    /// # Errors
    /// The client is not a member, or its epoch is not current.
    pub(crate) fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), Error> {
        if member_id.is_none_or(str::is_empty) && member_epoch < 0 {
            return Ok(());
        }
        let member = self.state.members.get(member_id.unwrap_or_default()).ok_or(Error::UnknownMemberId)?;
        if member_epoch == member.current.epoch { Ok(()) } else { Err(member.stale()) }
    }

    /// Checks whether the group's offsets may be deleted.
    ///
    /// # Errors
    /// The group is already deleted.
    pub(crate) fn validate_delete_offsets(&self) -> Result<(), Error> {
        if self.is_dead { Err(Error::GroupIdNotFound) } else { Ok(()) }
    }

    /// Checks whether the group may be deleted.
    ///
    /// # Errors
    /// The group has members or is already deleted.
    pub(crate) fn validate_delete(&self) -> Result<(), Error> {
        match () {
            () if self.is_dead => Err(Error::GroupIdNotFound),
            () if self.is_empty() => Ok(()),
            () => Err(Error::NonEmptyGroup),
        }
    }

    /// Returns the start of the offset retention period, or `None` while offsets must not expire.
    pub(crate) fn expiry_base(&self) -> Option<ExpiryBase> {
        (!self.is_dead).then_some(ExpiryBase::Commit)
    }
}

impl Member {
    fn stale(&self) -> Error {
        if self.metadata.classic.is_some() { Error::IllegalGeneration } else { Error::StaleMemberEpoch }
    }

    /// Returns whether the member owns these partitions and already owned them in `epoch`.
    fn owned_since(&self, topic: &CommitTopic, epoch: i32) -> bool {
        let topic_id = topic.topic_id.unwrap_or_default();
        let held = [&self.current.assigned, &self.current.revoking];
        topic.partitions.iter().all(|partition| {
            let mut since = held.iter().filter_map(|held| held.get(&topic_id)?.get(&partition.partition));
            since.any(|since| *since <= epoch)
        })
    }
}
