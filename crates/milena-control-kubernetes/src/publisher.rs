//! Applies watch events, and publishes each new metadata image after it has been cached on disk.

mod members;
mod registrar;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use milena_control::cluster::ClusterImage;
use milena_crds::rollback::RollbackReport;
use parking_lot::Mutex;
use tokio::{
    sync::{oneshot, watch},
    task::block_in_place,
    time::{MissedTickBehavior, interval, sleep, sleep_until},
};
use tracing::{info, warn};

use super::{
    broker_identity::BrokerIdentity,
    catch_up::Versions,
    image_builder::ImageBuilder,
    lease::{Registered, Reporter, read_previous_lease, snapshots::StartupEvidence},
    metadata_cache::MetadataCache,
    mirror_plans::MirrorPlanCache,
    retention_guard::RetentionGuard,
    user_cache::UserCache,
    watches,
};
use members::Members;
use registrar::Registrar;

/// Time that startup waits for the API server before it falls back to the cached metadata.
const FIRST_IMAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between two images, so that a burst of changes is published as one.
const MIN_IMAGE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time between two passes without a watch event. Each pass retries a failed registration.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of watch events applied per iteration of the publishing loop.
const BATCH: usize = 1024;
/// Delay before a failed write of the cache is retried.
const CACHE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The start of the publisher's current write to the volumes, if there is one.
#[derive(Clone, Default)]
pub(crate) struct PendingSave(Arc<Mutex<Option<Instant>>>);

impl PendingSave {
    /// Runs a blocking write.
    fn run<T>(&self, save: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(Instant::now());
        let result = block_in_place(save);
        *self.0.lock() = None;
        result
    }

    /// Returns the duration of the current write, or zero.
    pub(crate) fn elapsed(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |begun| begun.elapsed())
    }
}

/// The task that publishes the metadata images of one cluster.
pub(crate) struct ImagePublisher {
    /// Builds images from watch events.
    pub builder: ImageBuilder,
    /// The on-disk cache of the newest metadata.
    pub memory: MetadataCache,
    /// Decides which retention configs apply.
    pub guard: RetentionGuard,
    /// Whether the API server has lost writes since `guard` last saw the resources.
    pub lost_writes: bool,
    /// This broker's latest report about restored resources.
    pub rollback: Arc<ArcSwap<RollbackReport>>,
    /// The on-disk cache of users.
    pub known_users: UserCache,
    /// The mirror plans that this broker acts on: the operator's instructions for each KafkaMirror.
    pub plans: MirrorPlanCache,
    /// The channel on which images are published.
    pub images: watch::Sender<Arc<ClusterImage>>,
    /// The `resourceVersion` that each watch has reached in the published image.
    pub versions: watch::Sender<Versions>,
    /// Reports partitions whose state in the API server is older than the cached state.
    pub reporter: Reporter,
    /// Input for the startup check whether the volumes were restored from a snapshot, or `None` if no check
    /// is pending. The check reads the broker's Lease, so it stays pending while the API server is down.
    pub unchecked: Option<StartupEvidence>,
    /// Whether the broker must acquire its Lease before it serves replicated partitions. This is set if
    /// startup found no witness file, which keeps a copy of the log end offsets outside the volume.
    ///
    /// If the volume is later restored from a snapshot, the next startup must notice that this process ran
    /// and may have acknowledged records. Without the witness file, only the Lease shows that (safety rule
    /// 3).
    pub needs_lease: bool,
    /// Whether the broker needs KafkaUsers and their credentials, because the KafkaCluster sets
    /// `spec.listeners` or `spec.authorization`. The KafkaCluster watch keeps this up to date.
    pub needs_users: Arc<AtomicBool>,
    /// Shows whether a volume blocks this task.
    pub pending_save: PendingSave,
    /// Notified when the first image is published.
    pub first: Option<oneshot::Sender<()>>,
}

