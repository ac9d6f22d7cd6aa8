//! The share coordinator (KIP-932): what the leaders of partitions keep in `__share_group_state` about each share group.
//!
//! The group coordinator initializes the state of a share partition. The partition's leader reads it, which fences earlier
//! leaders, and writes what changes ([`crate::share_partition`]). A write can be repeated, or overtaken by a later one,
//! without harm: see [`merge_batches`].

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

/// One partition as one share group reads it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The group.
    pub group_id: Arc<str>,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's number.
    pub partition: i32,
}

impl SharePartitionKey {
    /// The text by which its coordinator is found.
    #[must_use]
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group_id, URL_SAFE_NO_PAD.encode(self.topic_id), self.partition)
    }

    /// The reverse of [`SharePartitionKey::coordinator_key`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = Uuid::from_slice(&URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
        let group_id = parts.next().filter(|id| !id.trim().is_empty())?.into();
        Some(Self { group_id, topic_id, partition })
    }
}

/// Where a share partition stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// Rises with each reset of the group's offsets.
    pub state_epoch: i32,
    /// Of the last leader that has read the state.
    pub leader_epoch: i32,
    /// Every record before it is done with; or [`NO_START_OFFSET`].
    pub start_offset: i64,
    /// Records from the start offset on that are done with; -1 where that is not known.
    pub delivery_complete_count: i32,
}

impl Default for Summary {
    fn default() -> Self {
        Self { state_epoch: 0, leader_epoch: 0, start_offset: NO_START_OFFSET, delivery_complete_count: -1 }
    }
}

/// The state of a share partition, or a change of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// Epochs and the start offset.
    pub summary: Summary,
    /// Records from the start offset on that were delivered.
    pub batches: Vec<StateBatch>,
}

/// What the coordinator is asked about a share partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// To begin anew.
    Initialize {
        /// The group's epoch.
        state_epoch: i32,
        /// Where to begin, or [`NO_START_OFFSET`].
        start_offset: i64,
    },
    /// For the whole state, by a leader that begins to serve it.
    Read {
        /// Leaders of lower epochs can write no more.
        leader_epoch: i32,
    },
    /// To keep a change.
    Write(State),
    /// To forget it.
    Delete,
    /// For the summary alone.
    Summarize,
}

/// The answer: the batches only after [`Request::Read`].
pub type Response = Result<State, Error>;

/// Why a request is refused, in Kafka's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The log is being read.
    #[error("The coordinator is loading and hence can't process requests.")]
    Loading,
    /// Records cannot be committed now.
    #[error("The coordinator is not available.")]
    NotAvailable,
    /// Another broker coordinates.
    #[error("This is not the correct coordinator.")]
    NotCoordinator,
    /// The request makes no sense.
    #[error("{0}")]
    Invalid(&'static str),
    /// A later leader has read the state.
    #[error("The leader epoch in the request is older than the epoch on the broker.")]
    FencedLeaderEpoch,
    /// The state was initialized anew.
    #[error("The share coordinator rejected the request because the share-group state epoch did not match.")]
    FencedStateEpoch,
}

impl Error {
    /// Kafka's error code.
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
