//! Telemetry shared by the operator and brokers: log levels that can be changed at run time ([`levels`]), and
//! a lock-free latency histogram ([`TimeHistogram`]).

mod histogram;
pub mod levels;

pub use histogram::TimeHistogram;
