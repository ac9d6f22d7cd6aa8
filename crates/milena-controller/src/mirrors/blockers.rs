//! Failed checks that block a cutover or a failback while the mirror itself is healthy.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::mirror::{Blocker, MirrorPlan, MirrorRecord, Patterns, Phase};
use milena_reasons::Relayed;

use super::Obstacle;
use super::snapshot::MirrorSnapshot;

/// Maximum number of failed checks stored in a mirror's persisted record.
const MAX_STORED: usize = 200;
/// Length in bytes after which a condition's message stops listing failed checks. The limit leaves room for
/// the advice at the end of the message.
const MAX_LISTED: usize = 1_500;

/// Stores the failed cutover checks that concern a topic's data in the mirror's persisted state. They must be
/// stored because the broker that reported them forgets them when it restarts. A stored failure is removed
/// when its topic is deleted or the cutover is complete.
///
/// `inherited` has the stored failures of deleted mirrors. This mirror keeps those that concern its topics.
pub(super) fn store_topic_blockers(
    record: &mut MirrorRecord,
    snapshot: &MirrorSnapshot<'_>,
    inherited: &[Blocker],
) {
    let MirrorRecord { plan, topic_blockers: stored, .. } = record;
    let reported: Vec<&Blocker> = snapshot.blockers(plan).filter(|one| one.topic_id.is_some()).collect();
    for blocker in reported.into_iter().chain(inherited) {
        let is_stored = |one: &Blocker| (one.topic_id, &one.reason) == (blocker.topic_id, &blocker.reason);
        if stored.len() < MAX_STORED && !stored.iter().any(is_stored) {
            stored.push(blocker.clone());
        }
    }
    if !stored.is_empty() {
        let topics: BTreeSet<_> =
            snapshot.partitions.iter().map(|partition| partition.key.topic_id).collect();
        stored.retain(|one| plan.phase != Phase::Here && one.topic_id.is_some_and(|id| topics.contains(&id)));
    }
}

/// Returns the state to keep for a deleted mirror: the failed checks of topics that are still mirrored, or
/// `None` if there are none. Brokers cannot detect those failures again, so re-creating the mirror would
/// otherwise allow the cutover.
pub(super) fn record_after_deletion(
    record: &MirrorRecord,
    snapshot: &MirrorSnapshot<'_>,
) -> Option<MirrorRecord> {
    let topics: BTreeSet<_> = snapshot.following().map(|partition| partition.key.topic_id).collect();
    let mut topic_blockers = record.topic_blockers.clone();
    topic_blockers.retain(|one| one.topic_id.is_some_and(|id| topics.contains(&id)));
    if topic_blockers.is_empty() {
        return None;
    }
    let plan = MirrorPlan { name: record.plan.name.clone(), ..MirrorPlan::default() };
    Some(MirrorRecord { plan, topic_blockers, is_deleted: true, ..MirrorRecord::default() })
}

/// Returns the failed checks that block a cutover or failback. Checks that failed for the same reason are
/// grouped into one [`Obstacle`]. Checks whose names match `skipped` are omitted.
pub(super) fn obstacles(
    record: &MirrorRecord,
    snapshot: &MirrorSnapshot<'_>,
    skipped: &Patterns,
) -> Vec<Obstacle> {
    let mut by_reason = BTreeMap::<&str, BTreeMap<&str, &str>>::new();
    let reported: Vec<&Blocker> = snapshot.blockers(&record.plan).collect();
    for Blocker { reason, check, message, .. } in record.topic_blockers.iter().chain(reported) {
        if !skipped.matches(check) {
            by_reason.entry(reason).or_default().entry(check).or_insert(message);
        }
    }
    let operation = match record.plan.phase {
        Phase::Following | Phase::Draining | Phase::Holding => "Cutover",
        Phase::Here | Phase::Returning => "Failback",
    };
    by_reason
        .into_iter()
        .map(|(reason, checks)| Obstacle::new(Relayed(reason), describe(operation, &checks)))
        .collect()
}

fn describe(operation: &str, checks: &BTreeMap<&str, &str>) -> String {
    let mut text = format!("{operation} is blocked.");
    for (listed, (check, message)) in checks.iter().enumerate() {
        if text.len() > MAX_LISTED {
            text.push_str(&format!(" {} more checks failed.", checks.len() - listed));
            break;
        }
        text.push_str(&format!(" [{check}] {message}."));
    }
    text + " To accept the risk instead, add the name in brackets to spec.skipChecks"
}
