//! KafkaMirrors: which plans brokers get, and the rounds of the cut and of the way back (rule 15).
//!
//! [`Mirrors::step`] is given the objects, the records as they were read and what brokers report. Its caller writes the records
//! that it answers by compare-and-swap. Only where that succeeds does the rest of the answer count.

mod admission;
mod blockers;
mod claims;
mod missing;
mod ownership;
mod partitions;
mod rounds;
mod scene;
mod source;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use milena_crds::mirror::{ClientProperties, MirrorRecord, MirrorRecords, MirrorReport, Phase};
use milena_crds::{KafkaMirror, KafkaMirrorStatus, names};

use crate::controller::Controller;
use claims::Claimer;
use rounds::{Progress, Round};
use scene::Scene;

pub(crate) use partitions::Mirrored;
pub use partitions::Switch;
pub use source::{SecretData, client_properties, refuse_files};
pub use status::{is_status_due, new_troubles};

/// Brokers are asked so often while nothing is under way.
const CALM_LOOK: Duration = Duration::from_secs(2);

/// A KafkaMirror, with what its Secrets say.
#[derive(Clone, Debug)]
pub struct WantedMirror {
    /// The object.
    pub object: Arc<KafkaMirror>,
    /// How its source is reached, or why that cannot be said.
    pub client: Result<ClientProperties, String>,
}

/// What brokers have answered, by broker id.
pub type Reports = BTreeMap<i32, Vec<MirrorReport>>;

/// A moment by two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Since any start, never going back: for waits.
    pub monotonic: Duration,
    /// For people.
    pub wall: Timestamp,
}

/// Something to tell people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorNote {
    /// Name of the KafkaMirror, which may be gone.
    pub mirror: String,
    /// Whether it is something to worry about.
    pub warning: bool,
    /// One word.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
}

/// What to do next.
#[derive(Clone, Debug, Default)]
pub struct MirrorStep {
    /// The records as they are to be.
    pub records: MirrorRecords,
    /// For [`Controller::permit_switches`], once `records` are written or have been read again after this step.
    pub switches: Vec<Switch>,
    /// The status of each KafkaMirror, by name.
    pub statuses: BTreeMap<String, KafkaMirrorStatus>,
    /// What happened.
    pub notes: Vec<MirrorNote>,
    /// When to ask brokers again.
    pub next_look: Duration,
    /// Clients wait for a round that has just begun: writing statuses would make them wait longer.
    pub is_hurried: bool,
}

/// Why a mirror does not do what its spec says.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Obstacle {
    reason: String,
    message: String,
}

impl Obstacle {
    fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }
}

/// The waits of one cluster's mirrors. Nothing that keeps records safe rests on them: an operator may begin without.
#[derive(Debug, Default)]
pub struct Mirrors {
    progress: BTreeMap<String, Progress>,
    claimers: BTreeMap<String, Claimer>,
}

impl Mirrors {
    /// Takes each mirror one step further.
    pub fn step(
        &mut self,
        controller: &Controller,
        wanted: &[WantedMirror],
        records: &MirrorRecords,
        reports: &Reports,
        now: Now,
    ) -> MirrorStep {
        let mut step = MirrorStep { records: records.clone(), next_look: CALM_LOOK, ..MirrorStep::default() };
        let is_wanted = |name: &str| wanted.iter().any(|mirror| name_of(&mirror.object) == name);
        self.progress.retain(|name, _| is_wanted(name));
        self.claimers.retain(|name, _| is_wanted(name));
        for (name, record) in records.iter().filter(|(name, _)| !is_wanted(name)) {
            end_deleted(record, &Scene::of(controller, name, records, reports), &mut step);
        }
        // Of two that claim a topic, the older one gets it.
        let mut by_age: Vec<&WantedMirror> = wanted.iter().collect();
        by_age.sort_by_key(|mirror| {
            (mirror.object.metadata.creation_timestamp.as_ref().map(|time| time.0), name_of(&mirror.object))
        });
        for mirror in by_age {
            let scene = Scene::of(controller, name_of(&mirror.object), records, reports);
            self.step_one(mirror, &scene, now, &mut step);
        }
        step
    }

    /// The statuses of mirrors that cannot take a step.
    #[must_use]
    pub fn statuses(
        controller: &Controller,
        wanted: &[WantedMirror],
        records: &MirrorRecords,
        now: Now,
    ) -> BTreeMap<String, KafkaMirrorStatus> {
        let reports = Reports::new();
        let status = |mirror: &WantedMirror| {
            let name = name_of(&mirror.object);
            let scene = Scene::of(controller, name, records, &reports);
            let (_, refused) = admission::admit(mirror, &scene, records);
            (
                name.to_owned(),
                status::of_mirror(&mirror.object, records.get(name), &scene, refused, None, now.wall),
            )
        };
        wanted.iter().map(status).collect()
    }

    fn step_one(&mut self, mirror: &WantedMirror, scene: &Scene<'_>, now: Now, step: &mut MirrorStep) {
        let (object, name) = (mirror.object.as_ref(), name_of(&mirror.object));
        let (mut record, refused) = admission::admit(mirror, scene, &step.records);
        let mut obstacle = refused;
        if let Some(record) = &mut record {
            step.notes.extend(ownership::reconcile(record, &object.spec, scene));
            blockers::store_topic_blockers(record, scene);
            let progress = self.progress.entry(name.to_owned()).or_default();
            let outcome = Round { object, scene, record, progress, now, notes: &mut step.notes }.advance();
            step.switches.extend(outcome.switches);
            step.next_look = step.next_look.min(outcome.next_look);
            step.is_hurried |= outcome.is_hurried;
            obstacle = obstacle.or(outcome.obstacle);
            let claimer = self.claimers.entry(name.to_owned()).or_default();
            step.switches.extend(claimer.advance(&mut record.plan, scene, now.monotonic));
            let next_look = claimer.next_look(&record.plan.claims, now.monotonic);
            step.next_look = step.next_look.min(next_look.unwrap_or(CALM_LOOK));
            step.records.insert(name.to_owned(), record.clone());
        }
        let shared = admission::shared_groups(name, &step.records);
        let status = status::of_mirror(object, record.as_ref(), scene, obstacle, shared, now.wall);
        step.statuses.insert(name.to_owned(), status);
    }
}

/// Lets go of a mirror whose KafkaMirror is gone. A cut that is decided is carried out; no other partition changes sides.
fn end_deleted(record: &MirrorRecord, scene: &Scene<'_>, step: &mut MirrorStep) {
    let name = &record.plan.name;
    let following = scene.following().count();
    let is_cut = record.plan.phase == Phase::Here || record.plan.phase == Phase::Holding && record.decided;
    if following > 0 && is_cut {
        step.switches.extend(scene.following().map(|partition| partition.switch(None)));
        step.next_look = rounds::QUICK_LOOK;
        return;
    }
    step.records.remove(name);
    if following > 0 {
        let message = format!("{following} partitions take no records: {}", advice_without_mirror(name));
        let reason = "MirrorMissing".to_owned();
        step.notes.push(MirrorNote { mirror: name.clone(), warning: true, reason, message });
    }
}

/// What to do about partitions that follow a mirror that is gone.
fn advice_without_mirror(name: &str) -> String {
    format!(
        "the KafkaMirror {name} was deleted before the cut. Create it again to follow on; with serving: Here to take over, \
         and with the annotation {}: \"true\" if the source is gone. Or delete its topics",
        names::CUT_WITHOUT_SOURCE
    )
}

fn name_of(object: &KafkaMirror) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}
