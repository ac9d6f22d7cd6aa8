//! Ends a program after a panic.

use std::{panic, process};

/// Makes a panic in any thread or task abort the process, after its message is printed.
///
/// A build that unwinds would otherwise keep running without that task. Debug builds unwind, and so does
/// `cargo install` from a registry, which lacks the workspace's profiles. Call this only from `main`, because
/// a library must not end its caller's process.
pub fn abort_on_panic() {
    let print_message = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print_message(info);
        process::abort();
    }));
}
