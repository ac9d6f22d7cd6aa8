//! How far something is that takes long: on a terminal, beside the answer.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::{Duration, Instant},
};

/// What is done before that time needs no report.
const PROGRESS_DELAY: Duration = Duration::from_millis(700);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A line that is written anew.
pub struct Progress {
    shown: bool,
    next: Option<Instant>,
}

impl Progress {
    /// On standard error, where that is a terminal and `wanted`.
    pub fn new(wanted: bool) -> Progress {
        let next = (wanted && io::stderr().is_terminal()).then(|| Instant::now() + PROGRESS_DELAY);
        Progress { shown: false, next }
    }

    /// Says how far it is, unless that was said a moment ago.
    pub fn tell(&mut self, text: impl FnOnce() -> String) {
        if self.next.is_some_and(|next| Instant::now() >= next) {
            eprint!("\r{}\x1b[K", text());
            let _ = io::stderr().flush();
            self.shown = true;
            self.next = Some(Instant::now() + PROGRESS_INTERVAL);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown {
            eprint!("\r\x1b[K");
        }
    }
}
