//! One broker takes the cluster's restore points: at intervals, and soon after topics, configuration or ACLs have changed.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use backon::BackoffBuilder as _;
use bytes::Bytes;
use milena_admin::BackupCoverage;
use milena_archive::catalog::{
    Catalog, CatalogTopic, Cluster, ClusterMetadata, Gaps, GroupOffsets, LostRecords, RestorePoints,
};
use milena_cluster_protocol::{
    packs,
    restore_points::{Request, Response},
};
use milena_config::BrokerConfig;
use milena_control::cluster::{ClusterImage, OBJECT_STORAGE, Topic, User};
use milena_coordinators_io::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use milena_crds::{
    KafkaUserSpec,
    configs::{effective, topic_setting},
    partition::PartitionKey,
};
use milena_node::node::Node;
use milena_storage::clock::expiry_now_ms;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{
    RETRY_DELAYS, Storage, answer_restore_point, claim, now_ms, offsets, runs_cluster_tasks, save_packed,
};
use crate::Archiver;

/// Interval between checks for metadata changes that call for a new restore point, and between attempts after
/// a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long consistent restore points may keep failing before the broker falls back to inconsistent ones.
/// Those do not capture all partitions and offsets at the same instant, but they make newer records
/// restorable.
const FALLBACK_DELAY: Duration = Duration::from_secs(10 * 60);
/// Time for which a fault of one topic fails all attempts before restore points except it, in milliseconds.
const EXCEPTION_DELAY_MS: u64 = 5000;
/// Maximum interval between restore points while a topic is excepted, so that its backups resume soon.
const EXCEPTION_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of excepted topics that the `ObjectStorage` condition describes.
const MAX_DESCRIBED_EXCEPTIONS: usize = 2;
/// Timeout for a broker to respond while a restore point is taken, for steps that do not access the bucket.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the step in which a broker uploads its records for a restore point.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The lowest level of the [`OBJECT_STORAGE`] feature at which a broker supports consistent restore points,
/// which capture all partitions and offsets at the same instant.
const CONSISTENT_FEATURE_LEVEL: i16 = 2;
/// The lowest level of the [`OBJECT_STORAGE`] feature at which a broker supports packs.
const PACKS_FEATURE_LEVEL: i16 = 4;

/// Takes and expires restore points while this broker has the lowest ID among the live brokers.
pub(super) async fn maintain_restore_points(storage: &Storage, broker: &Archiver) {
    let node = &broker.node;
    let (mut last, mut failing_since) = (None::<(Instant, Catalog)>, None::<Instant>);
    let (mut looked_at, mut expiry_failed) = (Arc::<ClusterImage>::default(), false);
    let mut delays = RETRY_DELAYS.build();
    loop {
        let (config, image) = (node.config(), node.view().image.clone());
        // Every broker follows the topics, because any of them may take the final restore point.
        detect_teardown(storage, &image);
        let has_changed =
            |written: &Catalog| !Arc::ptr_eq(&image, &looked_at) && *written != describe(&image, &config);
        let is_due = |(at, written): &(Instant, Catalog)| {
            at.elapsed() >= config.backup_interval
                || (at.elapsed() >= EXCEPTION_INTERVAL && storage.exceptions.lock().is_some())
                || has_changed(written)
        };
        let mut expires = storage.has_deleted_topics.swap(false, Ordering::AcqRel);
        if !runs_cluster_tasks(node) {
            (last, failing_since, *storage.restore_point_error.lock(), expires) = (None, None, None, false);
            *storage.exceptions.lock() = None;
        } else if last.as_ref().is_none_or(is_due) {
            let begun = Instant::now();
            let failure = write(storage, broker).await.err();
            let mut is_written = failure.is_none();
            failing_since = failure.as_ref().map(|_| failing_since.unwrap_or(begun));
            if let Some(error) = &failure {
                debug!(error, "failed to take a restore point");
                let is_overdue = failing_since.is_some_and(|since| since.elapsed() >= FALLBACK_DELAY);
                is_written = is_overdue && write_without_cut(storage, broker).await.is_ok();
            }
            *storage.restore_point_error.lock() =
                failure.map(|error| format!("no consistent restore point: {error}"));
            last = is_written.then(|| (begun, describe(&image, &config)));
            expires |= is_written;
        }
        looked_at = image;
        if expires {
            let failure = expire(storage, broker).await.err();
            if let Some(error) = failure.as_ref().filter(|_| !expiry_failed) {
                warn!(
                    error,
                    "failed to delete expired restore points; retrying after the next restore point is taken"
                );
            }
            expiry_failed = failure.is_some();
        }
        sleep(config.backup_interval.min(CHECK_INTERVAL)).await;
        if storage.restore_point_error.lock().is_some() {
            sleep(delays.next().unwrap_or_default()).await;
        } else {
            delays = RETRY_DELAYS.build();
        }
    }
}

