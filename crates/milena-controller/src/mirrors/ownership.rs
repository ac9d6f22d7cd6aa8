//! Corrects a mirror's persisted cutover state from the states of its partitions. An etcd restore rolls the
//! persisted state back, whereas partition states are recovered from the brokers (safety rule 13). The
//! partition states therefore determine which cluster serves clients (safety rule 15).

use milena_crds::KafkaMirrorSpec;
use milena_crds::mirror::{MirrorRecord, PartitionSet, Phase, Serving};
use milena_reasons::Reason;

use super::MirrorEvent;
use super::snapshot::MirrorSnapshot;

/// Maximum number of topics that a mirror lists as diverged from the source. The limit bounds the size of the
/// Secret that holds the state of all mirrors.
const MAX_DIVERGED_TOPICS: usize = 5_000;

/// Corrects the mirror's persisted state (`record`) if it contradicts the states of the mirror's partitions,
/// as after an etcd restore. Call this before the next cutover or failback step. Returns a Kubernetes Event
/// to publish if the mirror turns out to be cut over already.
pub(super) fn reconcile(
    record: &mut MirrorRecord,
    spec: &KafkaMirrorSpec,
    snapshot: &MirrorSnapshot<'_>,
) -> Option<MirrorEvent> {
    let event = detect_cutover(record, snapshot);
    resume_failback(record, snapshot);
    track_diverged(record, snapshot);
    // `has_stale_spec` keeps a `spec.serving: Source` that is left over from before the cutover from starting
    // a failback. Clear the flag once the spec stops asking for a failback, because any later request for one
    // is a deliberate change by a user.
    record.has_stale_spec &= spec.serving == Serving::Source && spec.keep_source_in_step;
    event
}

/// Detects a cutover that is missing from the mirror's persisted state, as after an etcd restore. The sign is
/// that the state says that the source serves clients, although no partition is mirrored from the source. A
/// broker must confirm this, because the operator may just not have seen the partition states from a recent
/// failback yet.
fn detect_cutover(record: &mut MirrorRecord, snapshot: &MirrorSnapshot<'_>) -> Option<MirrorEvent> {
    let plan = &mut record.plan;
    let is_before_cutover = !matches!(plan.phase, Phase::Here | Phase::Returning) && !record.decided;
    let is_local = !snapshot.partitions.is_empty() && snapshot.following().next().is_none();
    let is_confirmed = snapshot.reports().any(|it| it.round == plan.round && it.found.topics.all_cut_over);
    if !is_before_cutover || plan.without_source || !is_local || !is_confirmed {
        return None;
    }
    (plan.phase, plan.round, record.has_stale_spec) = (Phase::Here, plan.round.saturating_add(1), true);
    let message = "the mirror's topics were already cut over, so this cluster keeps serving them. Was etcd restored from \
                   a backup? Set spec.serving: Here";
    let (mirror, reason) = (plan.name.clone(), Reason::AlreadyCutOver.to_string());
    Some(MirrorEvent { mirror, warning: true, reason, message: message.to_owned() })
}

/// Puts the mirror back into the failback phase if the operator ended that phase too early. That happens if a
/// topic was added to the mirror just before the end, and is not mirrored from the source yet. The brokers
/// notice that topic and keep reporting the failback phase until it is mirrored too.
fn resume_failback(record: &mut MirrorRecord, snapshot: &MirrorSnapshot<'_>) {
    let round = record.plan.round;
    if record.plan.phase == Phase::Following
        && snapshot.not_following().next().is_some()
        && snapshot.following().next().is_some()
        && snapshot.reports().any(|report| (report.phase, report.round) == (Some(Phase::Returning), round))
    {
        (record.plan.phase, record.decided) = (Phase::Returning, true);
    }
}

/// Updates the list of partitions whose logs have diverged from the source cluster. Brokers receive the list
/// in `record.plan`.
///
/// The list is needed because comparing the logs no longer shows a divergence once the source's retention has
/// deleted the differing records. A new leader would assume that it had merely fallen behind the source's
/// retention, and would empty its log.
fn track_diverged(record: &mut MirrorRecord, snapshot: &MirrorSnapshot<'_>) {
    let plan = &mut record.plan;
    // Do not update the list of diverged partitions during a cutover or failback. The list is part of
    // `record.plan`, and any change to the plan makes the brokers restart their work on the current phase.
    if !matches!(plan.phase, Phase::Following | Phase::Here) {
        return;
    }
    let reports: Vec<_> = snapshot.reports().map(|report| &report.found.topics).collect();
    let mut diverged = PartitionSet::default();
    for key in snapshot.following().map(|partition| partition.key) {
        let (topic, index) = (key.topic_id, key.partition);
        let is_reported = reports.iter().any(|report| report.diverged.contains(topic, index));
        let is_listed = plan.diverged.contains(topic, index)
            && !reports.iter().any(|report| report.recovered.contains(topic, index));
        let fits = diverged.0.len() < MAX_DIVERGED_TOPICS || diverged.0.contains_key(&topic);
        if (is_reported || is_listed) && fits {
            diverged.insert(topic, index);
        }
    }
    plan.diverged = diverged;
}
