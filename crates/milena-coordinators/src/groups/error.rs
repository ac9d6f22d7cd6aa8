use std::fmt;

use crate::Unavailable;

/// An error of a group request. The discriminants are Kafka's error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum Error {
    /// An unexpected failure, such as a record that cannot be encoded.
    UnknownServerError = -1,
    /// The topic or partition does not exist, or the topic id does not match.
    UnknownTopicOrPartition = 3,
    /// The metadata of a committed offset is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge = 12,
    /// The group's state is not loaded yet.
    CoordinatorLoadInProgress = 14,
    /// No coordinator is available. The client retries.
    CoordinatorNotAvailable = 15,
    /// Another broker coordinates the group.
    NotCoordinator = 16,
    /// The member's generation is not the current generation.
    IllegalGeneration = 22,
    /// The member's protocol type or protocols are incompatible with the other members.
    InconsistentGroupProtocol = 23,
    /// The group id is empty or too long.
    InvalidGroupId = 24,
    /// The group does not know the member.
    UnknownMemberId = 25,
    /// The session timeout is outside the configured bounds.
    InvalidSessionTimeout = 26,
    /// The group is rebalancing, and the member must rejoin.
    RebalanceInProgress = 27,
    /// The client is not authorized to access a topic.
    TopicAuthorizationFailed = 29,
    /// The client is not authorized to access the group.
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
    /// The member must rejoin with the member id in the response (KIP-394).
    MemberIdRequired = 79,
    /// The group has as many members as `group.max.size` allows.
    GroupMaxSizeReached = 81,
    /// Another member has taken over the static member's instance id (KIP-345).
    FencedInstanceId = 82,
    /// The group is subscribed to the topic whose offset is to be deleted.
    GroupSubscribedToTopic = 86,
    /// The offset has a pending commit (KIP-447).
    UnstableOffsetCommit = 88,
    /// The member must abandon all its partitions and rejoin (KIP-848).
    FencedMemberEpoch = 110,
    /// The instance id is still in use by another member.
    UnreleasedInstanceId = 111,
    /// The assignor is not supported.
    UnsupportedAssignor = 112,
    /// The member epoch in an offset commit or fetch is not current.
    StaleMemberEpoch = 113,
    /// The subscription's regular expression is invalid.
    InvalidRegularExpression = 128,
    /// The Streams topology is invalid, regardless of which topics exist.
    StreamsInvalidTopology = 130,
}

impl Error {
    /// Returns the Kafka error code.
    #[must_use]
    pub fn code(self) -> i16 {
        self as i16
    }

    /// Converts the error code that another cluster returned for an offset request or LeaveGroup. Returns
    /// `None` for 0, and `UnknownServerError` for an unexpected code.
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
