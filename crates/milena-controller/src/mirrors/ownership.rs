//! Corrects a mirror's persisted record from the states of its partitions. After an etcd restore, the
//! partition states are newer than the record (rule 13), so they determine which cluster serves (rule 15).

use milena_crds::KafkaMirrorSpec;
use milena_crds::mirror::{MirrorRecord, PartitionSet, Phase, Serving};

use super::MirrorNote;
use super::snapshot::MirrorSnapshot;

/// Maximum number of topics with diverged partitions in a mirror plan. All mirror plans of a cluster share
/// one Secret.
const MAX_DIVERGED_TOPICS: usize = 5_000;

/// Corrects the mirror's record from its partition states before the next cutover or failback step. Returns
/// an Event if the mirror turns out to be cut over already.
pub(super) fn reconcile(
    record: &mut MirrorRecord,
    spec: &KafkaMirrorSpec,
    snapshot: &MirrorSnapshot<'_>,
) -> Option<MirrorNote> {
    let note = detect_cutover(record, snapshot);
    resume_failback(record, snapshot);
    track_diverged(record, snapshot);
    // A spec that predates the cutover must not trigger a failback. Once a spec without a failback request
    // has been seen, any later request is deliberate, so clear the flag that blocks it.
    record.has_stale_spec &= spec.serving == Serving::Source && spec.keep_source_in_step;
    note
}

/// Records a cutover if no partition follows the source although the mirror's persisted state says that the
/// source serves. A broker has to confirm the cutover, because this operator may not have seen a recent
/// failback in the partition states yet.
fn detect_cutover(record: &mut MirrorRecord, snapshot: &MirrorSnapshot<'_>) -> Option<MirrorNote> {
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
    let (mirror, reason) = (plan.name.clone(), "AlreadyCutOver".to_owned());
    Some(MirrorNote { mirror, warning: true, reason, message: message.to_owned() })
}

/// Returns to the failback phase if a topic joined the mirror just before the failback ended. Brokers stay in
/// that phase until the topic follows the source too.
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

/// Lists in the mirror plan the partitions whose logs have diverged from the source. After the source's
/// retention has deleted the differing records, comparing the logs no longer shows the divergence. Without
/// this list, a new leader would assume that it had merely fallen behind the source's retention, and would
/// empty its log.
fn track_diverged(record: &mut MirrorRecord, snapshot: &MirrorSnapshot<'_>) {
    let plan = &mut record.plan;
    // Do not change the mirror plan during a cutover or failback, because brokers would restart their work on
    // it.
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
