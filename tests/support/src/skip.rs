//! Skips tests whose prerequisites are missing.

use std::io::Write as _;

/// Reports that a test is skipped, bypassing output capture. Fails in CI, where every test must run.
pub fn report_skipped(why: &str) {
    assert!(std::env::var_os("CI").is_none(), "{why}");
    let test = std::thread::current();
    let _ = writeln!(std::io::stderr(), "skipped {}: {why}", test.name().unwrap_or("a test"));
}
