//! Milena's control plane logic: replica placement, leader election, reassignment, mirror cutover and broker
//! liveness. The crate has no Kubernetes client, clock or async code.
//!
//! A [`Controller`] receives the watched resources of one KafkaCluster and returns a [`Plan`] of writes. The
//! operator executes plans against the API server, and standalone mode executes them in memory. Partition
//! states are stored in KafkaPartitions objects, called [`chunks`] here. [`lease`] determines broker
//! liveness, [`mirrors`] drives KafkaMirrors, and [`schemas`] registers KafkaSchemas.
//!
//! # Invariants
//!
//! - A partition state changes only by compare-and-swap on the state that the change was based on (rule 1).
//! - Only ISR and ELR members are elected, unless an unclean election is requested or enabled (rule 7).
//! - A wrong liveness estimate causes an election, but never loses a record (rule 9).
//! - Data is not deleted merely because its KafkaTopic is missing (rule 12).
//! - After an etcd restore, partitions are on hold until their latest states are recovered from the brokers
//!   (rule 13).
//!
//! Rule numbers refer to `docs/rules.md`.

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
