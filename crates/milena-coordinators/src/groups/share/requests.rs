use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::Failures;
use crate::groups::Error;
use crate::groups::config::MAX_STRING_BYTES;
use crate::groups::consumer::{JOINING, LEAVING, Refusal};
use crate::groups::log::{ShareAssignment, ShareMember};

/// As long as a UUID with dashes: Kafka takes no longer member ids.
const MAX_MEMBER_ID_CHARS: usize = 36;

/// ShareGroupHeartbeat. What has not changed since the last one may be left out.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The id that the member has chosen.
    pub member_id: String,
    /// [`JOINING`], [`LEAVING`] or the epoch that the member is in.
    pub member_epoch: i32,
    /// Where the member runs.
    pub rack_id: Option<String>,
    /// The topics that it subscribes to.
    pub topics: Option<BTreeSet<String>>,
    /// The client id in the request's header.
    pub client_id: String,
    /// The client's address, as it is shown to people.
    pub client_host: String,
}

impl HeartbeatRequest {
    /// Whether any group could take the request. The messages are Kafka's.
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
            (texts.any(|text| text.len() > MAX_STRING_BYTES), "A text is too long."),
        ];
        match wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, message)) => Err(Refusal::new(Error::InvalidRequest, message)),
            None => Ok(()),
        }
    }
}

/// Where a group is to begin, by topic id and partition. -1 leaves it to `share.auto.offset.reset`.
pub type StartOffsets = BTreeMap<(Uuid, i32), i64>;

/// The answer to AlterShareGroupOffsets and DeleteShareGroupOffsets: the partitions that were not changed.
pub type OffsetsResponse = Result<Failures, Refusal>;

/// A group as ShareGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The state, by Kafka's name.
    pub state: &'static str,
    /// The group's epoch.
    pub epoch: i32,
    /// The epoch of the members' targets.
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
    /// What it says about itself.
    pub metadata: ShareMember,
    /// What it has.
    pub current: ShareAssignment,
}
