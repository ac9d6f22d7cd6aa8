//! Drives KafkaMirrors. Builds the plans that tell brokers what to mirror, and runs cutovers and failbacks
//! (safety rule 15). Each attempt at a cutover or failback is called a *round*.
//!
//! [`Mirrors::step`] takes the KafkaMirrors, their persisted state ([`MirrorRecords`]) and the brokers'
//! progress reports. It returns the new state, which the caller writes by compare-and-swap. The caller may
//! act on the rest of the result only if that write succeeds.

mod admission;
mod blockers;
mod claims;
mod missing;
mod ownership;
mod partitions;
mod rounds;
mod snapshot;
mod source;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use milena_crds::mirror::{Blocker, ClientProperties, MirrorRecord, MirrorRecords, MirrorReport, Phase};
use milena_crds::{KafkaMirror, KafkaMirrorStatus, names};
use milena_reasons::{AnyReason, Reason};

use crate::controller::Controller;
use claims::Claimer;
use rounds::{Progress, Round};
use snapshot::MirrorSnapshot;

pub(crate) use partitions::Mirrored;
pub use partitions::Switch;
pub use source::{SecretData, client_properties, refuse_files};
pub use status::{hibernated_status, is_status_due, new_troubles};

/// Interval between requests for the brokers' mirror reports while no cutover or failback is in progress.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A KafkaMirror with its resolved client configuration.
#[derive(Clone, Debug)]
pub struct WantedMirror {
    /// The KafkaMirror.
    pub object: Arc<KafkaMirror>,
    /// The client configuration for the source cluster, or the error from building it.
    pub client: Result<ClientProperties, String>,
}

/// The brokers' mirror reports, by broker id.
pub type Reports = BTreeMap<i32, Vec<MirrorReport>>;

/// The current time on the monotonic clock and on the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time since an arbitrary start, for timeouts.
    pub monotonic: Duration,
    /// Wall clock time, for statuses.
    pub wall: Timestamp,
}

/// An Event for a KafkaMirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorEvent {
    /// Name of the KafkaMirror, which may have been deleted.
    pub mirror: String,
    /// Whether the Event is a warning.
    pub warning: bool,
    /// The Event's reason.
    pub reason: String,
    /// What happened and what to do.
    pub message: String,
}

/// The result of [`Mirrors::step`].
#[derive(Clone, Debug, Default)]
pub struct MirrorStep {
    /// The state of all mirrors, which the caller must persist.
    pub records: MirrorRecords,
    /// The partitions that must start or stop mirroring their source cluster. Pass them to
    /// [`Controller::permit_switches`] only once `records` is known to be stored. That is the case after a
    /// successful write, or if a read after this step shows that the stored state is the same.
    pub switches: Vec<Switch>,
    /// The status of each KafkaMirror, by name.
    pub statuses: BTreeMap<String, KafkaMirrorStatus>,
    /// The Events to publish.
    pub events: Vec<MirrorEvent>,
    /// Delay until the next broker poll.
    pub next_look: Duration,
    /// Whether the caller should postpone writing `statuses`. It is set when a cutover or failback has just
    /// started, because clients are blocked until that finishes.
    pub is_hurried: bool,
}

/// The reason why a mirror does not match its spec.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Obstacle {
    reason: String,
    message: String,
}

impl Obstacle {
    fn new(reason: impl AnyReason, message: impl Into<String>) -> Self {
        Self { reason: reason.to_string(), message: message.into() }
    }
}

/// The timers for the cutovers and failbacks of one cluster's mirrors. Safety does not depend on the timers,
/// so they are not persisted across operator restarts.
#[derive(Debug, Default)]
pub struct Mirrors {
    progress: BTreeMap<String, Progress>,
    claimers: BTreeMap<String, Claimer>,
}

impl Mirrors {
    /// Advances each mirror's cutover or failback by one step.
    pub fn step(
        &mut self,
        controller: &Controller,
        wanted: &[WantedMirror],
        records: &MirrorRecords,
        reports: &Reports,
        now: Now,
    ) -> MirrorStep {
        let stored = records;
        let records = &without_deleted(stored);
        let mut step =
            MirrorStep { records: records.clone(), next_look: IDLE_POLL_INTERVAL, ..MirrorStep::default() };
        let is_wanted = |name: &str| wanted.iter().any(|mirror| name_of(&mirror.object) == name);
        self.progress.retain(|name, _| is_wanted(name));
        self.claimers.retain(|name, _| is_wanted(name));
        for (name, record) in records.iter().filter(|(name, _)| !is_wanted(name)) {
            end_deleted(record, &MirrorSnapshot::of(controller, name, records, reports), &mut step);
        }
        let deleted = stored.iter().filter(|(name, record)| record.is_deleted || !is_wanted(name));
        let inherited: Vec<Blocker> = deleted.flat_map(|(_, record)| record.topic_blockers.clone()).collect();
        // If two mirrors claim the same topic, the older mirror gets it.
        let mut by_age: Vec<&WantedMirror> = wanted.iter().collect();
        by_age.sort_by_key(|mirror| {
            (mirror.object.metadata.creation_timestamp.as_ref().map(|time| time.0), name_of(&mirror.object))
        });
        for mirror in by_age {
            let snapshot = MirrorSnapshot::of(controller, name_of(&mirror.object), records, reports);
            self.step_one(mirror, &snapshot, &inherited, now, &mut step);
        }
        for (name, record) in stored {
            if !step.records.contains_key(name) {
                let snapshot = MirrorSnapshot::of(controller, name, records, reports);
                let kept = blockers::record_after_deletion(record, &snapshot);
                step.records.extend(kept.map(|kept| (name.clone(), kept)));
            }
        }
        step
    }

