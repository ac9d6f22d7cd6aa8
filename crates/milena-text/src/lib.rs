//! Reads the text files that people write. No I/O.

pub mod properties;
pub mod yaml;
