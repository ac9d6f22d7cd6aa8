//! Restore points at shutdown. A broker that stops alone makes a brief attempt, because another broker continues the
//! backups. A whole cluster ends with a restore point that has all acknowledged records.

use std::{iter::repeat, sync::atomic::Ordering, time::Duration};

use backon::{ExponentialBuilder, Retryable as _};
use futures::future::select_all;
use milena_archive::{
    bucket::{Bucket, Request},
    catalog::Gaps,
};
use milena_reasons::Reason;
use milena_replicas::ReplicaScanner;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use crate::{Archiver, Storage, catalog, first_live_broker, runs_cluster_tasks, tiering};

/// Timeout for the restore point of a broker that stops alone.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between failed attempts, and between checks of the bucket's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time for which failed attempts are retried. After 5 s, a restore point excepts a faulty topic, and saves
/// the others.
const MIN_RETRY_TIME: Duration = Duration::from_secs(7);
/// Time without a response after which a bucket counts as stalled, although a failed request is still being retried.
const MAX_SILENCE: Duration = Duration::from_secs(15);
/// Interval between restore points while a backlog does not shrink.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time for a backlog to shrink. It shrinks by whole segments.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(120);
/// The groups of requests that must each progress. Writes are also a group of their own, because successful reads
/// would hide their failure. Deletions may fail forever, as with Object Lock.
const WATCHED_REQUESTS: [&[Request]; 2] = [&[Request::Get, Request::Put, Request::List], &[Request::Put]];

/// Tries briefly to take a restore point, if this is the broker that takes them.
pub async fn attempt_restore_point(broker: &Archiver) {
    let Some(storage) = broker.storage() else { return };
    if storage.bucket.trouble().is_none() && !storage.is_restoring() && runs_cluster_tasks(&broker.node) {
        // Retry, because taking a restore point fails if a partition changes meanwhile, for example because
        // its topic was just created.
        let delays = ExponentialBuilder::new().with_min_delay(Duration::from_millis(25)).with_max_times(5);
        let write = (|| catalog::write(storage, broker)).retry(delays).sleep(sleep);
        let result = timeout(ATTEMPT_TIMEOUT, write).await;
        if let Err(error) = result.unwrap_or_else(|_| Err("timed out".to_owned())) {
            warn!(error, "stopping without a new restore point; the previous one is still valid");
        }
    }
}

/// Returns the ID of the broker that takes the restore points. Returns `None` without a bucket, and during a restore.
pub fn restore_point_writer(broker: &Archiver) -> Option<i32> {
    if broker.storage()?.is_restoring() {
        return None;
    }
    first_live_broker(&broker.node.view().image)
}

/// Returns whether the cluster has no backups, because it is fenced or was refused a prefix in a working bucket.
pub fn is_locked_out(broker: &Archiver) -> bool {
    let Some(storage) = broker.storage() else { return false };
    let is_refused = matches!(*storage.obstacle.lock(), Some((Reason::PrefixRefused, _)))
        && !storage.was_open.load(Ordering::Relaxed)
        && storage.bucket.trouble().is_none();
    is_refused || storage.ownership.fenced().is_some()
}

/// Returns whether a tiered topic may have records that the `writer`'s last restore point lacks. `peers` are the other
/// brokers in this process.
pub fn has_unsaved_records(writer: &Archiver, peers: &[&Archiver]) -> bool {
    let Some(storage) = writer.storage() else { return false };
    let saved_ends = storage.saved_ends.lock().clone().unwrap_or_default();
    let views: Vec<_> = peers.iter().chain([&writer]).map(|broker| broker.node.view()).collect();
    let current = catalog::describe(&writer.node.view().image, &writer.node.config());
    current.topics.values().filter(|topic| topic.tiered).any(|topic| {
        let saved = saved_ends.get(&topic.id).map(Vec::as_slice).unwrap_or_default();
        (0..topic.partitions).zip(saved.iter().chain(repeat(&0))).any(|(partition, saved_end)| {
            let mut replicas = views.iter().filter_map(|view| view.hosted.partition(topic.id, partition));
            let leader = replicas.find(|replica| replica.is_leader());
            leader.is_none_or(|leader| leader.reader().log_end_offset() != *saved_end)
        })
    })
}

