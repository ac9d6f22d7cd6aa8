//! The broker: the Kafka protocol, the log and its coordination, in one process.
//!
//! A request comes in at `connections`, is looked up in the table of [`api`], and is answered from the
//! [`milena_replicas::View`]: the picture of the cluster and this broker's replicas. The picture comes from
//! [`milena_control`], which is Kubernetes or, embedded, this process itself.

pub mod api;
mod broker;
pub mod cli;
mod connections;
pub mod disks;
mod fetch;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod http;
pub mod logging;
pub mod login;
mod page;
mod process;
mod reassign;
mod reports;
pub mod run;
mod schemas;
mod temporary;
#[cfg(test)]
mod testing;
mod traffic;
mod zookeeper;

pub use milena_archive_io as archive;
pub use milena_mirror_io as mirrors;
pub use milena_node::{advertised, auth, memory, metrics, node, peers};
pub use temporary::{StartError, TemporaryBroker, start_temporary, start_temporary_with};
