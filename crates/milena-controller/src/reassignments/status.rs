//! Reports the progress of drains, joins and requested rebalances.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::names;
use milena_crds::topic::requests::plain;
use milena_reasons::Reason;

use super::{Job, PREVIEW, Phase, Reassignments, START, replica_counts};
use crate::cluster_view::ClusterView;
use crate::disk_usage::MAX_DISK_PERCENT;
use crate::load_balancing::bytes;
use crate::placement::Availability;

/// The state of a requested rebalance, for a KafkaCluster condition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RebalanceStatus {
    /// The condition's reason.
    pub reason: Reason,
    /// The condition's message.
    pub message: String,
    /// The value of the annotation, once the rebalance has finished. The caller must then remove it.
    pub completed: Option<String>,
}

impl Reassignments {
    /// Returns the number of replicas that still have to move, excluding running reassignments. It is an
    /// estimate until there is a plan.
    pub(crate) fn replicas_to_move(&self, view: &ClusterView<'_>) -> usize {
        let (leaving, staying) = replica_counts(view);
        if let Some(Job { phase: Phase::Moving, queue: Some(queue), .. }) = &self.job {
            return queue.replicas().max(leaving);
        }
        let share = staying / view.cluster.eligible_brokers().count().max(1);
        let joining = view.cluster.eligible_brokers().filter(|id| !self.settled.contains(id));
        leaving + joining.map(|id| share.saturating_sub(view.chunks.load().share(id).replicas)).sum::<usize>()
    }

    /// Returns the brokers that a drain may be waiting for.
    pub(crate) fn unavailable_receivers(&self) -> BTreeSet<i32> {
        let brokers = self.job.iter().filter(|job| job.basis.scope.drain).flat_map(|job| &job.basis.brokers);
        brokers
            .filter(|(_, availability, ..)| *availability != Availability::Up)
            .map(|(id, ..)| *id)
            .collect()
    }

    /// Returns the state of the requested rebalance. `running` is the number of running reassignments.
    pub(crate) fn rebalance_status(&self, running: usize) -> Option<RebalanceStatus> {
        let (request, annotation) = (self.request.as_deref()?, names::REBALANCE);
        let status = |reason, message| Some(RebalanceStatus { reason, message, completed: None });
        if !matches!(plain(request), PREVIEW | START) {
            return status(
                Reason::InvalidRebalance,
                format!("set the annotation {annotation} to {PREVIEW} or {START}"),
            );
        }
        let job = self.job.as_ref().filter(|job| job.basis.request == self.request);
        let Some(Job { phase, queue: Some(queue), .. }) = job else {
            let message = "the plan is computed once all brokers are up, none is joining or being drained, and the \
                           cluster is neither paused nor being restored";
            return status(Reason::RebalancePending, message.to_owned());
        };
        let size = bytes(queue.bytes().unsigned_abs());
        let work = format!(
            "change {} partitions and copy {} replicas ({size})",
            queue.partitions(),
            queue.replicas()
        );
        if plain(request) == PREVIEW {
            let message =
                format!("a rebalance would {work}; to run it, set the annotation {annotation} to {START}");
            status(Reason::RebalancePreview, message)
        } else if matches!(phase, Phase::Done) && running == 0 {
            let message = "the rebalance has finished".to_owned();
            Some(RebalanceStatus { reason: Reason::Rebalanced, message, completed: self.request.clone() })
        } else {
            status(
                Reason::Rebalancing,
                format!("{running} partitions are moving; the rebalance has yet to {work}"),
            )
        }
    }
}

/// Explains that replicas do not fit, given the missing bytes by broker. Returns `None` if none are missing.
pub(crate) fn describe_missing_space(missing: &BTreeMap<i32, i64>) -> Option<String> {
    let total = missing.values().copied().reduce(i64::saturating_add)?;
    let brokers: Vec<String> = missing.keys().map(i32::to_string).collect();
    Some(format!(
        "the replicas do not fit: broker {} would need {} more free space to stay below {MAX_DISK_PERCENT}% disk \
         usage. Expand the volumes, add brokers in the same zone, or delete data",
        brokers.join(", "),
        bytes(total.unsigned_abs())
    ))
}
