//! Builds the status and Events of a KafkaMirror.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use milena_crds::mirror::{Lag, MirrorRecord, MirroredTopic, Phase, Serving};
use milena_crds::{KafkaMirror, KafkaMirrorStatus};
use milena_reasons::Reason;
use milena_reasons::condition_type::{CAUGHT_UP, READY};

use super::rounds::{WRITE_BACK_BEHIND, is_caught_up};
use super::snapshot::MirrorSnapshot;
use super::{MirrorEvent, Obstacle, blockers, missing};

/// Maximum number of topics listed in a status.
const MAX_TOPICS: usize = 200;
/// Maximum number of problem conditions in a status.
const MAX_TROUBLES: usize = 16;
/// Maximum length of a condition message, in characters.
const MAX_MESSAGE: usize = 2048;
/// Minimum interval between status writes that change only numbers and messages.
const MIN_STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// Builds a mirror's status. `obstacle` is the reason why the mirror is not ready, and `warning` is a problem
/// that does not affect readiness.
pub(super) fn of_mirror(
    object: &KafkaMirror,
    record: Option<&MirrorRecord>,
    snapshot: &MirrorSnapshot<'_>,
    obstacle: Option<Obstacle>,
    warning: Option<Obstacle>,
    now: Timestamp,
) -> KafkaMirrorStatus {
    let was_cut = !snapshot.partitions.is_empty() && snapshot.following().next().is_none();
    let phase =
        record.map_or(if was_cut { Phase::Here } else { Phase::Following }, |record| record.plan.phase);
    let serving =
        if matches!(phase, Phase::Here | Phase::Returning) { Serving::Here } else { Serving::Source };
    let relay = |type_: &str, is_true, reason: &str, message: &str| {
        condition(object, type_, is_true, reason, message, now)
    };
    let condition = |type_, is_true, reason: Reason, message| relay(type_, is_true, reason.as_str(), message);
    let mut conditions = vec![match (&obstacle, serving) {
        (Some(obstacle), _) => relay(READY, false, &obstacle.reason, &obstacle.message),
        (None, Serving::Source) => condition(
            READY,
            true,
            Reason::Following,
            "the source cluster serves clients, and this cluster mirrors it",
        ),
        (None, Serving::Here) => condition(READY, true, Reason::Here, "this cluster serves clients"),
    }];
    let lag = snapshot.lag();
    let blocked = record
        .map(|record| blockers::obstacles(record, snapshot, &object.spec.skip_checks))
        .unwrap_or_default();
    let mut reported: BTreeMap<&str, String> =
        warning.iter().chain(&blocked).map(|one| (one.reason.as_str(), one.message.clone())).collect();
    if let Some(MirrorRecord { plan, may_be_missing, .. }) = record {
        if serving == Serving::Source || plan.keep_source_in_step {
            let is_known =
                snapshot.blocking_problem(plan).or_else(|| snapshot.offline_partition(false)).is_none()
                    && (snapshot.unreported_broker(plan).is_none()
                        || !matches!(phase, Phase::Following | Phase::Here));
            let is_behind = !is_caught_up(lag) || phase == Phase::Following && snapshot.awaited().is_some();
            conditions.push(match (is_known, is_behind) {
                (false, _) => condition(
                    CAUGHT_UP,
                    false,
                    Reason::NotKnown,
                    "the lag is unknown; see the Ready condition",
                ),
                (true, true) if phase == Phase::Here => {
                    condition(CAUGHT_UP, false, Reason::CatchingUp, WRITE_BACK_BEHIND)
                }
                (true, true) => condition(
                    CAUGHT_UP,
                    false,
                    Reason::CatchingUp,
                    "a change of spec.serving would wait for the mirror to catch up",
                ),
                (true, false) if !blocked.is_empty() => condition(
                    CAUGHT_UP,
                    true,
                    Reason::CaughtUp,
                    "the lag is low, but a failed check blocks a change of spec.serving",
                ),
                (true, false) => condition(
                    CAUGHT_UP,
                    true,
                    Reason::CaughtUp,
                    "a change of spec.serving would start immediately",
                ),
            });
        }
        if plan.without_source && serving == Serving::Here {
            reported.insert(Reason::CutWithoutSource.as_str(), missing::summary(may_be_missing));
        }
        for trouble in snapshot.troubles(plan) {
            reported.entry(&trouble.reason).or_insert_with(|| trouble.message.clone());
        }
    }
    reported.retain(|reason, _| !matches!(*reason, "" | READY | CAUGHT_UP));
    conditions.extend(
        reported.iter().take(MAX_TROUBLES).map(|(reason, message)| relay(reason, true, reason, message)),
    );
    let topic = |(name, lag): (&str, Option<Lag>)| {
        let Lag { records, seconds } = lag.unwrap_or_default();
        MirroredTopic { name: name.to_owned(), records_behind: records, seconds_behind: seconds }
    };
    KafkaMirrorStatus {
        conditions,
        observed_generation: object.metadata.generation,
        phase,
        serving,
        records_behind: lag.records,
        seconds_behind: lag.seconds,
        topic_count: i32::try_from(snapshot.lag_by_topic().len()).unwrap_or(i32::MAX),
        topics: furthest_behind(snapshot).into_iter().map(topic).collect(),
        may_be_missing: record.map(|record| record.may_be_missing.clone()).unwrap_or_default(),
    }
}

