//! User input: confirmation prompts, record filters, name patterns and records to produce.

mod ask;
pub mod filter;
pub mod glob;
pub mod json_line;
pub mod lines;

pub use ask::confirm;