/// Takes a restore point with all committed records, and waits for as long as the uploads progress. Call this after
/// all brokers have closed their clients. `peers` are the other brokers in this process. A failing bucket has
/// `outage_timeout` to recover.
///
/// # Errors
/// The reason why the newest restore point may lack records.
pub async fn take_final_restore_point(
    writer: &Archiver,
    peers: &[&Archiver],
    outage_timeout: Duration,
) -> Result<(), String> {
    let Some(storage) = writer.storage() else { return Ok(()) };
    let storages = peers.iter().filter_map(|peer| peer.storage()).chain([storage]);
    let stalls = storages.flat_map(|storage| {
        WATCHED_REQUESTS.map(|kinds| Box::pin(until_stalled(&storage.bucket, kinds, outage_timeout)))
    });
    tokio::select! {
        result = write_complete(storage, writer, peers, outage_timeout.max(MIN_RETRY_TIME)) => result,
        (reason, ..) = select_all(stalls) => Err(reason),
    }
}

/// Takes restore points until one has no backlog left.
async fn write_complete(
    storage: &Storage,
    writer: &Archiver,
    peers: &[&Archiver],
    retry_time: Duration,
) -> Result<(), String> {
    let mut smallest_backlog = u64::MAX;
    let mut shrunk_at = Instant::now();
    loop {
        let gaps = write_with_retries(storage, writer, peers, retry_time).await?;
        if gaps.topics.is_empty() {
            return Ok(());
        }
        let has_shrunk = gaps.backlog_bytes < smallest_backlog;
        if gaps.backlog_bytes == 0 || (!has_shrunk && shrunk_at.elapsed() >= BACKLOG_TIMEOUT) {
            return Err(describe(storage, &gaps));
        }
        if has_shrunk {
            smallest_backlog = gaps.backlog_bytes;
            shrunk_at = Instant::now();
        } else {
            sleep(BACKLOG_INTERVAL).await;
        }
    }
}

async fn write_with_retries(
    storage: &Storage,
    writer: &Archiver,
    peers: &[&Archiver],
    retry_time: Duration,
) -> Result<Gaps, String> {
    let mut failing_since = None;
    loop {
        if writer.node.view().image.from_cache {
            return Err("the broker has no current metadata".to_owned());
        }
        // A bad manifest suggests the wrong copy of the bucket. The first restore point there would renew the
        // ownership token, and so fence the cluster from the right bucket (safety rule 22).
        let is_first = storage.saved_ends.lock().is_none();
        if is_first && let Some(problem) = peers.iter().copied().chain([writer]).find_map(find_bad_manifest) {
            return Err(problem);
        }
        let result = catalog::write(storage, writer).await;
        if result.is_ok()
            || is_locked_out(writer)
            || failing_since.get_or_insert_with(Instant::now).elapsed() >= retry_time
        {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Describes a manifest that is missing or outdated, or that lists missing objects.
fn find_bad_manifest(broker: &Archiver) -> Option<String> {
    block_in_place(|| tiering::problems(&broker.node, &mut ReplicaScanner::default())).bad_manifest
}

fn describe(storage: &Storage, gaps: &Gaps) -> String {
    let exceptions = storage.exceptions.lock().clone();
    exceptions.unwrap_or_else(|| format!("damaged records are missing from {} topics", gaps.topics.len()))
}

/// Waits until requests of these `kinds` fail and none succeeds, and returns the cause. A slow request does not count
/// until the bucket client has timed it out.
async fn until_stalled(bucket: &Bucket, kinds: &[Request], outage_timeout: Duration) -> String {
    let mut progress = Progress::of(bucket, kinds);
    let mut progressed_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let current = Progress::of(bucket, kinds);
        if current.successes > progress.successes {
            progress = current;
            progressed_at = Instant::now();
            continue;
        }
        let silence = progressed_at.elapsed();
        if current.errors == progress.errors || silence < outage_timeout {
            continue;
        }
        if let Some(trouble) = bucket.trouble() {
            return trouble.error.to_string();
        }
        if silence >= MAX_SILENCE {
            return format!("the uploads have made no progress for {} s", silence.as_secs());
        }
    }
}

/// The outcomes of some kinds of requests.
#[derive(Clone, Copy)]
struct Progress {
    successes: u64,
    errors: u64,
}

impl Progress {
    fn of(bucket: &Bucket, kinds: &[Request]) -> Progress {
        let requests: u64 = kinds.iter().map(|kind| bucket.counters().requests(*kind)).sum();
        let errors = kinds.iter().map(|kind| bucket.counters().errors(*kind)).sum();
        Progress { successes: requests.saturating_sub(errors), errors }
    }
}
