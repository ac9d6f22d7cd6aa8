//! Follows the watches, and shows the broker each new picture once it is remembered on disk.

mod members;
mod registrar;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use milena_control::cluster::ClusterImage;
use tokio::{
    sync::{oneshot, watch},
    task::block_in_place,
    time::{MissedTickBehavior, interval, sleep, sleep_until},
};
use tracing::{info, warn};

use super::{
    catch_up::Versions,
    known_users::KnownUsers,
    lease::{Registered, Reporter, left_behind, snapshots::Found},
    memory::Memory,
    picture::Picture,
    place::Place,
    plans::KnownPlans,
    watches,
};
use members::Members;
use registrar::Registrar;

/// A start waits so long for the API server before it goes by what is remembered.
const FIRST_PICTURE_TIMEOUT: Duration = Duration::from_secs(2);
/// Two pictures lie so far apart at least: what comes together is shown together.
const MIN_PICTURE_INTERVAL: Duration = Duration::from_millis(10);
/// Most changes that are taken in at a time.
const BATCH: usize = 1024;
/// What could not be kept on disk is tried again after so long.
const REMEMBER_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Follows one cluster.
pub struct Follower {
    /// What is seen.
    pub picture: Picture,
    /// What was seen.
    pub memory: Memory,
    /// Who was seen.
    pub known_users: Option<KnownUsers>,
    /// The plans of mirrors that are acted on.
    pub plans: KnownPlans,
    /// Where pictures are shown.
    pub images: watch::Sender<Arc<ClusterImage>>,
    /// How far each watch has been applied to the published image.
    pub versions: watch::Sender<Versions>,
    /// Told of what was shown and is older than what is remembered.
    pub reporter: Reporter,
    /// What the start found, until the Lease has shown that it is no snapshot: the API server was away then.
    pub unchecked: Option<Found>,
    /// Whether replicated partitions must wait until this process holds the Lease. Without a witness, only the Lease can tell
    /// a later start that this process has acknowledged records (rule 3).
    pub needs_lease: bool,
    /// Whether the KafkaCluster needs users and Secrets. The watches keep it up to date.
    pub needs_users: Arc<AtomicBool>,
    /// Told once the first picture is shown.
    pub first: Option<oneshot::Sender<()>>,
}

