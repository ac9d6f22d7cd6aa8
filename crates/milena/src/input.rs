//! User input: confirmation prompts, record filters, name patterns and records to produce.

pub mod filter;
pub mod glob;
pub mod json_line;
pub mod lines;
mod prompt;

pub use prompt::{confirm, confirm_config_change, print_warnings};
