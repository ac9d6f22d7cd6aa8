//! Telemetry shared by the operator and brokers: log levels that can be changed at run time ([`levels`]), and
//! a lock-free latency histogram ([`TimeHistogram`]).
//!
//! # Invariants
//!
//! - Recording a duration takes no lock and allocates no memory.
//! - A process has one log filter. Overrides are kept apart from the startup levels, so removing an override
//!   restores the startup level.

mod histogram;
pub mod levels;

pub use histogram::TimeHistogram;
