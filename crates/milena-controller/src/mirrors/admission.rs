//! Validates a KafkaMirror and copies its spec into the mirror plan that brokers receive.

use milena_crds::mirror::{MirrorPlan, MirrorRecord, MirrorRecords, Patterns, Phase};
use milena_crds::names;
use milena_reasons::Reason;

use super::snapshot::MirrorSnapshot;
use super::{Obstacle, WantedMirror, name_of};

/// Validates a KafkaMirror's spec and applies it to the mirror's persisted state. Returns that state, and the
/// reason if the spec is rejected. A running mirror with a rejected spec keeps its previous state.
pub(super) fn admit(
    mirror: &WantedMirror,
    snapshot: &MirrorSnapshot<'_>,
    records: &MirrorRecords,
) -> (Option<MirrorRecord>, Option<Obstacle>) {
    let (spec, name) = (&mirror.object.spec, name_of(&mirror.object));
    let known = records.get(name);
    let refuse = |reason, message: String| {
        let goes_on = if known.is_some() { ". The mirror keeps running with its previous spec" } else { "" };
        (known.cloned(), Some(Obstacle::new(reason, message + goes_on)))
    };
    if !snapshot.has_cluster {
        let message = format!(
            "KafkaCluster {} does not exist in this namespace; create it, or correct spec.cluster",
            spec.cluster
        );
        return (known.cloned(), Some(Obstacle::new(Reason::ClusterNotFound, message)));
    }
    let client = match &mirror.client {
        Ok(client) => client.clone(),
        Err(why) => return refuse(Reason::InvalidSource, why.clone()),
    };
    if known.is_none() && !snapshot.has_brokers() {
        return refuse(Reason::WaitingForBrokers, "no broker is running".to_owned());
    }
    if known.is_none_or(|known| known.plan.topics != spec.topics) {
        let claims = |other: &MirrorPlan| Some((other.name.clone(), other.topics.common_name(&spec.topics)?));
        if let Some((other, topic)) = others_before_cutover(name, records).find_map(claims) {
            let topic = topic.replace('~', "*");
            let message = format!(
                "the KafkaMirror {other} already mirrors the topics \"{topic}\"; change spec.topics so that no topic matches both \
                 mirrors. A leading ! excludes names"
            );
            return refuse(Reason::TopicsClaimedTwice, message);
        }
    }
    let mut record = known.cloned().unwrap_or_else(|| first_record(mirror, snapshot));
    let uid = mirror.object.metadata.uid.clone().unwrap_or_default();
    // A re-created KafkaMirror (new uid) inherits the persisted state of the deleted one. If that state is
    // past the point where the cutover can be aborted, `serving: Source` in the new spec probably comes from
    // an old manifest. Mark the spec as stale, so that it does not start an unintended failback.
    record.has_stale_spec |= record.plan.uid != uid && (record.decided || record.plan.phase == Phase::Here);
    let annotations = mirror.object.metadata.annotations.as_ref();
    let annotation = |key: &str| annotations.and_then(|all| all.get(key)).map_or("", |value| value.trim());
    let reclaim = annotation(names::RECLAIM_TOPICS).split(',').map(str::trim).filter(|one| !one.is_empty());
    record.plan = MirrorPlan {
        name: name.to_owned(),
        uid,
        client,
        reclaim: Patterns(reclaim.map(str::to_owned).collect()),
        confirmed_deletions: annotation(names::CONFIRM_DELETIONS).to_owned(),
        resolved_commits: annotation(names::RESOLVE_COMMITS).to_owned(),
        topics: spec.topics.clone(),
        groups: spec.groups.clone(),
        transactional_ids: spec.transactional_ids.clone(),
        bytes_per_second: spec.bytes_per_second,
        keep_source_in_step: spec.keep_source_in_step,
        ..record.plan
    };
    (Some(record), None)
}

/// Creates the persisted state of a mirror that has none. If its topics were already cut over, the mirror
/// starts in the phase after the cutover, so that losing the state or re-creating the KafkaMirror does not
/// make them follow the source again.
fn first_record(mirror: &WantedMirror, snapshot: &MirrorSnapshot<'_>) -> MirrorRecord {
    let status = mirror.object.status.as_ref();
    let was_cut = match snapshot.partitions.is_empty() {
        true => status.is_some_and(|status| status.phase == Phase::Here),
        false => snapshot.following().next().is_none(),
    };
    // Cutover and failback attempts are numbered. Start above the highest number that any broker reports, so
    // that a report on an old attempt is not mistaken for a current one.
    let round = snapshot.reports().map(|report| report.round.saturating_add(1)).max().unwrap_or_default();
    let may_be_missing =
        status.filter(|_| was_cut).map(|status| status.may_be_missing.clone()).unwrap_or_default();
    let (phase, without_source) =
        (if was_cut { Phase::Here } else { Phase::Following }, !may_be_missing.is_empty());
    let plan = MirrorPlan { phase, round, without_source, ..MirrorPlan::default() };
    MirrorRecord { plan, has_stale_spec: was_cut, may_be_missing, ..MirrorRecord::default() }
}

/// Returns a warning if another mirror matches the same groups or transactional ids. This is not an error,
/// because most mirrors use `*` for both.
pub(super) fn shared_groups(name: &str, records: &MirrorRecords) -> Option<Obstacle> {
    let own = &records.get(name).filter(|record| record.plan.phase != Phase::Here)?.plan;
    let shares = |other: &&MirrorPlan| {
        other.groups.common_name(&own.groups).is_some()
            || other.transactional_ids.common_name(&own.transactional_ids).is_some()
    };
    let other = &others_before_cutover(name, records).find(shares)?.name;
    let message = format!(
        "the KafkaMirror {other} matches some of the same groups or transactional ids, but each can be mirrored from only one \
         source; make spec.groups and spec.transactionalIds of the two mirrors disjoint"
    );
    Some(Obstacle::new(Reason::GroupsClaimedTwice, message))
}

fn others_before_cutover<'a>(
    name: &'a str,
    records: &'a MirrorRecords,
) -> impl Iterator<Item = &'a MirrorPlan> {
    records
        .values()
        .map(|record| &record.plan)
        .filter(move |plan| plan.name != name && plan.phase != Phase::Here)
}