impl ImagePublisher {
    /// Publishes metadata images forever. The Kubernetes client `client` runs the watches, and `writer` makes
    /// the writes that register this broker as a member of the cluster.
    pub(crate) async fn run(
        mut self,
        client: Client,
        writer: Client,
        place: BrokerIdentity,
        mut registered: watch::Receiver<Registered>,
    ) {
        self.builder.resume(&self.memory);
        let begun = Instant::now();
        let (restored, life) = (registered.clone(), registered.clone());
        let (mut members, mut registrar) = (Members::new(place.clone()), Registrar::new(writer, &place));
        let mut changes =
            watches::changes(&client, &place, restored, self.needs_users.clone()).ready_chunks(BATCH);
        let mut seen: Option<Arc<ClusterImage>> = None;
        let (mut patient, mut registering, mut restores) = (true, true, 0);
        let behind = self.memory.behind();
        let mut retry = interval(CACHE_RETRY_DELAY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut again = false;
            tokio::select! {
                chunk = changes.next() => {
                    let Some(chunk) = chunk else { return };
                    let gone_back = registered.borrow().restores;
                    if gone_back != restores {
                        // etcd was restored from a backup, so the watches list all objects again. Mark the
                        // metadata image as incomplete before applying any of the listed objects, so that it
                        // is not published until the lists have finished.
                        (restores, seen) = (gone_back, None);
                        self.builder.start_relist();
                        self.lost_writes = true;
                    }
                    for change in chunk {
                        members.apply_change(&change);
                        self.builder.apply_change(change);
                    }
                }
                () = sleep(IDLE_INTERVAL) => {}
                _ = retry.tick(), if behind.load(Ordering::Acquire) || self.plans.is_behind() || self.unchecked.is_some() => again = true,
                () = sleep_until((begun + FIRST_IMAGE_TIMEOUT).into()), if patient => {
                    patient = false;
                    self.publish_cached_image(place.broker);
                }
                changed = registered.changed(), if registering => {
                    let epoch = registered.borrow_and_update().epoch;
                    if let Some(epoch) = epoch {
                        self.pending_save.run(|| self.memory.remember_epoch(epoch));
                    }
                    registering = changed.is_ok();
                }
            }
            if !self.builder.is_complete() {
                continue;
            }
            // Before acting on partition states from the API server, check whether the volume was restored
            // from a snapshot. A restored volume lacks the latest records, but the states may still list this
            // broker in the ISR (safety rule 3).
            if let Some(found) = self.unchecked {
                let Some(left) = read_previous_lease(&client, &place).await else { continue };
                if found.detect_stale_data(left.as_ref(), Timestamp::now()).is_some() {
                    // The volume may have been restored from a snapshot, so publish no metadata image. The
                    // thread that renews the Lease detects the restore too, and stops the broker.
                    self.reporter.compared(self.memory.older(), restores);
                    continue;
                }
                self.lost_writes |= found.is_rolled_back(left.as_ref());
                self.unchecked = None;
            }
            let image = members.confirm(self.builder.image());
            let epoch = life.borrow().epoch;
            if let Some(unwritten) = epoch.and_then(|epoch| members.unwritten(&image, epoch)) {
                registrar.write(unwritten);
            }
            again |= self.guard.observe(self.builder.resources(), std::mem::take(&mut self.lost_writes));
            let has_changed = again || seen.as_ref().is_none_or(|seen| differ(seen, &image));
            if has_changed {
                let published = self.pending_save.clone().run(|| self.remember(&image, &place));
                self.reporter.compared(self.memory.older(), restores);
                self.reporter.forget_deletions(&image, |topic, uid| self.builder.is_leaving(topic, uid));
                self.needs_lease &= epoch.is_none();
                if self.waits_for_lease(&published, place.broker) {
                    continue;
                }
                self.publish(published);
                seen = Some(image);
            }
            self.versions.send_replace(self.builder.versions());
            if has_changed {
                sleep(MIN_IMAGE_INTERVAL).await;
            }
        }
    }

