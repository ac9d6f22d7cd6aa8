//! The running state of one broker, and the services that its request handlers and background tasks share.
//!
//! - [`node::Node`] holds the broker's id, config, memory budgets, metrics and current view of the cluster.
//! - [`peers::Peers`] replicates partitions and sends requests to other brokers.
//! - [`peers::transport`] carries records between zones through the bucket.
//! - [`coordinators::Coordinators`] runs the group, transaction and share state machines over their logs.
//!
//! Nothing here depends on a Kafka API handler or on an optional feature. Mirrors (`milena-mirror-io`), object
//! storage (`milena-archive-io`) and share groups (`milena-share-io`) build on this crate, and `milena-broker` wires
//! them together.

pub mod advertised;
pub mod assignments;
pub mod audit;
pub mod auth;
pub mod coordinators;
pub mod memory;
pub mod metrics;
pub mod node;
pub mod peers;
pub mod retention;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod throttle;
pub mod topics;
pub mod transport_state;
pub mod write;
