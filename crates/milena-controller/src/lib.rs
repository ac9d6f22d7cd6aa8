//! The control plane as pure decisions: placement, election, lease judgement. No kube client, no clock, no async.
//!
//! [`Controller`] is fed with what watches show of one KafkaCluster and answers with what to write. The operator
//! carries it out against the API server, the embedded mode in memory.

mod assignments;
mod balance;
pub mod broker;
mod by_load;
pub mod chunks;
mod claims;
mod cluster;
mod controller;
mod deleted;
mod disks;
pub mod election;
mod gathering;
mod joining;
pub mod lease;
mod min_in_sync;
pub mod mirrors;
mod moves;
mod older;
mod paused;
pub mod placement;
mod plan;
mod rebalance;
mod recovery;
mod removal;
pub mod replace;
mod restore;
pub mod roll;
pub mod schemas;
mod spare;
mod status;
mod swap;
mod tally;
mod topics;
mod wishes;
mod writes;

#[cfg(test)]
mod tests;

pub use broker::{Broker, Brokers, Liveness};
pub use by_load::{BalanceStanding, MOVE_REASONS};
pub use claims::TopicIdUse;
pub use cluster::Cluster;
pub use controller::{Controller, Removal};
pub use plan::{Answer, ChunkWrite, Note, Plan, StatusWrite, Summary};
pub use spare::Evictable;
pub use wishes::WishesDone;
