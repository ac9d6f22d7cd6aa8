//! Decides when the partition summary (counts such as offline and under-replicated partitions) is published
//! to the metrics and the KafkaCluster's status.

use std::time::Duration;

use milena_controller::lease::Instant;

use crate::context::Context;
use crate::state::{Handle, Summary};

/// Minimum interval between updates that only change counts of topics, partitions, out-of-sync replicas or bytes.
const MINOR_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between progress updates during reassignments.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The summary of a cluster's partitions that was last published to the metrics and the cluster status.
#[derive(Default)]
pub(crate) struct PublishedSummary {
    summary: Summary,
    at: Instant,
    /// When the current partition summary was last compared with the published summary.
    checked_at: Instant,
    /// When to publish a change of the summary that was postponed to limit the update rate.
    due: Option<Instant>,
}

impl PublishedSummary {
    /// Updates the metrics and wakes the cluster reconciler if the partition summary changed. Changes that
    /// only concern counts are published at most once per second, because every new topic and every partition
    /// that falls behind causes one. Offline partitions are published at once.
    pub(crate) fn publish(
        &mut self,
        context: &Context,
        handle: &Handle,
        summary: Summary,
        first: bool,
        now: Instant,
    ) {
        self.checked_at = now;
        if !first && self.summary == summary {
            self.due = None;
            return;
        }
        let Summary { topics, partitions, under_replicated, bytes, .. } = summary;
        let is_minor =
            Summary { topics, partitions, under_replicated, bytes, ..self.summary.clone() } == summary;
        let due = self.at + MINOR_UPDATE_INTERVAL;
        if is_minor && !first && now < due {
            self.due = Some(due);
            return;
        }
        let (namespace, name) = &handle.name;
        let counts = [summary.partitions, summary.offline, under_replicated];
        context.metrics.set_partition_counts(namespace, name, Some(counts));
        context.metrics.set_held_partitions(namespace, name, summary.held);
        let moves = [i64::from(summary.moving), i64::from(summary.to_move), bytes];
        context.metrics.set_reassignment_counts(namespace, name, moves);
        (self.summary, self.at, self.due) = (summary, now, None);
        handle.wake_objects.notify_one();
    }

    /// Returns when to check the partition summary for changes again if no event arrives.
    pub(crate) fn next_check(&self) -> Option<Instant> {
        // Poll while partitions are moving. Brokers report the progress in their Lease renewals, which wake
        // no task.
        let moves = (self.summary.moving > 0).then(|| self.checked_at + PROGRESS_INTERVAL);
        self.due.into_iter().chain(moves).min()
    }
}