    /// Returns the KafkaMirrors' statuses without advancing any cutover or failback. The operator calls this
    /// when it cannot apply the mirrors' specs, to report the reason.
    #[must_use]
    pub fn statuses(
        controller: &Controller,
        wanted: &[WantedMirror],
        records: &MirrorRecords,
        now: Now,
    ) -> BTreeMap<String, KafkaMirrorStatus> {
        let reports = Reports::new();
        let records = &without_deleted(records);
        let status = |mirror: &WantedMirror| {
            let name = name_of(&mirror.object);
            let snapshot = MirrorSnapshot::of(controller, name, records, &reports);
            let (_, refused) = admission::admit(mirror, &snapshot, records);
            (
                name.to_owned(),
                status::of_mirror(&mirror.object, records.get(name), &snapshot, refused, None, now.wall),
            )
        };
        wanted.iter().map(status).collect()
    }

    fn step_one(
        &mut self,
        mirror: &WantedMirror,
        snapshot: &MirrorSnapshot<'_>,
        inherited: &[Blocker],
        now: Now,
        step: &mut MirrorStep,
    ) {
        let (object, name) = (mirror.object.as_ref(), name_of(&mirror.object));
        let (mut record, refused) = admission::admit(mirror, snapshot, &step.records);
        let mut obstacle = refused;
        if let Some(record) = &mut record {
            step.events.extend(ownership::reconcile(record, &object.spec, snapshot));
            blockers::store_topic_blockers(record, snapshot, inherited);
            let progress = self.progress.entry(name.to_owned()).or_default();
            let outcome = Round { object, snapshot, record, progress, now, events: &mut step.events }
                .advance(obstacle.is_some());
            step.switches.extend(outcome.switches);
            step.next_look = step.next_look.min(outcome.next_look);
            step.is_hurried |= outcome.is_hurried;
            obstacle = obstacle.or(outcome.obstacle);
            let claimer = self.claimers.entry(name.to_owned()).or_default();
            step.switches.extend(claimer.advance(&mut record.plan, snapshot, now.monotonic));
            let next_look = claimer.next_poll_delay(&record.plan.claims, now.monotonic);
            step.next_look = step.next_look.min(next_look.unwrap_or(IDLE_POLL_INTERVAL));
            step.records.insert(name.to_owned(), record.clone());
        }
        let shared = admission::shared_groups(name, &step.records);
        let status = status::of_mirror(object, record.as_ref(), snapshot, obstacle, shared, now.wall);
        step.statuses.insert(name.to_owned(), status);
    }
}

/// Returns `records` without those that only keep the failed checks of a deleted mirror.
fn without_deleted(records: &MirrorRecords) -> MirrorRecords {
    let mut active = records.clone();
    active.retain(|_, record| !record.is_deleted);
    active
}

/// Cleans up after a deleted KafkaMirror. If its cutover was already decided, the cutover is completed.
/// Otherwise its partitions stay marked as mirrored, and so keep rejecting writes.
fn end_deleted(record: &MirrorRecord, snapshot: &MirrorSnapshot<'_>, step: &mut MirrorStep) {
    let name = &record.plan.name;
    let following = snapshot.following().count();
    let is_cut = record.plan.phase == Phase::Here || record.plan.phase == Phase::Holding && record.decided;
    if following > 0 && is_cut {
        step.switches.extend(snapshot.following().map(|partition| partition.switch(None)));
        step.next_look = rounds::MIN_POLL_INTERVAL;
        return;
    }
    step.records.remove(name);
    if following > 0 {
        let message = format!("{following} partitions reject writes because {}", advice_without_mirror(name));
        let reason = Reason::MirrorMissing.to_string();
        step.events.push(MirrorEvent { mirror: name.clone(), warning: true, reason, message });
    }
}

/// Returns the part of a message that tells the user what to do if a KafkaMirror was deleted before its
/// cutover.
fn advice_without_mirror(name: &str) -> String {
    format!(
        "the KafkaMirror {name} was deleted before the cutover. Create it again to resume mirroring. To cut over, also set \
         serving: Here, and add the annotation {}: \"true\" if the source is gone. Alternatively, delete the mirrored topics",
        names::CUT_WITHOUT_SOURCE
    )
}

fn name_of(object: &KafkaMirror) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}
