//! The core of a running broker, in three layers. Each uses only the layers before it.
//!
//! 1. **Shared state.** [`node::Node`] holds the broker's config and view of the cluster, with [`auth`], [`memory`]
//!    and [`metrics`]. It also holds the state of optional features that request handlers read: the bucket, the
//!    schema cache and [`transport_state`].
//! 2. **Replication.** [`peers::Peers`] replicates partitions, directly or through the bucket
//!    ([`peers::transport`]), and sends requests to other brokers.
//! 3. **Coordinators.** [`coordinators::Coordinators`] runs the group, transaction and share state machines over
//!    their logs, including transactions that span a mirror. It uses `Peers` only to send requests and to wait for
//!    elections.
//!
//! `tests/support/tests/module_cycles.rs` lists the modules that the upper layers may use. The `-io` crates build on
//! this crate, and `milena-broker` wires them together.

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
