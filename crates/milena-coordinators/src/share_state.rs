//! The share coordinator (KIP-932), which stores the delivery state of share partitions in
//! `__share_group_state`.
//!
//! The group coordinator initializes the state of a share partition. The partition leader reads it, which
//! fences earlier leaders, and then writes changes ([`crate::share_partition`]). Duplicate and reordered
//! writes are harmless: see [`merge_batches`].

mod batches;
mod coordinator;
mod record;

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use uuid::Uuid;

use crate::Unavailable;

pub use batches::{StateBatch, merge_batches};
pub use coordinator::{Config, Coordinator, Effects, Event};
pub use record::Replay;

/// The start offset of a share partition that has none yet: `share.auto.offset.reset` decides.
pub const NO_START_OFFSET: i64 = -1;

/// Identifies a share partition: one topic partition as consumed by one share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The group id.
    pub group_id: Arc<str>,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's number.
    pub partition: i32,
}

impl SharePartitionKey {
    /// Returns the FindCoordinator key.
    #[must_use]
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group_id, URL_SAFE_NO_PAD.encode(self.topic_id), self.partition)
    }

    /// Parses the output of [`SharePartitionKey::coordinator_key`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = Uuid::from_slice(&URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
        let group_id = parts.next().filter(|id| !id.trim().is_empty())?.into();
        Some(Self { group_id, topic_id, partition })
    }
}

/// The epochs and progress of a share partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The state epoch, which increases with each reset of the group's offsets.
    pub state_epoch: i32,
    /// The epoch of the last leader that read the state.
    pub leader_epoch: i32,
    /// The offset before which all records are acknowledged or archived, or [`NO_START_OFFSET`].
    pub start_offset: i64,
    /// The number of acknowledged or archived records at or after the start offset, or -1 if unknown.
    pub delivery_complete_count: i32,
}

impl Default for Summary {
    fn default() -> Self {
        Self { state_epoch: 0, leader_epoch: 0, start_offset: NO_START_OFFSET, delivery_complete_count: -1 }
    }
}

/// The state of a share partition, or an update to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// The share partition's epochs and start offset.
    pub summary: Summary,
    /// The delivered records at or after the start offset.
    pub batches: Vec<StateBatch>,
}

/// A request for one share partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Initialize or reset the share partition's state.
    Initialize {
        /// The new state epoch, which the group coordinator raises with each initialization.
        state_epoch: i32,
        /// The start offset, or [`NO_START_OFFSET`].
        start_offset: i64,
    },
    /// Read the full state. A leader sends this when it starts serving the share partition.
    Read {
        /// The leader's epoch, which fences writes from lower epochs.
        leader_epoch: i32,
    },
    /// Store an update to the share partition's state.
    Write(State),
    /// Delete the share partition's state.
    Delete,
    /// Read only the epochs and progress ([`Summary`]), without the per-record state.
    Summarize,
}

/// The response to a [`Request`]. Only [`Request::Read`] returns batches.
pub type Response = Result<State, Error>;

/// An error of a share coordinator request. The messages match Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The coordinator is loading its log.
    #[error("The coordinator is loading and hence can't process requests.")]
    Loading,
    /// The share coordinator cannot commit records to its log at the moment.
    #[error("The coordinator is not available.")]
    NotAvailable,
    /// Another broker is the coordinator.
    #[error("This is not the correct coordinator.")]
    NotCoordinator,
    /// The request is invalid.
    #[error("{0}")]
    Invalid(&'static str),
    /// A later leader has read the state.
    #[error("The leader epoch in the request is older than the epoch on the broker.")]
    FencedLeaderEpoch,
    /// The request's state epoch is stale, because the share partition's state was initialized again.
    #[error("The share coordinator rejected the request because the share-group state epoch did not match.")]
    FencedStateEpoch,
}

impl Error {
    /// Returns the Kafka error code.
    #[must_use]
    pub fn code(self) -> i16 {
        match self {
            Self::Loading => 14,
            Self::NotAvailable => 15,
            Self::NotCoordinator => 16,
            Self::Invalid(_) => 42,
            Self::FencedLeaderEpoch => 74,
            Self::FencedStateEpoch => 124,
        }
    }
}

impl From<Unavailable> for Error {
    fn from(why: Unavailable) -> Self {
        match why {
            Unavailable::Elsewhere => Self::NotCoordinator,
            Unavailable::Loading => Self::Loading,
            Unavailable::NotAvailable => Self::NotAvailable,
        }
    }
}
