//! Milena's control plane logic: replica placement, leader election, reassignment, mirror cutover and broker
//! liveness. The crate has no Kubernetes client, clock or async code.
//!
//! A [`Controller`] receives the watched resources of one KafkaCluster and returns a [`Plan`] of writes. The
//! operator executes plans against the API server, and standalone mode executes them in memory. Partition
//! states are stored in KafkaPartitions objects, called [`chunks`] here. [`lease`] determines broker
//! liveness, [`sick_disks`] finds a broker whose disk holds up the others, [`mirrors`] drives KafkaMirrors, and [`schemas`] registers KafkaSchemas.
//!
//! # Invariants
//!
//! - A partition state changes only by compare-and-swap on the state that the change was based on (safety
//!   rule 1).
//! - Only ISR and ELR members are elected, unless an unclean election is requested or enabled (safety rule
//!   7).
//! - A wrong liveness estimate causes an election, but never loses a record (safety rule 9).
//! - Data is not deleted merely because its KafkaTopic is missing (safety rule 12).
//! - After an etcd restore, partitions are on hold until their latest states are recovered from the brokers
//!   (safety rule 13).
//!
//! Rule numbers refer to `docs/internals/safety-rules.md`.

mod admission;
mod adoption;
mod assignments;
pub mod broker;
mod chunks;
mod claims;
mod cluster;
mod cluster_view;
mod commands;
mod controller;
mod default_replicas;
mod deleted;
mod disk_usage;
mod disruption;
mod election;
mod election_report;
mod election_requests;
mod handover;
mod hibernation;
mod isr_shrink;
mod leader_handovers;
mod leader_writes;
pub mod lease;
mod load_balancing;
mod min_in_sync;
pub mod mirrors;
mod moves;
mod paused;
mod placement;
mod placer;
mod plan;
mod preferred_leaders;
mod reassignments;
mod recovery;
pub mod replace;
mod restore;
pub mod roll;
mod rollback;
mod scale_down;
pub mod schemas;
pub mod sick_disks;
mod stale_states;
mod startup;
mod status;
mod topic_edits;
mod topics;
mod writes;

#[cfg(test)]
mod tests;

pub use broker::{Broker, Brokers, Liveness};
pub use claims::TopicIdUse;
pub use cluster::Cluster;
pub use controller::{Controller, Removal};
pub use disruption::Evictable;
pub use election_report::ElectionReport;
pub use election_requests::HandledElectionRequest;
pub use load_balancing::{BalanceStatus, MOVE_REASONS};
pub use milena_cluster_protocol::log_ends;
pub use plan::{ChunkWrite, Event, HandledAnnotation, PartitionRun, Plan, StatusWrite, Summary};
pub use reassignments::RebalanceStatus;
pub use scale_down::BlockingTopics;
pub use topic_edits::TopicEdit;
