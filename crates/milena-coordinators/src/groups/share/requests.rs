use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::Failures;
use crate::groups::Error;
use crate::groups::config::MAX_STRING_BYTES;
use crate::groups::consumer::{JOINING, LEAVING, Refusal};
use crate::groups::log::{ShareAssignment, ShareMember};

/// Kafka's limit for member ids, which is the length of a hyphenated UUID.
const MAX_MEMBER_ID_CHARS: usize = 36;

/// ShareGroupHeartbeat. Fields that are unchanged since the last heartbeat may be omitted.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// The group id.
    pub group_id: String,
    /// The client-generated member id.
    pub member_id: String,
    /// [`JOINING`], [`LEAVING`] or the member's current epoch.
    pub member_epoch: i32,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The subscribed topics.
    pub topics: Option<BTreeSet<String>>,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, for display.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Validates the request, independent of group state. The messages match Kafka's.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let is_blank = |text: &str| text.trim().is_empty();
        let mut texts = [&self.group_id, &self.client_id, &self.client_host]
            .into_iter()
            .chain(&self.rack_id)
            .chain(self.topics.iter().flatten());
        let wrong = [
            (
                !(1..=MAX_MEMBER_ID_CHARS).contains(&self.member_id.chars().count()),
                "Invalid member id in the request.",
            ),
            (is_blank(&self.member_id), "MemberId can't be empty."),
            (is_blank(&self.group_id), "GroupId can't be empty."),
            (self.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty."),
            (
                self.member_epoch == JOINING && self.topics.as_ref().is_none_or(BTreeSet::is_empty),
                "SubscribedTopicNames must be set in first request.",
            ),
            (self.member_epoch < LEAVING, "MemberEpoch is invalid."),
            (texts.any(|text| text.len() > MAX_STRING_BYTES), "A string field is too long."),
        ];
        match wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, message)) => Err(Refusal::new(Error::InvalidRequest, message)),
            None => Ok(()),
        }
    }
}

/// Start offsets by topic id and partition. -1 defers to `share.auto.offset.reset`.
pub type StartOffsets = BTreeMap<(Uuid, i32), i64>;

/// The AlterShareGroupOffsets or DeleteShareGroupOffsets response: the partitions that failed.
pub type OffsetsResponse = Result<Failures, Refusal>;

/// A group as ShareGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The target assignment epoch.
    pub target_epoch: i32,
    /// The assignor in use.
    pub assignor: &'static str,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member as ShareGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The member's metadata.
    pub metadata: ShareMember,
    /// The current assignment.
    pub current: ShareAssignment,
}
