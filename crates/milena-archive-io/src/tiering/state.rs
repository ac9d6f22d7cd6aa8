//! Records in the control plane, for each partition that this broker leads, whether it has records in the
//! bucket (its *remote state*, safety rule 18). Also reports partitions whose records in the bucket are
//! unavailable.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use backon::BackoffBuilder as _;
use milena_control::{
    BrokerReport, Problem,
    cluster::{ClusterImage, Topic},
};
use milena_crds::partition::RemoteChange;
use milena_node::node::Node;
use milena_reasons::Reason;
use milena_replicas::{Partition, ReplicaScanner, View};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use super::archive;
use crate::{Archiver, RETRY_DELAYS, claim};

/// Interval between checks for partitions whose tiered storage state has to be written to the control plane.
const INTERVAL: Duration = Duration::from_millis(500);
/// Delay for batching control plane writes that record whether partitions have records in the bucket.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The remedy for tiered records that are permanently gone.
pub(crate) const DISCARD_STEPS: &str = "give up each topic's tiered records by temporarily setting the topic configs \
    remote.storage.enable=false,remote.log.delete.on.disable=true (for a compacted topic also \
    cleanup.policy=delete,retention.ms=-1)";

/// Records in the control plane whether each partition that this broker leads has records in the bucket. Runs
/// until the task is dropped.
pub(super) async fn run(broker: &Archiver) {
    let (node, archive) = (&*broker.node, archive(broker));
    if archive.is_none() && !claim::has_had_bucket(node) {
        until_any_remote_state(node).await;
    }
    let (mut has_failed, mut is_reported) = (false, false);
    let (mut delays, mut scanner) = (RETRY_DELAYS.build(), ReplicaScanner::default());
    loop {
        let (view, now) = (node.view(), Instant::now());
        let (mut changes, mut missing_bucket) = (Vec::new(), None);
        scanner.scan(&view, now, |replica| {
            let change = pending_change(&view, replica);
            let failure = if archive.is_none() { describe_failure(replica) } else { None };
            let is_pending = change.is_some() || failure.is_some();
            changes.extend(change);
            missing_bucket = missing_bucket.take().or(failure);
            is_pending.then_some(now)
        });
        drop(view);
        if !changes.is_empty()
            && let Err(error) = node.control.change_remote(changes).await
        {
            if !std::mem::replace(&mut has_failed, true) {
                warn!(%error, "cannot record which partitions have records in the bucket; retrying");
            }
            sleep(delays.next().unwrap_or_default()).await;
            continue;
        }
        (has_failed, delays) = (false, RETRY_DELAYS.build());
        match archive {
            Some(archive) => drop(timeout(INTERVAL, archive.until_proposal()).await),
            None => {
                report_missing_bucket(node, missing_bucket, &mut is_reported);
                sleep(INTERVAL).await;
            }
        }
        sleep(BATCH_DELAY).await;
    }
}

/// Waits until the control plane has a tiered storage state for some partition, so that a cluster that never
/// had a bucket runs no periodic check.
async fn until_any_remote_state(node: &Node) {
    let (mut views, mut seen) = (node.view_changes(), Arc::new(ClusterImage::default()));
    loop {
        let image = node.view().image.clone();
        let (changed, _) = seen.differences(&image);
        if changed.iter().any(|topic| !topic.remote.is_empty()) {
            return;
        }
        seen = image;
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn pending_change(view: &View, replica: &Partition) -> Option<RemoteChange> {
    let topic = view.image.topic_by_id(replica.topic_id).filter(|topic| !topic.is_internal())?;
    // The cluster default enables tiering, but the replica has not applied that config yet. Skip it, because
    // acting on its outdated `remote.storage.enable=false` could delete its records in the bucket.
    if is_tiered_by_default(&view.image, topic) && !replica.config().tier.enabled {
        return None;
    }
    replica.next_remote_change(topic.remote.get(&replica.index).copied())
}

fn is_tiered_by_default(image: &ClusterImage, topic: &Topic) -> bool {
    let default = image.settings.all.get("log.remote.storage.enable");
    !topic.config.contains_key("remote.storage.enable")
        && default.is_some_and(|value| value.as_str().trim().eq_ignore_ascii_case("true"))
}

/// Logs an error and sets the `ObjectStorage` condition if this broker has no bucket but leads a partition
/// with tiered records. Clears the condition when it no longer leads any.
fn report_missing_bucket(node: &Node, failure: Option<String>, is_reported: &mut bool) {
    match (failure, *is_reported) {
        (Some(message), false) => {
            error!("{message}");
            node.report(BrokerReport::ObjectStorage(Some(Problem {
                reason: Reason::NotConfigured,
                message,
            })));
        }
        (None, true) => {
            info!("this broker, which has no bucket, no longer leads partitions with tiered records");
            node.report(BrokerReport::ObjectStorage(None));
        }
        _ => return,
    }
    *is_reported = !*is_reported;
}

/// Returns a message for the log and the `ObjectStorage` condition if a partition's records in the bucket are
/// unavailable.
pub(super) fn describe_failure(replica: &Partition) -> Option<String> {
    let cause = replica.remote_failure()?;
    Some(format!(
        "tiered records of {} are unavailable: {cause}. If the bucket is permanently gone, {DISCARD_STEPS}",
        replica.name()
    ))
}

/// Returns the error that keeps a partition's leader from using its tiered records, if any. The error may be
/// specific to the partition or affect the whole bucket.
pub fn remote_failure(broker: &Archiver, replica: &Partition) -> Option<String> {
    let storage = broker.storage().filter(|_| replica.is_leader() && replica.may_have_remote_records());
    let obstacle = || Some(storage?.obstacle.lock().clone()?.1);
    // A fenced partition's own error may suggest a takeover although only the API server is unavailable.
    let fenced = storage.and_then(|storage| storage.ownership.fenced()).and_then(|_| obstacle());
    fenced
        .or_else(|| replica.remote_failure())
        .or_else(|| Some(storage?.bucket.trouble()?.error.to_string()))
        .or_else(obstacle)
}
