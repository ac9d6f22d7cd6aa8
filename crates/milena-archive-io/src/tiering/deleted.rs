//! Removes the objects of deleted topics from the bucket. A topic counts as deleted only if the control plane
//! has recorded its deletion (safety rule 12). One broker first records the deletion in the bucket too. It
//! removes the topic's objects later, once no restore point contains the topic (safety rule 23).

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use backon::BackoffBuilder as _;
use milena_archive::{
    catalog::{forget_topic_deletion, record_topic_deletion},
    tier::{Archive, TierError},
};
use milena_node::node::Node;
use milena_records::deletion;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use uuid::Uuid;

use crate::{RETRY_DELAYS, Storage, runs_cluster_tasks};

/// Interval between checks for deleted topics.
const INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the bucket is checked a second time for objects of a deleted topic. Any upload that was in
/// progress at the first check has ended by then.
const RECHECK_DELAY: Duration = Duration::from_secs(120);

/// The progress of a topic's deletion from the bucket.
#[derive(Clone, Copy)]
enum Progress {
    Due,
    AgainAt(Instant),
    Done,
}

/// Periodically removes the objects of deleted topics from the bucket. Never returns.
pub(super) async fn run(node: &Node, storage: &Storage, archive: &Archive) {
    let mut topics: HashMap<Uuid, Progress> = HashMap::new();
    let mut delays = RETRY_DELAYS.build();
    loop {
        sleep(INTERVAL).await;
        let image = node.view().image.clone();
        // Forget a topic only when its deletion is recorded in the bucket and `image.deleted` no longer lists
        // it. The second condition alone is not enough, because the control plane may drop the topic from
        // that list during a bucket outage.
        topics.retain(|id, progress| image.deleted.contains(id) || !matches!(progress, Progress::Done));
        if !runs_cluster_tasks(node) {
            continue;
        }
        for id in image.deleted.iter() {
            topics.entry(*id).or_insert(Progress::Due);
        }
        drop(image);
        let recorded = record_due_deletions(storage, archive, &mut topics).await;
        if let Err(error) = recorded.and(delete_unreferenced(node, storage, archive).await) {
            debug!(%error, "failed to delete the objects of deleted topics; retrying");
            sleep(delays.next().unwrap_or_default()).await;
        } else {
            delays = RETRY_DELAYS.build();
        }
    }
}

async fn delete_unreferenced(node: &Node, storage: &Storage, archive: &Archive) -> Result<(), TierError> {
    let topics = std::mem::take(&mut *storage.unreferenced_topics.lock());
    for topic_id in topics {
        let image = node.view().image.clone();
        if image.from_cache {
            // Cached metadata does not list all topics. The next restore point finds this topic again.
            continue;
        }
        if deletion::may_delete_topic_objects(
            image.deleted.contains(&topic_id),
            image.known.contains(&topic_id),
        ) {
            let objects = archive.delete_topic(topic_id).await?;
            info!(%topic_id, objects, "objects of a deleted topic removed from the bucket");
        }
        forget_topic_deletion(&storage.bucket, topic_id).await?;
    }
    Ok(())
}

async fn record_due_deletions(
    storage: &Storage,
    archive: &Archive,
    topics: &mut HashMap<Uuid, Progress>,
) -> Result<(), TierError> {
    let now = Instant::now();
    let is_due = |progress: &Progress| match progress {
        Progress::Due => true,
        Progress::AgainAt(at) => *at <= now,
        Progress::Done => false,
    };
    if !topics.values().any(is_due) {
        return Ok(());
    }
    let in_bucket = archive.topics().await?;
    for (topic_id, progress) in topics.iter_mut() {
        if !is_due(progress) {
            continue;
        }
        if in_bucket.contains(topic_id) {
            record_topic_deletion(&storage.bucket, *topic_id).await?;
            storage.has_deleted_topics.store(true, Ordering::Release);
        }
        *progress = match progress {
            Progress::Due => Progress::AgainAt(now + RECHECK_DELAY),
            _ => Progress::Done,
        };
    }
    Ok(())
}
