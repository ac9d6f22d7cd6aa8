//! The background task of a share partition (`Queue`), which loads its state, persists changes and expires
//! record locks.

use std::{future::pending, sync::Arc, time::Duration};

use kafka_protocol::ResponseError;
use milena_config::OffsetReset;
use milena_control::{Refusal, Scope};
use milena_coordinators::{
    share_partition::SharePartition,
    share_state::{NO_START_OFFSET, Request, State},
};
use milena_replicas::{Mailbox, PartitionError, Reach, clock};
use tokio::time::sleep;
use tracing::{debug, warn};

use super::{
    Queues, dead_letters,
    queue::{Queue, not_leader},
};

/// Delay before an offset lookup is retried. A new leader needs about this long to establish its high
/// watermark.
const OFFSET_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves a share partition until no session is left, another broker leads, or the group's offsets are reset.
pub(super) async fn run(queues: Arc<Queues>, queue: Arc<Queue>) {
    let why = tokio::select! {
        why = persist_state(&queues, &queue) => why,
        () = wake_fetches_on_append(&queues, &queue) => not_leader(),
        () = expire_locks(&queues, &queue) => not_leader(),
        () = dead_letters::write_all(&queues, &queue) => not_leader(),
        () = until_stop(&queues) => not_leader(),
    };
    debug!(group = &*queue.key.group_id, partition = queue.replica.name(), %why, "unloaded share partition");
    let why = match why.code {
        ResponseError::NotLeaderOrFollower | ResponseError::FencedStateEpoch => why,
        // Map to the errors that Kafka returns, because clients handle no others.
        ResponseError::FencedLeaderEpoch => Refusal { code: ResponseError::NotLeaderOrFollower, ..why },
        _ => Refusal { code: ResponseError::UnknownServerError, ..why },
    };
    queue.end(&mut queue.inner.lock(), why);
    queues.forget(&queue);
}

