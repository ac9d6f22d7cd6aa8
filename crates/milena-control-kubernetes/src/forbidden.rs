//! Decides when a 403 from the API server deserves a warning.

use std::time::{Duration, Instant};

/// Time that a new or changed Role gets to take effect.
const ROLE_DELAY: Duration = Duration::from_secs(10);

/// Tracks how long a request has been forbidden.
#[derive(Debug, Default)]
pub(crate) struct Forbidden {
    since: Option<Instant>,
}

impl Forbidden {
    /// Records a 403, and returns whether it has lasted too long to be explained by a Role that is not in effect yet.
    pub(crate) fn persists(&mut self, now: Instant) -> bool {
        now.saturating_duration_since(*self.since.get_or_insert(now)) >= ROLE_DELAY
    }

    /// Forgets earlier 403s, because the request is now allowed or no longer needed.
    pub(crate) fn clear(&mut self) {
        self.since = None;
    }
}
