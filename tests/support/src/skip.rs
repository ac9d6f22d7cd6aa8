//! Skips tests whose prerequisites are missing.

use std::{io::Write as _, net::TcpListener, path::Path};

/// Reports that a test is skipped, bypassing output capture. Fails in CI, where every test must run.
pub fn report_skipped(why: &str) {
    assert!(std::env::var_os("CI").is_none(), "{why}");
    let test = std::thread::current();
    let _ = writeln!(std::io::stderr(), "skipped {}: {why}", test.name().unwrap_or("a test"));
}

/// Returns true and reports the test as skipped if `path` does not exist. For example, macOS has no `/proc`.
#[must_use]
pub fn skip_without(path: &str) -> bool {
    let is_missing = !Path::new(path).exists();
    if is_missing {
        report_skipped(&format!("this system has no {path}"));
    }
    is_missing
}

/// Returns true and reports the test as skipped if 127.0.0.1 is the only IPv4 loopback address, as on macOS.
#[must_use]
pub fn skip_without_loopback_range() -> bool {
    let is_missing = TcpListener::bind("127.0.0.2:0").is_err();
    if is_missing {
        report_skipped("this system cannot bind 127.0.0.2");
    }
    is_missing
}
