//! Upgrades the broker image. An upgrade waits for a maintenance window and until few enough other clusters
//! are upgrading. It starts with one broker, and rolls back if that broker does not get in sync. A return to an
//! earlier image waits for no window. A hibernated cluster wakes on its last good image, and upgrades afterward.

mod decide;
mod windows;

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_crds::cluster::Hibernation;
use milena_crds::names;
use milena_reasons::Reason;
use milena_reasons::condition_type::UPGRADED;

use super::stateful_sets::{self, StatefulSets};
use super::status::FalseCondition;
use super::validate::ResolvedCluster;
use super::{Observed, POLL_INTERVAL, build};
use crate::context::Context;
use crate::error::Error;
use crate::upgrade_slots::UpgradeSlot;

use decide::{BrokerCounts, Progress, UpgradeTarget};

pub(crate) use decide::Images;
pub(crate) use windows::Windows;

/// Polling interval outside the maintenance windows.
const WINDOW_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Upgrade state that is kept in memory between reconciles. An operator restart loses it, which restarts the
/// timeout for the first upgraded broker to get in sync.
#[derive(Default)]
pub(crate) struct UpgradeState {
    slot: Option<UpgradeSlot>,
    /// When the operator started waiting for a broker with the new image to get in sync. `None` if it is not
    /// waiting.
    waits_since: Option<Instant>,
}

/// The state of an upgrade.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The `Upgraded` condition.
    pub note: Option<FalseCondition>,
    /// Whether the upgrade has started but is suspended, so that no further broker may restart.
    pub is_suspended: bool,
    /// Delay until the next reconcile if no event arrives.
    pub next_check: Option<Duration>,
}

/// Advances the upgrade: chooses the broker image that the pod templates must use now, and stores it in
/// `cluster.record`.
pub(crate) async fn step(
    context: &Context,
    observed: &Observed,
    cluster: &mut ResolvedCluster,
    before: &Images,
    saved: &mut UpgradeState,
) -> Result<Outcome, Error> {
    if observed.cluster.hibernation() != Hibernation::Awake
        && let Some(images) = before.reverted()
    {
        *saved = UpgradeState::default();
        let note = (images.current != cluster.wanted_image).then(|| FalseCondition {
            type_: UPGRADED,
            reason: Reason::Hibernated,
            message: format!(
                "the cluster wakes on {}; the upgrade to {} waits until then",
                images.current, cluster.wanted_image
            ),
        });
        cluster.record.images = images;
        return Ok(Outcome { note, ..Outcome::default() });
    }
    let brokers = match before.is_upgrading() {
        true => {
            let pods = stateful_sets::list_pods(context, &cluster.namespace, &cluster.name).await?;
            count_brokers(cluster, &pods, &before.current)
        }
        false => BrokerCounts { wanted: cluster.pools.pods.len(), ..BrokerCounts::default() },
    };
    saved.waits_since =
        (brokers.in_sync < brokers.taken).then(|| saved.waits_since.unwrap_or_else(Instant::now));
    let timeout = Duration::from_secs(cluster.upgrade.sync_timeout_seconds.into());
    let target = UpgradeTarget {
        image: &cluster.wanted_image,
        retry: observed.cluster.annotations().get(names::RETRY_UPGRADE).map(String::as_str),
        is_overdue: saved.waits_since.is_some_and(|since| since.elapsed() >= timeout),
        has_served: has_served(&observed.sets),
    };
    let mut slot = None;
    let (images, progress) = decide::decide(before, &target, brokers, || {
        let closed = wait_for_window(cluster).filter(|_| !before.is_rollback_to(target.image));
        let taken = closed.map_or_else(|| acquire_slot(context, cluster, saved.slot.take()), Err);
        taken.map(|taken| slot = Some(taken)).err()
    });
    saved.slot = slot;
    if images.current != before.current {
        saved.waits_since = None;
    }
    let outcome = Outcome {
        is_suspended: matches!(progress, Progress::Waiting(_)) && images.is_upgrading(),
        next_check: match &progress {
            Progress::Done | Progress::RolledBack => None,
            Progress::Waiting((reason, _)) if *reason == Reason::WaitingForWindow => {
                Some(WINDOW_CHECK_INTERVAL)
            }
            _ => Some(POLL_INTERVAL),
        },
        note: describe(cluster, &images, progress, brokers),
    };
    cluster.record.images = images.with_history_of(before);
    Ok(outcome)
}