/// Returns the status of a mirror whose cluster is hibernated. Only its readiness and its lag are outdated.
#[must_use]
pub fn hibernated_status(object: &KafkaMirror, now: Timestamp) -> KafkaMirrorStatus {
    let message = "the KafkaCluster is hibernated; mirroring continues when it wakes";
    let mut status = object.status.clone().unwrap_or_default();
    status.observed_generation = object.metadata.generation;
    status.conditions.retain(|one| one.type_ != READY && one.type_ != CAUGHT_UP);
    status.conditions.insert(0, condition(object, READY, false, Reason::Hibernated.as_str(), message, now));
    status
}

/// Returns up to [`MAX_TOPICS`] topics, sorted by descending lag and then by name.
pub(super) fn furthest_behind<'a>(snapshot: &MirrorSnapshot<'a>) -> Vec<(&'a str, Option<Lag>)> {
    let mut topics: Vec<_> = snapshot.lag_by_topic().into_iter().collect();
    topics.sort_by_key(|(_, lag)| Reverse(lag.map_or((0, 0), |lag| (lag.seconds, lag.records))));
    topics.truncate(MAX_TOPICS);
    topics
}

/// Builds a condition. Keeps the previous transition time if the condition's status is unchanged.
fn condition(
    object: &KafkaMirror,
    type_: &str,
    is_true: bool,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> Condition {
    let status = if is_true { "True" } else { "False" };
    let mut before = object.status.iter().flat_map(|status| &status.conditions);
    let before = before.find(|before| before.type_ == type_ && before.status == status);
    // Truncate to seconds, as the API server does.
    let now = Time(Timestamp::from_second(now.as_second()).unwrap_or(now));
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.chars().take(MAX_MESSAGE).collect(),
        observed_generation: object.metadata.generation,
        last_transition_time: before.map_or(now, |before| before.last_transition_time.clone()),
    }
}

/// Returns an Event for each problem condition that is in the KafkaMirror status `new` but not in `old`.
/// Skips transient problems, and those that a cutover or failback already reports in its own Events.
#[must_use]
pub fn new_troubles(
    mirror: &str,
    old: Option<&KafkaMirrorStatus>,
    new: &KafkaMirrorStatus,
) -> Vec<MirrorEvent> {
    const REASONS_WITHOUT_EVENT: [Reason; 12] = [
        Reason::Hibernated,
        Reason::Following,
        Reason::Here,
        Reason::CaughtUp,
        Reason::NotKnown,
        Reason::CatchingUp,
        Reason::WaitingForBrokers,
        Reason::Cutting,
        Reason::Returning,
        Reason::CutGivenUp,
        Reason::ReturnGivenUp,
        Reason::CutWithoutSource,
    ];
    let mut reported: Vec<&str> =
        old.iter().flat_map(|old| &old.conditions).map(|one| one.reason.as_str()).collect();
    reported.extend(REASONS_WITHOUT_EVENT.map(Reason::as_str));
    let mut events = Vec::new();
    for Condition { reason, message, .. } in &new.conditions {
        if !reported.contains(&reason.as_str()) {
            reported.push(reason);
            let (mirror, reason, message) = (mirror.to_owned(), reason.clone(), message.clone());
            events.push(MirrorEvent { mirror, warning: true, reason, message });
        }
    }
    events
}

/// Returns whether `new` should be written, given the previous status and its age.
#[must_use]
pub fn is_status_due(old: Option<&KafkaMirrorStatus>, new: &KafkaMirrorStatus, age: Duration) -> bool {
    let gist = |status: &KafkaMirrorStatus| {
        let conditions =
            status.conditions.iter().map(|one| (one.type_.clone(), one.status.clone(), one.reason.clone()));
        (status.observed_generation, status.phase, status.topic_count, conditions.collect::<Vec<_>>())
    };
    old.is_none_or(|old| gist(old) != gist(new) || old != new && age >= MIN_STATUS_INTERVAL)
}
