//! Rate-limits log messages for events that can occur 1,000 times per second. Metrics still count every
//! event.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Length of the window in which a message is logged only once.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of distinct messages per window, because clients can cause many different errors.
const MAX_DISTINCT_WARNINGS: usize = 8;

/// Remembers recently logged messages, to suppress repeats.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<Option<(Instant, Vec<String>)>>);

impl LogLimiter {
    /// Returns whether to log now, for a limiter that guards a single message.
    pub fn is_due(&self) -> bool {
        self.is_due_for("")
    }

    /// Returns whether to log the message `what` now, and records it if so.
    pub fn is_due_for(&self, what: &str) -> bool {
        let mut window = self.0.lock();
        let (since, all) = window.get_or_insert_with(|| (Instant::now(), Vec::new()));
        if since.elapsed() >= WINDOW {
            (*since, *all) = (Instant::now(), Vec::new());
        }
        let is_due = all.len() < MAX_DISTINCT_WARNINGS && !all.iter().any(|known| known == what);
        if is_due {
            all.push(what.to_owned());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_messages_are_suppressed() {
        let limiter = LogLimiter::default();
        assert!(limiter.is_due() && !limiter.is_due());
        assert_eq!(
            (0..20).filter(|number| limiter.is_due_for(&number.to_string())).count(),
            MAX_DISTINCT_WARNINGS - 1
        );
    }
}