    /// Saves an image, reports restored resources, and returns the metadata that the broker may act on.
    fn remember(&mut self, image: &ClusterImage, place: &BrokerIdentity) -> Arc<ClusterImage> {
        self.guard.forget_topics(image, |id| self.memory.has_topic(id));
        self.memory.remember_history(self.guard.history());
        let published = self.memory.remember(&self.guard.apply(image, place.broker));
        let (before, mut report) =
            (self.rollback.load(), self.guard.report(|id| self.memory.is_lost(id, image)));
        report.shrunk = self.memory.shrunk_topics(image);
        report.clean_generations.clone_from(&before.clean_generations);
        if report.number > before.number || report.missing.len() > before.missing.len() {
            for (_, reason, message) in report.conditions(&place.namespace, &place.cluster) {
                warn!(reason, "{message}");
            }
        }
        self.reporter.report_rollback(report.annotation());
        self.rollback.store(Arc::new(report));
        published
    }

    /// Returns whether the broker must acquire its Lease before it acts on the metadata image (see
    /// `needs_lease`). Acquiring the Lease first protects a partition's other replicas if this broker later
    /// loses data. A broker that hosts only single-replica partitions therefore does not wait.
    fn waits_for_lease(&self, image: &ClusterImage, broker: i32) -> bool {
        self.needs_lease && replicates(image, broker)
    }

    /// Publishes the cached metadata, if there is any and no image has been published yet.
    fn publish_cached_image(&mut self, broker: i32) {
        if self.first.is_none() {
            return;
        }
        match self.memory.resume() {
            Some(image) if self.waits_for_lease(&image, broker) => {
                warn!(
                    "waiting for the API server: this broker must take its Lease before it replicates again"
                )
            }
            Some(image) => {
                let Some(image) = self.known_users.add_to(&image) else {
                    return warn!("waiting for the API server: this broker cannot read its cached ACLs");
                };
                warn!(
                    topics = image.topics.len(),
                    "cannot load the metadata from the API server; starting from cached metadata"
                );
                self.publish(Arc::new(image));
            }
            // This is not a warning, because the watches already log one if the API server is down or keeps
            // rejecting their requests.
            None => info!("waiting for the API server: this broker has no usable cached metadata"),
        }
    }

    fn publish(&mut self, image: Arc<ClusterImage>) {
        let image = self.pending_save.run(|| self.plans.admit(image));
        if let Some(first) = self.first.take() {
            info!(topics = image.topics.len(), brokers = image.brokers.len(), "loaded cluster metadata");
            self.images.send_replace(image);
            // The receiver is gone if startup was canceled.
            let _ = first.send(());
        } else {
            self.images.send_replace(image);
        }
    }
}

/// Returns whether `broker` hosts a partition that has other replicas.
pub(crate) fn replicates(image: &ClusterImage, broker: i32) -> bool {
    let mut states = image.topics.values().flat_map(|topic| topic.partitions.iter().flatten());
    states.any(|state| state.replicas.len() > 1 && state.replicas.contains(&broker))
}

/// Returns whether two images differ. Compares pointers, so unchanged parts cost nothing.
fn differ(one: &ClusterImage, other: &ClusterImage) -> bool {
    !(one.topics.ptr_eq(&other.topics)
        && one.brokers.ptr_eq(&other.brokers)
        && one.deleted.ptr_eq(&other.deleted)
        && one.known.ptr_eq(&other.known)
        && one.soft_deleted.ptr_eq(&other.soft_deleted)
        && one.held.ptr_eq(&other.held)
        && Arc::ptr_eq(&one.settings, &other.settings)
        && Arc::ptr_eq(&one.users, &other.users)
        && Arc::ptr_eq(&one.mirrors, &other.mirrors)
        && Arc::ptr_eq(&one.zones, &other.zones)
        && one.cluster_id == other.cluster_id)
}
