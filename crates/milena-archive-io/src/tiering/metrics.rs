//! The status and metrics of tiered storage on this broker, which are computed on demand.

use std::{
    fmt::Write as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use milena_archive::tier::TierError;
use milena_node::node::Node;
use milena_replicas::{Partition, ReplicaScanner};

use super::{archive, state::describe_failure};
use crate::Archiver;

/// The tiered storage status of the partitions that this broker leads.
#[derive(Debug, Default)]
pub struct Status {
    /// Bytes of sealed segments that are not in the bucket yet.
    pub lag_bytes: u64,
    /// Number of sealed segments that are not in the bucket yet.
    pub lag_segments: u64,
    /// Time for which the oldest sealed segment that is not in the bucket has been due for upload, in
    /// seconds.
    pub lag_seconds: u64,
    /// Bytes of records in the bucket.
    pub bytes: u64,
    /// Bytes of records that are still read from the bucket of the cluster that this one was restored or
    /// copied from.
    pub origin_bytes: u64,
    /// Segments in the bucket.
    pub segments: u64,
    /// Number of objects that are no longer in use and wait for deletion.
    pub retired: u64,
    /// Number of tiered partitions whose last attempt to upload, expire or compact segments failed.
    pub failing: u64,
    /// The name and the error of one failing partition.
    pub trouble: Option<String>,
    /// Number of partitions whose records in the bucket are unavailable.
    pub unavailable: u64,
    /// Error message for one of the partitions whose manifest in the bucket is missing or outdated, or lists
    /// missing objects.
    pub bad_manifest: Option<String>,
    /// Name of one compacted topic, if there is any, whose config disables tiering and sets
    /// `remote.log.delete.on.disable`. That key is ignored for compacted topics, so the topic's records stay
    /// in the bucket.
    pub kept_compacted: Option<String>,
}

impl Status {
    /// Adds a leader's upload lag and errors, and returns whether it has any.
    fn add_problems(&mut self, replica: &Partition) -> bool {
        let Some(archived) = replica.archived() else { return false };
        let (error, config, backlog) = (archived.trouble(), replica.config(), replica.backlog());
        if let Some(TierError::ManifestMissing(_) | TierError::ManifestOutdated { .. }) = error {
            self.bad_manifest = self.bad_manifest.take().or_else(|| describe_failure(replica));
        }
        let missing_end = missing_records_end(replica);
        if let Some(end) = missing_end {
            self.bad_manifest.get_or_insert_with(|| {
                format!(
                    "objects with records of {} are missing from the bucket. Put them back, or delete the records below \
                     offset {end} with `milena topics delete-records {} --partition {} --before-offset {end}` (for a \
                     compacted topic, first set cleanup.policy=delete and retention.ms=-1 temporarily)",
                    replica.name(), replica.topic, replica.index
                )
            });
        }
        if let Some(error) =
            error.as_ref().filter(|_| replica.is_tiered() || replica.may_have_remote_records())
        {
            self.failing += 1;
            self.trouble.get_or_insert_with(|| format!("{}: {error}", replica.name()));
        }
        let deletes_objects = !config.tier.enabled && config.tier.delete_on_disable;
        let refuses_deletion = deletes_objects && config.log.cleanup_compact && replica.remote().is_present();
        if refuses_deletion {
            self.kept_compacted.get_or_insert_with(|| replica.topic.to_string());
        }
        self.lag_bytes += backlog.bytes;
        self.lag_segments += backlog.segments;
        self.lag_seconds = self.lag_seconds.max(u64::try_from(backlog.waited_ms / 1000).unwrap_or(0));
        error.is_some() || missing_end.is_some() || refuses_deletion || backlog.segments > 0
    }
}

fn missing_records_end(replica: &Partition) -> Option<i64> {
    replica.archived()?.missing_records_end()
}

/// Computes only the upload lag and the errors of the status, without visiting healthy idle partitions.
pub(crate) fn problems(node: &Node, scanner: &mut ReplicaScanner) -> Status {
    let (mut status, now) = (Status::default(), Instant::now());
    scanner.scan(&node.view(), now, |replica| {
        (replica.is_leader() && status.add_problems(replica)).then_some(now)
    });
    status
}

/// Computes the current status.
pub(crate) fn status(node: &Node) -> Status {
    let mut status = Status::default();
    for replica in node.view().hosted.replicas().filter(|replica| replica.is_leader()) {
        status.unavailable +=
            u64::from(replica.remote_failure().is_some() || missing_records_end(replica).is_some());
        status.add_problems(replica);
        if let Some(manifest) = replica.manifest() {
            status.bytes = status.bytes.saturating_add(manifest.bytes());
            status.origin_bytes = status.origin_bytes.saturating_add(manifest.borrowed_bytes());
            status.segments = status.segments.saturating_add(manifest.segment_count());
            status.retired = status.retired.saturating_add(manifest.retired_count());
        }
    }
    status
}

/// Returns the metrics in the Prometheus text format. The names follow Kafka's `BrokerTopicMetrics`.
pub(crate) fn metrics_text(broker: &Archiver) -> String {
    let (status, mut text) = (status(&broker.node), String::new());
    let mut show = |name: &str, help: &str, (kind, suffix): (&str, &str), value: u64| {
        let _ = writeln!(
            text,
            "# HELP milena_{name} {help}.\n# TYPE milena_{name} {kind}\nmilena_{name}{suffix} {value}"
        );
    };
    if archive(broker).is_some() || status.unavailable > 0 {
        let help = "Partitions led by this broker whose records in the bucket are unavailable";
        show("remote_unavailable_partitions", help, ("gauge", ""), status.unavailable);
    }
    let Some(archive) = archive(broker) else { return text };
    for (name, help, value) in [
        (
            "remote_copy_lag_bytes",
            "Bytes of sealed segments that are not in the bucket yet",
            status.lag_bytes,
        ),
        ("remote_copy_lag_segments", "Sealed segments that are not in the bucket yet", status.lag_segments),
        (
            "remote_copy_lag_seconds",
            "Time for which the oldest segment not yet in the bucket has been due for upload",
            status.lag_seconds,
        ),
        (
            "remote_delete_lag_segments",
            "Objects in the bucket that are scheduled for deletion",
            status.retired,
        ),
        ("remote_log_size_bytes", "Bytes in the bucket for partitions that this broker leads", status.bytes),
        (
            "remote_origin_bytes",
            "Bytes of records that are still read from the original cluster's bucket (restoreFrom or copyOf)",
            status.origin_bytes,
        ),
        (
            "remote_log_metadata_count",
            "Segments in the bucket for partitions that this broker leads",
            status.segments,
        ),
        (
            "remote_failing_partitions",
            "Tiered partitions whose last upload, deletion or compaction attempt failed",
            status.failing,
        ),
        ("remote_cache_bytes", "Size of the disk cache for tiered records", archive.cached_bytes()),
    ] {
        show(name, help, ("gauge", ""), value);
    }
    let (counters, get) = (&archive.counters, |counter: &AtomicU64| counter.load(Ordering::Relaxed));
    for (name, help, value) in [
        ("remote_copy_bytes", "Bytes of segments copied to the bucket", get(&counters.copy.bytes)),
        ("remote_copy_requests", "Copies of segments to the bucket", get(&counters.copy.requests)),
        ("remote_copy_errors", "Failed copies of segments to the bucket", get(&counters.copy.errors)),
        (
            "remote_copy_throttle_ms",
            "Time for which segment uploads to the bucket were throttled",
            get(&counters.copy.throttled_ms),
        ),
        ("remote_fetch_bytes", "Bytes of segments read from the bucket", get(&counters.fetch.bytes)),
        ("remote_fetch_requests", "Reads of segments in the bucket", get(&counters.fetch.requests)),
        ("remote_fetch_errors", "Failed reads of segments in the bucket", get(&counters.fetch.errors)),
        (
            "remote_fetch_throttle_ms",
            "Time for which segment reads from the bucket were throttled",
            get(&counters.fetch.throttled_ms),
        ),
        ("remote_delete_requests", "Deletions of objects in the bucket", get(&counters.delete.requests)),
        ("remote_delete_errors", "Failed deletions of objects in the bucket", get(&counters.delete.errors)),
    ] {
        show(name, help, ("counter", "_total"), value);
    }
    text
}
