//! Estimates of the memory that group state uses, in bytes. A group's estimate is recomputed on every
//! request, so it must not iterate over all members. It assumes that every member is the same size as the
//! first member.

use super::classic::Protocol;

/// Estimated bytes of a group without members and offsets, with its entries in the coordinator's tables.
pub(crate) const GROUP_BYTES: usize = 1024;
/// Estimated bytes of a member without its subscription and assignment.
pub(crate) const MEMBER_BYTES: usize = 1024;
/// Estimated bytes of a partition or task in the current and the target assignment.
pub(crate) const ASSIGNED_BYTES: usize = 96;
/// Estimated bytes of a topic in a group's offsets, subscription or assignment.
pub(crate) const TOPIC_BYTES: usize = 256;
/// Estimated bytes of a committed offset without its metadata.
pub(crate) const OFFSET_BYTES: usize = 144;
/// Estimated bytes of a subtopology of a Streams group with its topics.
pub(crate) const SUBTOPOLOGY_BYTES: usize = 1024;

/// Returns the memory of the protocols that a classic member offers.
pub(crate) fn protocol_bytes(protocols: &[Protocol]) -> usize {
    protocols
        .iter()
        .map(|protocol| size_of::<Protocol>() + protocol.name.len() + protocol.metadata.len())
        .sum()
}
