//! The state that all parts of a running broker share.
//!
//! [`node::Node`] holds the broker's config and view of the cluster, with [`auth`], [`memory`] and [`metrics`]. It
//! also holds the state of optional features that request handlers read: the bucket, the schema cache and
//! [`transport_state`].
//!
//! `milena-peers` and the `-io` crates build on this crate, and `milena-broker` wires them together.

pub mod advertised;
pub mod assignments;
pub mod audit;
pub mod auth;
pub mod file_remover;
pub mod memory;
pub mod metrics;
pub mod node;
pub mod retention;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod throttle;
pub mod topics;
pub mod transport_state;
pub mod write;
