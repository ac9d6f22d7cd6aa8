//! What operator and brokers tell of themselves: log levels that change while they run, and histograms of time.

mod histogram;
pub mod levels;

pub use histogram::TimeHistogram;
