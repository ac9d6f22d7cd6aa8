//! Fixtures that the tests of several crates share. A fixture panics when it cannot do its job, which fails the test.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

#[cfg(feature = "kubernetes")]
pub mod control_plane;
pub mod log;
pub mod mutate;
pub mod platform;
pub mod random;
pub mod skip;
pub mod standalone;
pub mod wire;