async fn until_stop(queues: &Queues) {
    let Some(mut stop) = queues.stop.get().cloned() else { return pending().await };
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Loads a share partition's state from the share coordinator, then writes changes back to it. One write is
/// in flight at a time, and it covers all changes since the previous write.
async fn persist_state(queues: &Queues, queue: &Queue) -> Refusal {
    if let Err(why) = load(queues, queue).await {
        return why;
    }
    loop {
        let change = {
            let inner = &mut *queue.inner.lock();
            let change = inner.records.as_mut().and_then(SharePartition::take_change);
            let has_dead_letters =
                || inner.records.iter().flat_map(SharePartition::dead_letters).next().is_some();
            if change.is_none() && inner.sessions == 0 && !has_dead_letters() {
                // Unload the share partition while still holding its lock, so that no share session can join
                // between the check above and the unloading.
                queue.end(inner, not_leader());
                return not_leader();
            }
            change
        };
        match change {
            Some((version, state)) => match call_coordinator(queues, queue, &Request::Write(state)).await {
                Ok(_) => queue.mark_written(version),
                Err(why) => return why,
            },
            None => queue.changed.notified().await,
        }
    }
}

/// Sends a request to the share coordinator, and retries while the coordinator is unavailable.
async fn call_coordinator(queues: &Queues, queue: &Queue, request: &Request) -> Result<State, Refusal> {
    loop {
        match queues.coordinators.ask_share_coordinator(&queue.key, request).await {
            Err(why) if why.code == ResponseError::CoordinatorNotAvailable => {
                let (group, partition) = (&*queue.key.group_id, queue.replica.name());
                warn!(group, partition, %why, "the share coordinator is unavailable; share consumers are blocked until a retry succeeds");
            }
            response => return response,
        }
    }
}

async fn load(queues: &Queues, queue: &Queue) -> Result<(), Refusal> {
    queues.coordinators.wait_for_rewind(&queue.key, &queue.replica).await;
    let stored = call_coordinator(queues, queue, &Request::Read { leader_epoch: queue.leader_epoch }).await?;
    if stored.summary.start_offset == NO_START_OFFSET {
        // Refresh the config first, because the start offset is chosen only once and
        // `share.auto.offset.reset` may just have been set through another broker. If the control plane is
        // unavailable, the last known config applies (safety rule 10).
        let _ = queues.node.catch_up(Scope::ClusterConfig).await;
    }
    let settings = queues.settings(&queue.key.group_id);
    let reset =
        Some(settings.group.auto_offset_reset).filter(|_| stored.summary.start_offset == NO_START_OFFSET);
    let reset_offset = loop {
        let Some(reset) = reset else { break NO_START_OFFSET };
        // Box the offset lookup's future, so that this long-lived task does not keep its memory.
        match Box::pin(reset_offset(queue, reset)).await {
            Ok(offset) => break offset,
            Err(error) if error.code == ResponseError::OffsetNotAvailable => sleep(OFFSET_RETRY_DELAY).await,
            Err(error) => return Err(Refusal::new(error.code, error.message)),
        }
    };
    {
        let mut records = SharePartition::new(&stored, reset_offset, queue.leader_epoch, &settings.limits);
        let inner = &mut *queue.inner.lock();
        // Store a new start offset even if the log is empty. Otherwise the next leader would choose another one,
        // and skip the records in between.
        match reset {
            // Deliveries need not wait, because the next leader would choose no later record.
            Some(OffsetReset::Earliest) => _ = records.force_write(),
            Some(_) => inner.usable_from = records.force_write(),
            None => {}
        }
        inner.records = Some(records);
    }
    queue.mark_written(0);
    // Wake the dead-letter writer, because the previous leader may not have written all failed records to the
    // group's dead-letter topic.
    queue.failed.notify_one();
    Ok(())
}

async fn reset_offset(queue: &Queue, reset: OffsetReset) -> Result<i64, PartitionError> {
    let replica = &queue.replica;
    let latest = || replica.latest_offset(Reach::HighWatermark).map(|found| found.offset);
    match reset {
        OffsetReset::Earliest => replica.earliest_offset().map(|found| found.offset),
        OffsetReset::Latest => latest(),
        OffsetReset::ByDuration(age_ms) => {
            // The log end offset is the fallback if no record is recent enough. Read it before the search by
            // timestamp. If it were read afterward, the group would skip records that arrived during the
            // search.
            let end = latest()?;
            let since_ms = clock::now_ms().saturating_sub(age_ms).max(0);
            let found = replica.search_time(Reach::HighWatermark, since_ms).await?;
            Ok(if found.offset < 0 { end } else { found.offset })
        }
    }
}

/// Wakes a fetch when records arrive. Returns when this broker is no longer the leader.
async fn wake_fetches_on_append(queues: &Queues, queue: &Queue) {
    let (mailbox, mut marks) = (Arc::<Mailbox>::default(), Vec::new());
    let mut views = queues.node.view_changes();
    queue.replica.watch(&mailbox, 0);
    loop {
        mailbox.take(&mut marks);
        let (topic_id, index) = (queue.key.topic_id, queue.key.partition);
        if !queues
            .node
            .view()
            .hosted
            .partition(topic_id, index)
            .is_some_and(|replica| queue.is_current_for(replica))
        {
            return;
        }
        queue.wake_next(&queues.settings(&queue.key.group_id));
        tokio::select! {
            () = mailbox.marked() => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Releases records whose locks have expired. Never returns.
async fn expire_locks(queues: &Queues, queue: &Queue) {
    loop {
        let wakes_at_ms = queue.inner.lock().wakes_at_ms;
        let Some(wakes_at_ms) = wakes_at_ms else {
            queue.locked.notified().await;
            continue;
        };
        let left_ms = u64::try_from(wakes_at_ms.saturating_sub(queue.now_ms())).unwrap_or(0);
        tokio::select! {
            () = queue.locked.notified() => continue,
            () = sleep(Duration::from_millis(left_ms)) => {}
        }
        let settings = queues.settings(&queue.key.group_id);
        let expired =
            queue.change(&settings, |records| records.expire_locks(queue.now_ms(), &settings.limits));
        queues.metrics.expired.inc_by(expired.map_or(0, i64::unsigned_abs));
        {
            let inner = &mut *queue.inner.lock();
            inner.wakes_at_ms = inner.records.as_ref().and_then(SharePartition::next_deadline);
        }
        queue.wake_next(&settings);
    }
}
