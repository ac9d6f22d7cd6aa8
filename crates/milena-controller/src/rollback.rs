//! Applies the brokers' reports about restored resources (safety rule 25).

use k8s_openapi::jiff::SignedDuration;
use milena_crds::cluster::Hibernation;
use milena_crds::configs::{Config, retention::UNCLEAN_ELECTION};
use milena_crds::partition::PartitionState;
use milena_crds::rollback::{CLUSTER, RollbackReport};
use uuid::Uuid;

use crate::controller::{Controller, Inputs, Planner};
use crate::election::ElectionReason;
use crate::writes::Writes;

impl Controller {
    /// Applies the brokers' combined report. `is_incomplete` is true while some broker has not compared the
    /// resources with its own state. No topic expires until then.
    pub fn apply_rollback_report(&mut self, mut report: RollbackReport, is_incomplete: bool) {
        // A broker that is down still lists the topics that were brought back since.
        report.missing.retain(|id, _| {
            !self.inputs.ids.contains_key(id) || self.inputs.chunks.deleted().get(*id).is_some()
        });
        report.shrunk.retain(|id, (_, count)| {
            self.inputs.ids.contains_key(id)
                && usize::try_from(*count).is_ok_and(|count| self.inputs.chunks.partitions(*id).len() < count)
        });
        if report.kept != self.inputs.rollback.kept || report.unlisted != self.inputs.rollback.unlisted {
            // An unclean election may be allowed now.
            self.planner.dirty_chunks.extend(self.inputs.chunks.objects().keys());
        }
        (self.inputs.rollback, self.inputs.awaits_rollback_reports) = (report, is_incomplete);
    }

    /// Returns the brokers' combined report.
    #[must_use]
    pub fn rollback_report(&self) -> &RollbackReport {
        &self.inputs.rollback
    }
}

impl Planner {
    /// Returns whether a topic without a KafkaTopic must not expire. The resources may come from a backup, after
    /// which a user restored that topic.
    pub(crate) fn is_expiry_suspended(&self, inputs: &Inputs, topic: Uuid) -> bool {
        inputs.cluster.as_ref().is_none_or(|cluster| cluster.paused || cluster.restored.is_some())
            || inputs.hibernation() != Hibernation::Awake
            || inputs.chunks.deleted().get(topic).is_some_and(|deleted| deleted.topic.asleep_since.is_some())
            || inputs.awaits_rollback_reports
            || inputs.rollback.may_be_missing(topic)
            || (inputs.rollback.rolled_back && self.orphans.contains_key(&topic))
    }
}

impl Inputs {
    /// Returns whether only restored resources enable unclean elections for a topic with this config.
    pub(crate) fn is_unclean_election_withheld(&self, topic: Uuid, config: &Config) -> bool {
        let kept = |id: Uuid| self.rollback.kept.get(&id).map(|kept| &kept.config);
        let inherited = kept(CLUSTER).filter(|_| !config.contains_key(UNCLEAN_ELECTION));
        kept(topic).unwrap_or(&self.rollback.unlisted).contains_key(UNCLEAN_ELECTION)
            || inherited.is_some_and(|config| config.contains_key(UNCLEAN_ELECTION))
    }

    /// Returns how long soft-deleted topics can be restored.
    pub(crate) fn soft_delete_retention(&self) -> SignedDuration {
        let configured = self.cluster.as_ref().map(|cluster| cluster.deleted_kept).unwrap_or_default();
        let kept = self.rollback.kept.get(&CLUSTER).and_then(|kept| {
            kept.config.get("milena.deleted.topics.retention.ms")?.as_str().trim().parse().ok()
        });
        configured.max(SignedDuration::from_millis(kept.unwrap_or(0)))
    }

    /// Deletes the topics that only brokers know, if an administrator has asked for that.
    pub(crate) fn drop_lost_topics(&self, writes: &mut Writes<'_>) {
        for id in self.cluster.iter().flat_map(|cluster| &cluster.drop) {
            if self.rollback.missing.contains_key(id) && !self.ids.contains_key(id) && !writes.is_deleted(*id)
            {
                writes.delete(*id);
            }
        }
    }

    /// Returns the reason to report for an election from the state `before`. A recovery election loses nothing
    /// if a member had stopped cleanly, and got a new log generation only because its Lease does not show that.
    pub(crate) fn reported_reason(&self, before: &PartitionState, reason: ElectionReason) -> ElectionReason {
        let mut generations =
            before.isr.iter().chain(&before.elr).map(|member| member.generation.to_string());
        let is_lossless = reason == ElectionReason::Recovered
            && generations.any(|generation| self.rollback.clean_generations.contains(&generation));
        match (is_lossless, self.rollback.rolled_back) {
            (true, true) => ElectionReason::Restored,
            (true, false) => ElectionReason::Elected,
            (false, _) => reason,
        }
    }
}
