//! Decides when changes to the partition summary are published to the metrics and the cluster status.

use std::time::Duration;

use milena_controller::lease::Instant;

use crate::context::Context;
use crate::state::{Handle, Summary};

/// Minimum interval between updates that only concern out-of-sync replicas or bytes to copy.
const MINOR_NEWS: Duration = Duration::from_secs(1);
/// Interval between progress updates during reassignments.
const MOVES_NEWS: Duration = Duration::from_secs(5);

/// The summary that was last published.
#[derive(Default)]
pub struct Told {
    summary: Summary,
    at: Instant,
    /// When the summary was last compared.
    looked_at: Instant,
    /// When a postponed update is due.
    due: Option<Instant>,
}

impl Told {
    /// Updates the metrics and wakes the cluster reconciler if the summary changed. While replicas fall
    /// behind and catch up, every partition changes it, so those updates are limited to one per second.
    pub fn show(&mut self, context: &Context, handle: &Handle, summary: Summary, first: bool, now: Instant) {
        self.looked_at = now;
        if !first && self.summary == summary {
            self.due = None;
            return;
        }
        let (under_replicated, bytes) = (summary.under_replicated, summary.bytes);
        let is_minor = Summary { under_replicated, bytes, ..self.summary.clone() } == summary;
        let due = self.at + MINOR_NEWS;
        if is_minor && !first && now < due {
            self.due = Some(due);
            return;
        }
        let (namespace, name) = &handle.name;
        let counts = [summary.partitions, summary.offline, under_replicated];
        context.metrics.show_partitions(namespace, name, Some(counts));
        context.metrics.show_held(namespace, name, summary.held);
        let moves = [i64::from(summary.moving), i64::from(summary.to_move), bytes];
        context.metrics.show_moves(namespace, name, moves);
        (self.summary, self.at, self.due) = (summary, now, None);
        handle.wake_objects.notify_one();
    }

    /// Returns when to check again if no event arrives.
    pub fn next_look(&self) -> Option<Instant> {
        // Lease renewals carry the reassignment progress but wake no task.
        let moves = (self.summary.moving > 0).then(|| self.looked_at + MOVES_NEWS);
        self.due.into_iter().chain(moves).min()
    }
}
