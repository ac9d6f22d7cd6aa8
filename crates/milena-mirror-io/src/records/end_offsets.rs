//! Reads the source's log end offsets. During a cutover, these offsets ensure that no record is left behind.
//! After the cutover, they reveal clients that still write to the source.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::join_all;
use kafka_protocol::{ResponseError, messages::ListOffsetsRequest};
use milena_admin::Connection;
use milena_crds::{mirror::Phase, partition::PartitionKey};
use milena_mirror::records::{Fault, SourceWriteCheck};
use milena_protocol::client::{LATEST, fetch_request, list_offsets_request, offset_at, records_from};
use milena_replicas::{Partition, PartitionError};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Mirror, fault_of_code,
    link::FetchLink,
    route::SourceTopics,
    session::{BY_NAME, Key},
    slot::{ReplicaLog, Slot},
    supervisor::replicas_of,
};
use crate::Mirrors;

/// The first version of ListOffsets with leader epochs, and the newest version used.
const LIST_OFFSETS_VERSIONS: (i16, i16) = (4, 6);
/// Polling interval during a cutover.
const CUTOVER_INTERVAL: Duration = Duration::from_millis(5);
/// Intervals between checks of the source after cutover.
const WATCH_INTERVALS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(500))
    .with_factor(1.125)
    .with_max_delay(Duration::from_secs(15))
    .without_max_times();
/// Fetch size limits when checking the source for writes after cutover, in bytes: per partition, and in
/// total.
const WATCH_BYTES: (i32, i32) = (16 << 10, 1 << 20);

