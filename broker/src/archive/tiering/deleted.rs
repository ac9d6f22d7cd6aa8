//! The objects of topics whose deletion is recorded (rule 12). One broker deletes them for all.

use std::{collections::HashMap, time::Duration};

use backon::BackoffBuilder as _;
use milena_archive::tier::{Archive, TierError};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use uuid::Uuid;

use crate::{
    archive::{RETRY_DELAYS, has_turn},
    node::Node,
};

/// How often deleted topics are looked for.
const INTERVAL: Duration = Duration::from_secs(2);
/// An upload that was under way has ended after so long: its topic is looked at once more.
const SECOND_LOOK: Duration = Duration::from_secs(120);

/// How far the deletion of a topic's objects has come.
#[derive(Clone, Copy)]
enum Progress {
    Due,
    AgainAt(Instant),
    Done,
}

/// Deletes for ever.
pub(super) async fn run(node: &Node, archive: &Archive) {
    let mut topics: HashMap<Uuid, Progress> = HashMap::new();
    let mut delays = RETRY_DELAYS.build();
    loop {
        sleep(INTERVAL).await;
        let image = node.view().image.clone();
        // The record of a deletion may go before the bucket is back.
        topics.retain(|id, progress| image.deleted.contains(id) || !matches!(progress, Progress::Done));
        if !has_turn(node) {
            continue;
        }
        for id in image.deleted.iter() {
            topics.entry(*id).or_insert(Progress::Due);
        }
        drop(image);
        if let Err(error) = delete_due(archive, &mut topics).await {
            debug!(%error, "objects of deleted topics stay for now");
            sleep(delays.next().unwrap_or_default()).await;
        } else {
            delays = RETRY_DELAYS.build();
        }
    }
}

async fn delete_due(archive: &Archive, topics: &mut HashMap<Uuid, Progress>) -> Result<(), TierError> {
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
            let objects = archive.delete_topic(*topic_id).await?;
            info!(%topic_id, objects, "deleted from the bucket");
        }
        *progress = match progress {
            Progress::Due => Progress::AgainAt(now + SECOND_LOOK),
            _ => Progress::Done,
        };
    }
    Ok(())
}