/// Writes one restore point. It captures all partitions and offsets at the same instant, unless a broker has no
/// bucket yet or would not keep the objects that such a restore point needs (safety rule 23).
pub(super) async fn write(storage: &Storage, broker: &Archiver) -> Result<Gaps, String> {
    if !supports_consistent_restore_points(broker) {
        return write_without_cut(storage, broker).await.map(|()| Gaps::default());
    }
    let mut points = storage.restore_points.lock().await;
    let taken = points.take(&Brokers(broker)).await;
    *storage.lost_records.lock() = points.lost_records();
    *storage.exceptions.lock() = describe_exceptions(&points);
    if let Some((archive, folder)) = storage.archive.get().zip(points.take_missing_packs()) {
        archive.report_missing_object(&folder);
    }
    let mut topics = taken.map_err(|error| error.to_string())?.topics;
    let gaps = points.gaps().clone();
    topics.retain(|name, topic| topic.tiered && !gaps.topics.contains(name));
    *storage.saved_ends.lock() = Some(topics.into_values().map(|topic| (topic.id, topic.ends)).collect());
    Ok(gaps)
}

fn describe_exceptions(points: &RestorePoints) -> Option<String> {
    let mut all = points.exceptions();
    let first = all.by_ref().take(MAX_DESCRIBED_EXCEPTIONS);
    let mut parts: Vec<_> = first.map(|(topic, exception)| format!("{topic}: {exception}")).collect();
    if let more @ 1.. = all.count() {
        parts.push(format!("{more} more, which `milena backup list` shows"));
    }
    (!parts.is_empty()).then(|| format!("restore points are consistent, except {}", parts.join("; and ")))
}

/// Returns the records that partitions have lost and that a restore point still has. Only the broker that takes
/// restore points returns any.
pub fn lost_records(broker: &Archiver) -> Vec<LostRecords> {
    let storage = broker.storage().filter(|_| runs_cluster_tasks(&broker.node));
    storage.map(|storage| storage.lost_records.lock().clone()).unwrap_or_default()
}

/// Returns how many topics have their records in the restore points, if the cluster is set up for backups and
/// leaves some out.
pub fn incomplete_backups(node: &Node) -> Option<BackupCoverage> {
    let has_bucket = node.has_bucket();
    if !has_bucket && !claim::has_had_bucket(node) {
        return None;
    }
    let catalog = describe(&node.view().image, &node.config());
    let (topics, tiered) = (catalog.topics.len(), catalog.topics_with_records());
    let is_incomplete = if has_bucket { tiered < topics } else { tiered > 0 };
    is_incomplete.then_some(BackupCoverage {
        topics,
        with_records: if has_bucket { tiered } else { 0 },
        has_bucket,
    })
}

fn detect_teardown(storage: &Storage, image: &ClusterImage) -> bool {
    storage.claimant.is_some() && storage.teardown.lock().observe(image, std::time::Instant::now())
}

fn supports_consistent_restore_points(broker: &Archiver) -> bool {
    broker.node.view().image.features().level(OBJECT_STORAGE) >= CONSISTENT_FEATURE_LEVEL
}

pub(super) fn supports_packs(node: &Node) -> bool {
    node.view().image.features().level(OBJECT_STORAGE) >= PACKS_FEATURE_LEVEL
}

/// Returns whether a partition has been placed, but no broker may serve it.
fn is_offline(image: &ClusterImage, topic: &Topic, partition: i32) -> bool {
    image.held.contains(&PartitionKey { topic_id: topic.id, partition })
        || topic.partition(partition).is_some_and(|state| state.leader.is_none())
}

async fn write_without_cut(storage: &Storage, broker: &Archiver) -> Result<(), String> {
    let mut catalog = describe(&broker.node.view().image, &broker.node.config());
    catalog.groups = offsets::fetch_all(broker).await?;
    catalog.write(&storage.bucket, now_ms()).await.map_err(|error| error.to_string())
}

/// Deletes expired restore points. Then updates `storage.unreferenced_topics`, the deleted topics that none
/// of the remaining restore points contains.
async fn expire(storage: &Storage, broker: &Archiver) -> Result<(), String> {
    let (node, mut points) = (&broker.node, storage.restore_points.lock().await);
    let brokers = if supports_consistent_restore_points(broker) {
        live_brokers(&node.view().image)
    } else {
        Vec::new()
    };
    let retention_ms = node.config().backup_retention_ms;
    let now_ms = expiry_now_ms(now_ms(), retention_ms);
    points
        .expire(&Brokers(broker), &brokers, now_ms, retention_ms)
        .await
        .map_err(|error| error.to_string())?;
    let topics = points.unreferenced_topics().await.map_err(|error| error.to_string())?;
    *storage.unreferenced_topics.lock() = topics;
    Ok(())
}

fn live_brokers(image: &ClusterImage) -> Vec<i32> {
    image.brokers.iter().filter(|(_, broker)| broker.alive).map(|(id, _)| *id).collect()
}

/// Gives the broker that takes a restore point access to the cluster's metadata, brokers and group offsets.
struct Brokers<'a>(&'a Archiver);

