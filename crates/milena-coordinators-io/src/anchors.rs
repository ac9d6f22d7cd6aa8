//! Updates the transactions that wait for a mirror's source when a mirror is created, cut over or deleted, or
//! changes its transactional ids. The mirror's own task cannot do this, because it may not be running.

use std::{sync::Arc, time::Duration};

use milena_control::cluster::ClusterImage;
use milena_coordinators::transactions::{Mirroring, Topics};
use milena_crds::{
    mirror::{MirrorPlan, MirrorPlans, Phase},
    names,
};
use milena_reasons::{BrokerCondition, Reason, condition_type::TRANSACTIONS};
use tokio::time::sleep;
use tracing::warn;

use super::{Coordinators, TransactionCoordinator, shard::Shard};

/// Delay before another update if a pending write kept the last update from finishing.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of transactional ids that a message names.
const NAMED_IDS: usize = 10;

/// Returns the name of a mirror from whose source one of these partitions takes its records and markers.
pub fn followed_mirror(image: &ClusterImage, partitions: &Topics) -> Option<Arc<str>> {
    partitions.iter().find_map(|(name, indexes)| {
        let topic = image.topic(name)?;
        indexes.iter().find_map(|index| topic.partition(*index)?.mirror.clone())
    })
}

fn source_serves(plan: &MirrorPlan) -> bool {
    !matches!(plan.phase, Phase::Here | Phase::Returning)
}

/// Returns the mirror whose source coordinates a transactional id.
pub(super) fn proxying<'a>(plans: &'a MirrorPlans, id: &str) -> Option<&'a MirrorPlan> {
    plans.values().find(|plan| source_serves(plan) && plan.transactional_ids.matches(id))
}

/// Returns how a transactional id relates to the mirrors. `before` has the plans of the last complete update.
fn mirroring(before: &MirrorPlans, image: &ClusterImage, id: &str) -> Mirroring {
    let before = proxying(before, id);
    let mut selecting = image.mirrors.values().filter(|plan| plan.transactional_ids.matches(id)).peekable();
    let is_confirmed = |plan: &MirrorPlan| {
        !plan.without_source
            && before.is_some_and(|before| before.name == plan.name && before.uid == plan.uid)
    };
    if proxying(&image.mirrors, id).is_some() {
        if before.is_some() { Mirroring::Running } else { Mirroring::Started }
    } else if image.from_cache {
        // A metadata image from the on-disk cache may lack the mirrors.
        Mirroring::Running
    } else if selecting.peek().is_none() {
        Mirroring::Absent
    } else if selecting.any(is_confirmed) {
        Mirroring::CutOver
    } else {
        Mirroring::CutOverUnconfirmed
    }
}

/// Updates the coordinator's transactions, and returns the task that does so after each metadata change. The
/// first update is not part of the task, so that it precedes the timeouts of a newly loaded coordinator.
pub(super) fn follow_mirrors(
    coordinators: Arc<Coordinators>,
    shard: Arc<Shard<TransactionCoordinator>>,
) -> impl Future<Output = ()> {
    let (mut views, mut before) = (coordinators.node.view_changes(), Arc::<MirrorPlans>::default());
    let mut is_done = update(&coordinators, &shard, &mut before);
    async move {
        loop {
            if !is_done || views.changed().await.is_err() {
                sleep(RETRY_DELAY).await;
            }
            is_done = update(&coordinators, &shard, &mut before);
        }
    }
}

/// Returns false if the update must be repeated.
fn update(
    coordinators: &Coordinators,
    shard: &Shard<TransactionCoordinator>,
    before: &mut Arc<MirrorPlans>,
) -> bool {
    let image = coordinators.node.view().image.clone();
    let is_local = |name: &str| {
        let plan = image.topic(name).and_then(|topic| image.mirrors.get(topic.mirror.as_deref()?));
        !names::is_internal(name) && !plan.is_some_and(source_serves)
    };
    let plans: &MirrorPlans = before;
    let updated = shard.act(|coordinator, now_ms, effects| {
        let is_done = coordinator.update_anchors(
            |id| mirroring(plans, &image, id),
            |partitions| partitions.keys().any(|name| is_local(name)),
            |partitions| followed_mirror(&image, partitions).is_some(),
            now_ms,
            effects,
        );
        is_done.then(|| ids_without_mirror(coordinator, &image))
    });
    let Ok(Some(ids)) = updated else { return false };
    if !ids.is_empty() && *before != image.mirrors {
        warn!("{}", describe_missing_mirror(&ids));
    }
    before.clone_from(&image.mirrors);
    true
}

/// Returns the transactional ids whose transaction waits for a mirror that was deleted or now excludes them.
fn ids_without_mirror(coordinator: &TransactionCoordinator, image: &ClusterImage) -> Vec<Arc<str>> {
    let waiting = coordinator.list_waiting().filter(|(id, one)| {
        let state = mirroring(&image.mirrors, image, id);
        state == Mirroring::Absent || (one.is_in_doubt && state != Mirroring::Running)
    });
    waiting.map(|(id, _)| id.clone()).collect()
}

fn describe_missing_mirror(ids: &[Arc<str>]) -> String {
    let named: Vec<&str> = ids.iter().take(NAMED_IDS).map(|id| &**id).collect();
    let more = if ids.len() > NAMED_IDS { " and others" } else { "" };
    format!(
        "the transactions of these transactional ids may have been committed at a mirror's source, but no KafkaMirror \
         proxies the ids anymore, so read_committed consumers and producers wait: {}{more}. Re-create the \
         KafkaMirror, or add the ids to its spec.transactionalIds, until the transactions have ended",
        named.join(", ")
    )
}

impl Coordinators {
    /// Returns a condition if transactions on this broker wait for a mirror that no longer proxies them.
    pub fn missing_mirror_condition(&self) -> Option<BrokerCondition> {
        let (image, mut ids) = (self.node.view().image.clone(), Vec::<Arc<str>>::new());
        self.transactions.act_on_each(&mut |here, _, _| ids.extend(ids_without_mirror(here, &image)));
        ids.sort();
        (!ids.is_empty()).then(|| BrokerCondition {
            broker: self.node.id,
            kind: TRANSACTIONS.to_owned(),
            reason: Reason::MirrorMissing.to_string(),
            message: describe_missing_mirror(&ids),
        })
    }
}
