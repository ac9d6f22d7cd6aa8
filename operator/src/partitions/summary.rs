//! What the cluster's status tells of topics, partitions and brokers, and when it is worth telling.

use std::time::Duration;

use milena_controller::lease::Instant;

use crate::context::Context;
use crate::state::{Handle, Summary};

/// News of replicas out of sync are told no more often than this.
const MINOR_NEWS: Duration = Duration::from_secs(1);
/// While partitions move it is looked so often how many bytes they lack.
const MOVES_NEWS: Duration = Duration::from_secs(5);

/// What the task that looks after the cluster's objects was last woken for.
#[derive(Default)]
pub struct Told {
    summary: Summary,
    at: Instant,
    /// When it was last looked whether there is news.
    looked_at: Instant,
    /// When it is to be told of what came too soon after that.
    due: Option<Instant>,
}

impl Told {
    /// Shows a summary in the metrics, and wakes the task that writes the cluster's status, if there is news. While replicas
    /// fall behind and catch up there is news with each partition: that is told once a second.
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

    /// When to look again if nothing happens.
    pub fn next_look(&self) -> Option<Instant> {
        // Renewals of Leases, which tell how far moves are, wake no task.
        let moves = (self.summary.moving > 0).then(|| self.looked_at + MOVES_NEWS);
        self.due.into_iter().chain(moves).min()
    }
}
