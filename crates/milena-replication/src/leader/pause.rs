//! The pause of appends before a planned election (safety rule 11).
//!
//! An election fails the appends that are not committed yet. The next leader may keep or truncate them, so a
//! producer that retries repeats records, and a producer with `acks=0` loses them. A paused leader soon has no such
//! append. The pause ends by itself, because the election may never take place.

use super::Leader;
use crate::rules::{Rule, is_enabled};

impl Leader {
    /// Pauses the appends of producers until `until_ms`. An earlier pause is never shortened.
    pub fn pause_appends(&mut self, until_ms: i64) {
        self.paused_until_ms = self.paused_until_ms.max(Some(until_ms));
    }

    /// Continues the pause of this broker's previous epoch, because a reassignment can end during a handover.
    pub(crate) fn inherit_pause(&mut self, previous: &Leader) {
        if previous.epoch().checked_add(1) == Some(self.epoch()) {
            self.paused_until_ms = previous.paused_until_ms;
        }
    }

    /// Ends the pause.
    pub fn resume_appends(&mut self) {
        self.paused_until_ms = None;
    }

    /// Returns the remaining time of the pause in milliseconds, or `None` if producers may append.
    pub fn remaining_pause_ms(&self, now_ms: i64) -> Option<i64> {
        let remaining = self.paused_until_ms?.saturating_sub(now_ms);
        (remaining > 0 && is_enabled(Rule::PausesAppends)).then_some(remaining)
    }

    /// Returns whether a planned election should wait, because records are uncommitted and can be committed.
    pub fn awaits_commit(&self) -> bool {
        self.high_watermark < self.log_end && self.has_enough_in_sync() && is_enabled(Rule::AwaitsCommit)
    }
}
