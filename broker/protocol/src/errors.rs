//! Error codes of Kafka 4.4 that the crate's `ResponseError` has no name for.

/// A group could not be deleted; the message beside it says why.
pub const GROUP_DELETION_FAILED: i16 = 134;
/// The description of a Streams group's topology could not be stored.
pub const STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED: i16 = 135;
