//! A progress line on standard error, for slow commands.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::{Duration, Instant},
};

/// Delay before progress is first shown, so that fast commands show none.
const PROGRESS_DELAY: Duration = Duration::from_millis(700);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A line that is overwritten in place, and erased on drop.
pub(crate) struct Progress {
    is_visible: bool,
    next: Option<Instant>,
}

impl Progress {
    /// Creates a progress line, which is shown only if `wanted` is true and standard error is a terminal.
    pub(crate) fn new(wanted: bool) -> Progress {
        let next = (wanted && io::stderr().is_terminal()).then(|| Instant::now() + PROGRESS_DELAY);
        Progress { is_visible: false, next }
    }

    /// Updates the line, at most once per `PROGRESS_INTERVAL`.
    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        if self.next.is_some_and(|next| Instant::now() >= next) {
            eprint!("\r{}\x1b[K", text());
            let _ = io::stderr().flush();
            self.is_visible = true;
            self.next = Some(Instant::now() + PROGRESS_INTERVAL);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_visible {
            eprint!("\r\x1b[K");
        }
    }
}
