//! Sends the state changes that share groups request to the share coordinators.

use std::sync::Arc;

use futures::{StreamExt as _, stream, stream::FuturesUnordered};
use kafka_protocol::ResponseError;
use milena_coordinators::{
    groups::share::{Failure, Failures, StateChange, StateJob},
    share_state::SharePartitionKey,
};
use tracing::warn;
use uuid::Uuid;

use super::{Coordinators, GroupCoordinator, shard::Shard, topics::show_topics};

/// Maximum number of concurrent share coordinator requests per group.
pub const MAX_CONCURRENT_SHARE_REQUESTS: usize = 256;

/// Sends a group coordinator's share state changes to the share coordinators while it is active.
pub(crate) async fn run(coordinators: Arc<Coordinators>, shard: Arc<Shard<GroupCoordinator>>) {
    let mut running = FuturesUnordered::new();
    loop {
        let jobs = shard.act(|coordinator, _, _| coordinator.take_share_jobs()).unwrap_or_default();
        running.extend(jobs.into_iter().map(|job| run_job(&coordinators, job)));
        tokio::select! {
            Some((job, failures)) = running.next(), if !running.is_empty() => {
                // Ignore the error. It means that the group coordinator was unloaded, so no client is waiting
                // for the job's result.
                let _ = shard.act(|coordinator, now_ms, effects| {
                    show_topics(coordinator, &coordinators.node);
                    coordinator.share_job_done(&job, failures, now_ms, effects);
                });
            }
            () = shard.news.notified() => {}
        }
    }
}

async fn run_job(coordinators: &Coordinators, job: Arc<StateJob>) -> (Arc<StateJob>, Failures) {
    let mut changes = Vec::with_capacity(job.changes.len());
    for (partition, change) in &job.changes {
        changes.push(change_state(coordinators, &job, *partition, *change));
    }
    let outcomes: Vec<_> =
        stream::iter(changes).buffer_unordered(MAX_CONCURRENT_SHARE_REQUESTS).collect().await;
    let failures: Failures = outcomes.into_iter().flatten().collect();
    if let Some(first) = failures.values().next() {
        let (group, partitions) = (&*job.group_id, failures.len());
        warn!(group, partitions, "cannot update share group state: {}", first.message);
    }
    (job, failures)
}

async fn change_state(
    coordinators: &Coordinators,
    job: &StateJob,
    (topic_id, partition): (Uuid, i32),
    change: StateChange,
) -> Option<((Uuid, i32), Failure)> {
    let key = SharePartitionKey { group_id: job.group_id.clone(), topic_id, partition };
    let refusal = match change {
        StateChange::Initialize(start_offset) => {
            coordinators.initialize_share_state(&key, job.state_epoch, start_offset).await.err()?
        }
        // Treat UNKNOWN_TOPIC_OR_PARTITION as success: the topic was deleted, which also deletes its share
        // state.
        StateChange::Delete => {
            let refusal = coordinators.delete_share_state(&key).await.err();
            refusal.filter(|refusal| refusal.code != ResponseError::UnknownTopicOrPartition)?
        }
    };
    Some(((topic_id, partition), Failure { code: refusal.code.code(), message: refusal.message }))
}
