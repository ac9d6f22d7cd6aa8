//! User input: confirmation prompts, record filters, name patterns and records to produce.

pub(crate) mod filter;
pub(crate) mod glob;
pub(crate) mod json_line;
pub(crate) mod lines;
mod prompt;

pub(crate) use prompt::confirm;
pub(crate) use prompt::{confirm_config_change, print_warnings};
