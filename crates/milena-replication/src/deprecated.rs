//! Deprecated names of renamed items, and functions that skip a safety check.

use crate::{Follower, FollowerFetch, FollowerStep, Leader, LeaderResponse, LogView, Replica, Served};

/// Former name of `PeerHealth`.
#[deprecated(note = "renamed to `PeerHealth`")]
pub use crate::PeerHealth as Belief;

/// Former name of `LeaderResponse`.
#[deprecated(note = "renamed to `LeaderResponse`")]
pub use crate::LeaderResponse as LeaderAnswer;

impl Replica {
    /// Handles a follower's fetch without checking that the leader has the follower's committed records.
    #[deprecated(note = "can truncate committed records; use `Replica::fetch_with_committed`")]
    pub fn fetch(&mut self, fetch: &FollowerFetch, log: &impl LogView, now_ms: i64) -> Served {
        self.serve_fetch(fetch, log, now_ms)
    }
}

impl Leader {
    /// Handles a follower's fetch without checking that the leader has the follower's committed records.
    #[deprecated(note = "can truncate committed records; use `Replica::fetch_with_committed`")]
    pub fn fetch(&mut self, fetch: &FollowerFetch, log: &impl LogView, now_ms: i64) -> Served {
        self.serve_fetch(fetch, log, now_ms)
    }

    /// Deprecated name of [`Self::can_report_latest_offset`].
    #[deprecated(note = "renamed to `can_report_latest_offset`")]
    pub fn tells_latest(&self) -> bool {
        self.can_report_latest_offset()
    }

    /// Deprecated name of [`Self::restart_log_at`].
    #[deprecated(note = "renamed to `restart_log_at`")]
    pub fn go_on_from(&mut self, offset: i64) {
        self.restart_log_at(offset);
    }
}

impl Follower {
    /// Deprecated name of [`Self::apply_response`].
    #[deprecated(note = "renamed to `apply_response`")]
    pub fn apply_answer(
        &mut self,
        fetch: &FollowerFetch,
        response: &LeaderResponse,
        log: &impl LogView,
    ) -> FollowerStep {
        self.apply_response(fetch, response, log)
    }
}