impl Brokers<'_> {
    /// Sends a frame with its length prefix to another broker, and returns the response.
    async fn exchange(&self, broker: i32, frame: Vec<u8>, timeout: Duration) -> Result<Bytes, String> {
        let frame = Bytes::from(frame).split_off(size_of::<u32>());
        tokio::select! {
            response = self.0.peers.ask_frame(broker, frame, timeout) => response.map_err(|error| error.to_string()),
            // Stop waiting once the metadata image shows the other broker as down. If its machine fails
            // without closing the connection, the request would otherwise delay restore points for the whole
            // timeout.
            Some(()) = self.0.node.wait_for(timeout, |view| view.image.live_broker(broker).is_none().then_some(())) => {
                Err("it is down".to_owned())
            }
        }
    }
}

impl Cluster for Brokers<'_> {
    fn metadata(&self) -> Result<ClusterMetadata, String> {
        let image = self.0.node.view().image.clone();
        if self.0.storage().is_some_and(|storage| detect_teardown(storage, &image)) {
            return Err("topics have just vanished, so the cluster may be being deleted".to_owned());
        }
        let catalog = describe(&image, &self.0.node.config());
        let mut metadata = ClusterMetadata { brokers: live_brokers(&image), catalog, ..Default::default() };
        for topic in image.topics.values() {
            let name = &*topic.name;
            let is_coordinator = name == OFFSETS_TOPIC || name == TRANSACTIONS_TOPIC;
            if !is_coordinator && !metadata.catalog.topics.get(name).is_some_and(|topic| topic.tiered) {
                continue;
            }
            for partition in 0..topic.partition_count() {
                if is_offline(&image, topic, partition) {
                    if is_coordinator {
                        return Err(format!(
                            "{name}-{partition} has no leader. Start any broker that is down"
                        ));
                    }
                } else if topic.partition(partition).is_none() {
                    metadata.unplaced.insert((topic.id, partition));
                } else if is_coordinator {
                    metadata.coordinators.insert((topic.id, partition));
                }
            }
        }
        Ok(metadata)
    }

    async fn ask(&self, broker: i32, question: &Request) -> Response {
        if broker == self.0.node.id {
            return answer_restore_point(self.0, question).await;
        }
        let timeout = if matches!(question, Request::Save(_)) { SAVE_TIMEOUT } else { STEP_TIMEOUT };
        let response = self
            .exchange(broker, question.encode(), timeout)
            .await
            .and_then(|frame| Response::decode(&frame).map_err(|error| error.to_string()))
            .unwrap_or_else(Response::Failed);
        // A broker with outdated metadata may lack commit markers.
        let image = self.0.node.view().image.clone();
        if let (Request::Mark(_), Response::Done(marked)) = (question, &response)
            && marked.iter().any(|led| {
                image.topic_by_id(led.topic_id).is_some_and(|topic| is_offline(&image, topic, led.partition))
            })
        {
            return Response::Failed("it has just lost the leadership of a partition".to_owned());
        }
        response
    }

    fn supports_packs(&self) -> bool {
        supports_packs(&self.0.node)
    }

    fn exception_delay_ms(&self) -> Option<u64> {
        Some(EXCEPTION_DELAY_MS)
    }

    async fn save_packed(&self, broker: i32, request: &packs::Request) -> packs::Response {
        if broker == self.0.node.id {
            return save_packed(self.0, request.clone()).await;
        }
        self.exchange(broker, request.encode(), SAVE_TIMEOUT)
            .await
            .and_then(|frame| packs::Response::decode(&frame).map_err(|error| error.to_string()))
            .unwrap_or_else(packs::Response::Failed)
    }

    async fn group_offsets(&self) -> Result<BTreeMap<String, GroupOffsets>, String> {
        offsets::fetch_all(self.0).await
    }

    fn now_ms(&self) -> i64 {
        now_ms()
    }
}

pub(super) fn describe(image: &ClusterImage, config: &BrokerConfig) -> Catalog {
    let settings = config.layers.start.with(&config.layers.all).all().clone();
    let tiering = topic_setting("remote.storage.enable");
    let describe_topic = |topic: &Arc<Topic>| {
        let tiered = tiering
            .is_some_and(|row| effective(row, &topic.config, &settings).trim().eq_ignore_ascii_case("true"));
        let (partitions, config) = (topic.partition_count(), topic.config.clone());
        (
            topic.name.to_string(),
            CatalogTopic {
                id: topic.id,
                partitions,
                replicas: topic.replicas,
                config,
                tiered,
                ..CatalogTopic::default()
            },
        )
    };
    let describe_user = |user: &Arc<User>| KafkaUserSpec {
        user_name: Some(user.name.to_string()),
        authentication: None,
        ..user.spec.clone()
    };
    Catalog {
        topics: image.topics.values().filter(|topic| !topic.is_internal()).map(describe_topic).collect(),
        group_settings: image.settings.groups.clone(),
        checks_rights: image.users.authorization.is_some(),
        users: image.users.objects.values().map(describe_user).collect(),
        quotas: image.users.quotas.as_ref().clone(),
        settings,
        ..Catalog::default()
    }
}
