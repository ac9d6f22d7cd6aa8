use std::fmt;

use crate::Unavailable;

/// What a group request can fail with. The discriminants are Kafka's error codes (protocol guide).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum Error {
    /// Something that should not happen did, such as a record that its format cannot hold.
    UnknownServerError = -1,
    /// The topic or partition does not exist, or is not the one that was named by id.
    UnknownTopicOrPartition = 3,
    /// The metadata of a committed offset is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge = 12,
    /// The group's state is not loaded yet.
    CoordinatorLoadInProgress = 14,
    /// No coordinator can answer now; the client asks again.
    CoordinatorNotAvailable = 15,
    /// Another broker coordinates the group.
    NotCoordinator = 16,
    /// The member's generation is not the group's.
    IllegalGeneration = 22,
    /// The member shares no protocol, or not the protocol type, with the others.
    InconsistentGroupProtocol = 23,
    /// The group id is empty or too long.
    InvalidGroupId = 24,
    /// The group does not know the member.
    UnknownMemberId = 25,
    /// The session timeout is outside the configured bounds.
    InvalidSessionTimeout = 26,
    /// The group rebalances; the member joins again.
    RebalanceInProgress = 27,
    /// The client has no right to a topic.
    TopicAuthorizationFailed = 29,
    /// The client has no right to the group.
    GroupAuthorizationFailed = 30,
    /// The request is in a version that members of the consumer protocol must not use.
    UnsupportedVersion = 35,
    /// A field has a value that no valid client sends.
    InvalidRequest = 42,
    /// The producer has been fenced.
    InvalidProducerEpoch = 47,
    /// The group has members.
    NonEmptyGroup = 68,
    /// There is no such group.
    GroupIdNotFound = 69,
    /// The member joins again with the member id in the answer (KIP-394).
    MemberIdRequired = 79,
    /// The group has as many members as `group.max.size` allows.
    GroupMaxSizeReached = 81,
    /// Another member has taken over the static member's instance id (KIP-345).
    FencedInstanceId = 82,
    /// The group is subscribed to the topic whose offset is to be deleted.
    GroupSubscribedToTopic = 86,
    /// The offset has a commit under way (KIP-447).
    UnstableOffsetCommit = 88,
    /// The member has to give up all that it has and join again (KIP-848).
    FencedMemberEpoch = 110,
    /// Another member that has not left has the instance id.
    UnreleasedInstanceId = 111,
    /// There is no such assignor here.
    UnsupportedAssignor = 112,
    /// The member commits or fetches offsets in an epoch that is not its own.
    StaleMemberEpoch = 113,
    /// What a member subscribes to is no regular expression.
    InvalidRegularExpression = 128,
    /// No topics would fit the topology of a Streams application.
    StreamsInvalidTopology = 130,
}

impl Error {
    /// Kafka's error code.
    #[must_use]
    pub fn code(self) -> i16 {
        self as i16
    }

    /// What another cluster's error is here, where it can be of offsets or of a member that leaves; none for 0.
    #[must_use]
    pub fn from_code(code: i16) -> Option<Self> {
        let known = [
            Self::UnknownTopicOrPartition,
            Self::CoordinatorLoadInProgress,
            Self::CoordinatorNotAvailable,
            Self::NotCoordinator,
            Self::UnknownMemberId,
            Self::TopicAuthorizationFailed,
            Self::GroupAuthorizationFailed,
            Self::NonEmptyGroup,
            Self::GroupIdNotFound,
            Self::FencedInstanceId,
            Self::UnsupportedVersion,
            Self::UnstableOffsetCommit,
            Self::StaleMemberEpoch,
        ];
        let error = known.into_iter().find(|error| error.code() == code);
        error.or((code != 0).then_some(Self::UnknownServerError))
    }
}

impl From<Unavailable> for Error {
    fn from(why: Unavailable) -> Self {
        match why {
            Unavailable::Elsewhere => Self::NotCoordinator,
            Unavailable::Loading => Self::CoordinatorLoadInProgress,
            Unavailable::NotAvailable => Self::CoordinatorNotAvailable,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?} ({})", self.code())
    }
}

impl std::error::Error for Error {}
