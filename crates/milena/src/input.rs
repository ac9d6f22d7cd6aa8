//! What people and files say: times, filters, records.

mod ask;
pub mod filter;
pub mod glob;
pub mod json_line;
pub mod lines;

pub use ask::confirm;