/// Returns whether at least one broker is ready and all pods use the current templates.
fn has_served(sets: &StatefulSets) -> bool {
    sets.are_observed() && !sets.have_old_pods() && sets.total("readyReplicas") > 0
}

/// Counts brokers by the image annotation of their pods, because a webhook may have rewritten the container's
/// registry.
fn count_brokers(cluster: &ResolvedCluster, pods: &[Pod], image: &str) -> BrokerCounts {
    let mut brokers = BrokerCounts::default();
    for name in
        cluster.pools.wanted.iter().flat_map(|pool| pool.ids.clone().map(|id| names::pod(&pool.set, id)))
    {
        let pod = pods.iter().find(|pod| pod.name_any() == name);
        // Count a pod that does not exist as having the new image. It will be created with that image, unless
        // an admission controller rejects it.
        let has_it =
            pod.is_none_or(|pod| pod.annotations().get(build::IMAGE).is_some_and(|has| has == image));
        brokers.wanted += 1;
        brokers.taken += usize::from(has_it);
        brokers.in_sync += usize::from(has_it && pod.is_some_and(stateful_sets::is_ready));
    }
    brokers
}

fn wait_for_window(cluster: &ResolvedCluster) -> Option<decide::Wait> {
    let opens = cluster.windows.next_opening(Timestamp::now())?;
    Some((Reason::WaitingForWindow, format!("the next window in spec.upgrade.windows opens {opens}")))
}

fn acquire_slot(
    context: &Context,
    cluster: &ResolvedCluster,
    held: Option<UpgradeSlot>,
) -> Result<UpgradeSlot, decide::Wait> {
    let (name, most) = (format!("{}/{}", cluster.namespace, cluster.name), cluster.upgrade.max_clusters);
    held.map_or_else(|| context.upgrade_slots.take(name, most), Ok).map_err(|others| {
        (
            Reason::WaitingForOtherClusters,
            format!(
                "spec.upgrade.maxClusters is {most}, and these clusters are upgrading: {}",
                others.join(", ")
            ),
        )
    })
}

fn describe(
    cluster: &ResolvedCluster,
    images: &Images,
    progress: Progress,
    brokers: BrokerCounts,
) -> Option<FalseCondition> {
    let (image, seconds) = (&cluster.wanted_image, cluster.upgrade.sync_timeout_seconds);
    let former = images.good.as_deref().unwrap_or_default();
    let (reason, message) = match progress {
        Progress::Done => return None,
        Progress::Waiting((reason, why)) => (reason, format!("waiting to upgrade to {image}: {why}")),
        Progress::FirstBroker => (
            Reason::FirstBroker,
            format!(
                "upgrading one broker to {image} first; it is rolled back to {former} if it is not in sync \
                 within {seconds} s"
            ),
        ),
        Progress::Rolling => (
            Reason::Upgrading,
            format!("{} of {} brokers run {image} and are in sync", brokers.in_sync, brokers.wanted),
        ),
        Progress::RolledBack => (
            Reason::RolledBack,
            format!(
                "rolled back to {former}, because the first broker with {image} was not in sync within \
                 {seconds} s. Set a different image, or retry: kubectl -n {} annotate --overwrite kafkacluster {} \
                 {}=\"$(date)\"",
                cluster.namespace,
                cluster.name,
                names::RETRY_UPGRADE
            ),
        ),
    };
    Some(FalseCondition { type_: UPGRADED, reason, message })
}