impl Follower {
    /// Follows for ever. `client` watches, `writer` registers this broker among the members.
    pub async fn run(
        mut self,
        client: Client,
        writer: Client,
        place: Place,
        mut registered: watch::Receiver<Registered>,
    ) {
        let begun = Instant::now();
        let (restored, life) = (registered.clone(), registered.clone());
        let (mut members, mut registrar) = (Members::new(place.clone()), Registrar::new(writer, &place));
        let mut changes =
            watches::changes(&client, &place, restored, self.needs_users.clone()).ready_chunks(BATCH);
        let mut seen: Option<Arc<ClusterImage>> = None;
        let (mut patient, mut registering, mut restores) = (true, true, 0);
        let behind = self.memory.behind();
        let mut retry = interval(REMEMBER_RETRY_DELAY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut again = false;
            let judgement = self.picture.next_judgement().saturating_sub(begun.elapsed());
            tokio::select! {
                chunk = changes.next() => {
                    let Some(chunk) = chunk else { return };
                    let gone_back = registered.borrow().restores;
                    if gone_back != restores {
                        // Before anything is taken in that is listed anew.
                        (restores, seen) = (gone_back, None);
                        self.picture.list_anew();
                    }
                    let now = begun.elapsed();
                    for change in chunk {
                        members.apply_change(&change);
                        self.picture.apply_change(change, now);
                    }
                }
                () = sleep(judgement) => {}
                _ = retry.tick(), if behind.load(Ordering::Acquire) || self.plans.is_behind() || self.unchecked.is_some() => again = true,
                () = sleep_until((begun + FIRST_PICTURE_TIMEOUT).into()), if patient => {
                    patient = false;
                    self.go_by_memory(place.broker);
                }
                changed = registered.changed(), if registering => {
                    let epoch = registered.borrow_and_update().epoch;
                    if let Some(epoch) = epoch {
                        block_in_place(|| self.memory.remember_epoch(epoch));
                    }
                    registering = changed.is_ok();
                }
            }
            self.picture.judge_brokers(begun.elapsed());
            if !self.picture.is_complete() {
                continue;
            }
            // Newer states may name this generation for records that a snapshot lacks (rule 3).
            if let Some(found) = self.unchecked {
                let Some(left) = left_behind(&client, &place).await else { continue };
                if found.judge(left.as_ref(), Timestamp::now()).is_some() {
                    // The registration finds the same, and ends this life.
                    self.reporter.compared(self.memory.older(), restores);
                    continue;
                }
                self.unchecked = None;
            }
            let image = members.confirm(self.picture.image());
            let epoch = life.borrow().epoch;
            if let Some(unwritten) = epoch.and_then(|epoch| members.unwritten(&image, epoch)) {
                registrar.write(unwritten);
            }
            let has_changed = again || seen.as_ref().is_none_or(|seen| differ(seen, &image));
            if has_changed {
                let shown = block_in_place(|| self.memory.remember(&image));
                self.reporter.compared(self.memory.older(), restores);
                self.reporter.forget_deletions(|topic, uid| self.picture.is_leaving(topic, uid));
                self.needs_lease &= epoch.is_none();
                if self.waits_for_lease(&shown, place.broker) {
                    continue;
                }
                self.show(shown);
                seen = Some(image);
            }
            self.versions.send_replace(self.picture.versions());
            if has_changed {
                sleep(MIN_PICTURE_INTERVAL).await;
            }
        }
    }

    /// Returns whether the broker must not act on the image yet. A partition with one replica has no other copy to protect.
    fn waits_for_lease(&self, image: &ClusterImage, broker: i32) -> bool {
        let mut states = image.topics.values().flat_map(|topic| topic.partitions.iter().flatten());
        self.needs_lease && states.any(|state| state.replicas.len() > 1 && state.replicas.contains(&broker))
    }

    /// Goes by what is remembered, if nothing was seen yet and there is something.
    fn go_by_memory(&mut self, broker: i32) {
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
                warn!(
                    topics = image.topics.len(),
                    "the API server is not reached: going by what this broker knew before it stopped"
                );
                let with_users = |known: &KnownUsers| Arc::new(known.add_to(&image));
                self.show(self.known_users.as_ref().map_or_else(|| image.clone(), with_users));
            }
            // The watches warn if the API server is down or keeps refusing them.
            None => info!("waiting for the API server: this broker has no usable cached metadata"),
        }
    }

    fn show(&mut self, image: Arc<ClusterImage>) {
        let image = block_in_place(|| self.plans.admit(image));
        if let Some(first) = self.first.take() {
            info!(topics = image.topics.len(), brokers = image.brokers.len(), "the cluster is known");
            self.images.send_replace(image);
            // The receiver is gone where the start was given up.
            let _ = first.send(());
        } else {
            self.images.send_replace(image);
        }
    }
}

/// Whether two pictures differ, by what they share: no cost for what did not change.
fn differ(one: &ClusterImage, other: &ClusterImage) -> bool {
    !(one.topics.ptr_eq(&other.topics)
        && one.brokers.ptr_eq(&other.brokers)
        && one.deleted.ptr_eq(&other.deleted)
        && one.known.ptr_eq(&other.known)
        && one.away.ptr_eq(&other.away)
        && one.held.ptr_eq(&other.held)
        && Arc::ptr_eq(&one.settings, &other.settings)
        && Arc::ptr_eq(&one.users, &other.users)
        && Arc::ptr_eq(&one.mirrors, &other.mirrors)
        && Arc::ptr_eq(&one.zones, &other.zones)
        && one.cluster_id == other.cluster_id)
}