/// Reads the source's end offsets as each phase of the mirror requires, until the task is dropped.
pub(super) async fn watch_end_offsets(mirror: Arc<Mirror>) {
    let (mut plans, mut watch) = (mirror.plan_changes(), SourceWatcher::default());
    loop {
        let plan = plans.borrow_and_update().clone();
        if plan.phase != Phase::Here || plan.keep_source_in_step {
            watch = SourceWatcher { was_in_step: plan.phase == Phase::Here, ..SourceWatcher::default() };
            mirror.records.written.lock().clear();
        }
        let work = async {
            match plan.phase {
                Phase::Holding => read_final_offsets(&mirror, plan.round).await,
                // After the cutover, check the source cluster for records from clients that still write to
                // it. With `keepSourceInStep`, skip this: the task that replicates records back to the source
                // notices such records itself.
                Phase::Here if !plan.keep_source_in_step => watch.run(&mirror).await,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            () = work => {}
            _ = plans.changed() => {}
        }
    }
}

async fn read_final_offsets(mirror: &Mirror, round: i64) {
    // Wait until all client requests that this broker proxied to the source cluster have completed, because
    // they may still append records there. The wait ends, because no new request is proxied in the `Holding`
    // phase of a cutover.
    while mirror.records.in_flight.load(Ordering::SeqCst) > 0 {
        sleep(CUTOVER_INTERVAL).await;
    }
    loop {
        let mut pending = BTreeMap::<i32, (Arc<FetchLink>, Vec<_>)>::new();
        for slot in mirror.records.slots() {
            let status = slot.status.lock();
            if let Some(route) =
                status.verified_route().filter(|_| status.final_end.is_none_or(|(of, _)| of != round))
            {
                let (_, slots) =
                    pending.entry(route.link.broker).or_insert_with(|| (route.link.clone(), Vec::new()));
                slots.push((slot.clone(), status.ticket, route.leader_epoch));
            }
        }
        join_all(pending.values().map(|(link, slots)| read_final_offsets_from_leader(link, slots, round)))
            .await;
        sleep(CUTOVER_INTERVAL * 4).await;
    }
}

/// Reads the final end offsets for a cutover from one broker of the source cluster, after this broker has
/// stopped proxying requests there. Errors are ignored, because the caller retries and the mirror's fetch
/// tasks report the cause.
async fn read_final_offsets_from_leader(link: &FetchLink, slots: &[(Arc<Slot>, u64, i32)], round: i64) {
    let requested: Vec<_> = slots.iter().map(|(slot, _, epoch)| (key_of(&slot.replica), *epoch)).collect();
    let Ok(connection) = link.cluster.broker(link.broker).await else { return };
    let Ok(ends) = list_offsets(&connection, &requested, LATEST).await else { return };
    for ((slot, ticket, _), (key, _)) in slots.iter().zip(&requested) {
        let mut status = slot.status.lock();
        if let Some(Ok(end)) = ends.get(key).filter(|_| status.ticket == *ticket) {
            status.final_end = Some((round, *end));
        }
    }
}

/// Waits until a mirrored partition has committed all records that the source has now.
///
/// # Errors
/// Returns a retriable error if that has not happened by `deadline`.
pub async fn wait_for_source_end(
    mirrors: &Mirrors,
    replica: &Partition,
    deadline: Instant,
) -> Result<(), PartitionError> {
    let Some(mirror) = replica.state().mirror.as_deref().and_then(|name| mirrors.get(name)) else {
        return Ok(());
    };
    let reached = async {
        let mut end = None;
        while replica.is_mirrored() {
            if end.is_none() {
                end = fetch_source_end(&mirror, replica).await;
            }
            if end.is_some_and(|end| replica.high_watermark() >= end) {
                break;
            }
            sleep(CUTOVER_INTERVAL * 4).await;
        }
    };
    let message = "the partition has not caught up with the mirror's source";
    let behind = |_| PartitionError::new(replica.index, ResponseError::LeaderNotAvailable, message);
    timeout_at(deadline, reached).await.map_err(behind)
}

/// Returns the source's end offset, or `None` if the partition is not following or the request fails.
async fn fetch_source_end(mirror: &Mirror, replica: &Partition) -> Option<i64> {
    let slot = mirror.records.slots.read().get(&replica.key()).cloned()?;
    let route = slot.status.lock().verified_route().cloned()?;
    let connection = route.link.cluster.broker(route.link.broker).await.ok()?;
    let requested = [(key_of(replica), route.leader_epoch)];
    let mut ends = list_offsets(&connection, &requested, LATEST).await.ok()?;
    ends.remove(&key_of(replica))?.ok()
}

fn key_of(replica: &Partition) -> Key {
    (replica.topic.clone(), replica.index)
}

/// Returns the source's start or end offsets. Each partition comes with its leader epoch at the source.
pub(super) async fn list_offsets(
    connection: &Connection,
    partitions: &[(Key, i32)],
    at: i64,
) -> milena_admin::Result<HashMap<Key, Result<i64, Fault>>> {
    let version = connection.version::<ListOffsetsRequest>(LIST_OFFSETS_VERSIONS.1)?;
    let request = list_offsets_request(partitions.iter().map(|((topic, index), epoch)| {
        let epoch = if version >= LIST_OFFSETS_VERSIONS.0 { *epoch } else { -1 };
        (&**topic, offset_at(*index, at).with_current_leader_epoch(epoch))
    }));
    let mut found = HashMap::new();
    for topic in connection.ask(&request, version).await?.topics {
        let name: Arc<str> = topic.name.as_str().into();
        for partition in topic.partitions {
            let offset = Some(partition.offset).filter(|offset| *offset >= 0).ok_or(Fault::Missing);
            let offset = fault_of_code(partition.error_code).map_or(offset, Err);
            found.insert((name.clone(), partition.partition_index), offset);
        }
    }
    Ok(found)
}

/// Watches the source for writes after cutover.
#[derive(Default)]
struct SourceWatcher {
    seen: HashMap<PartitionKey, SourceWriteCheck>,
    /// Whether the mirror has written local records back to the source (`keepSourceInStep`) since the
    /// cutover.
    was_in_step: bool,
}

impl SourceWatcher {
    async fn run(&mut self, mirror: &Mirror) {
        let mut intervals = WATCH_INTERVALS.build();
        loop {
            sleep(intervals.next().unwrap_or_default()).await;
            let view = mirror.node.view();
            let led: Vec<&Partition> = replicas_of(mirror, &view)
                .filter(|replica| replica.is_leader() && !replica.is_mirrored())
                .map(Arc::as_ref)
                .collect();
            // Ignore failed requests to the source cluster, because it may have been shut down after the
            // cutover.
            if !led.is_empty()
                && let Ok(found) = SourceTopics::fetch_metadata(mirror, led.iter().copied()).await
            {
                let mut by_leader = BTreeMap::<i32, Vec<&Partition>>::new();
                for replica in &led {
                    if let Ok(place) = found.place(&view, replica) {
                        by_leader.entry(place.leader).or_default().push(replica);
                    }
                }
                for (leader, replicas) in by_leader {
                    if let Ok(connection) = found.cluster.broker(leader).await {
                        let _ = self.check_broker(&connection, &replicas).await;
                    }
                }
            }
            let written = led.iter().filter_map(|replica| match self.seen.get(&replica.key())? {
                SourceWriteCheck::Written(offset) => Some((replica.topic.clone(), replica.index, *offset)),
                _ => None,
            });
            *mirror.records.written.lock() = written.collect();
        }
    }

    /// Fetches new records from one source broker, and compares them with the local logs.
    async fn check_broker(
        &mut self,
        connection: &Connection,
        replicas: &[&Partition],
    ) -> milena_admin::Result<()> {
        let requested: Vec<_> = replicas.iter().map(|replica| (key_of(replica), -1)).collect();
        let ends = list_offsets(connection, &requested, LATEST).await?;
        let (mut entries, mut grown) = (Vec::new(), HashMap::new());
        for (replica, (key, _)) in replicas.iter().zip(requested) {
            let Some(&Ok(end)) = ends.get(&key) else { continue };
            let cut_at = replica.cut_at().filter(|_| !self.was_in_step);
            let seen = self.seen.entry(replica.key()).or_insert_with(|| SourceWriteCheck::first(cut_at, end));
            let Some(offset) = seen.to_fetch(end) else { continue };
            entries.push((&*replica.topic, records_from(replica.index, offset, WATCH_BYTES.0)));
            grown.insert(key, (*replica, end));
        }
        if grown.is_empty() {
            return Ok(());
        }
        let request = fetch_request(entries, WATCH_BYTES.1);
        for topic in connection.ask(&request, BY_NAME).await?.responses {
            for data in topic.partitions {
                let Some((replica, end)) = grown.get(&(topic.topic.as_str().into(), data.partition_index))
                else {
                    continue;
                };
                let Some(seen) = self.seen.get_mut(&replica.key()) else { continue };
                if data.error_code == ResponseError::OffsetOutOfRange.code() {
                    *seen = SourceWriteCheck::SameBelow(*end);
                } else {
                    seen.on_records(&data.records.unwrap_or_default(), &ReplicaLog(replica));
                }
            }
        }
        Ok(())
    }
}
