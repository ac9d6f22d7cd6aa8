//! Stores KafkaMirrors with their status, resolved Secrets and progress.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use milena_control::{Refusal, mirrors::no_such_mirror};
use milena_controller::mirrors::{MirrorEvent, Mirrors, Now, Reports, WantedMirror, is_status_due};
use milena_crds::{
    KafkaMirror, KafkaMirrorSpec, KafkaMirrorStatus,
    mirror::{ClientProperties, MirrorRecords, Serving, plans_of},
    names,
};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use uuid::Uuid;

use super::Store;
use crate::files::FileError;

/// Names of the directories that store mirror state. The files in all three may contain passwords.
const OBJECTS: &str = "kafkamirrors";
const APPLIED: &str = "applied-mirrors";
const RECORDS: &str = "mirrors";
/// Name of the only object in the `mirrors` directory.
const ALL: &str = "all";

/// All mirrors of this process.
#[derive(Default)]
pub(crate) struct StoredMirrors {
    all: BTreeMap<String, StoredMirror>,
    records: MirrorRecords,
    rounds: Mirrors,
    /// Time of the first call to `step_mirrors`.
    begun: Option<Instant>,
}

struct StoredMirror {
    /// The KafkaMirror with its latest status.
    object: Arc<KafkaMirror>,
    applied: Applied,
    /// The status that was last written to the KafkaMirror's file, and the time of that write.
    written: Option<(KafkaMirrorStatus, Instant)>,
}

/// A mirror's client properties and cutover settings, as specified by the manifests that were last applied.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Applied {
    name: String,
    client: ClientProperties,
    serving: Serving,
    without_source: bool,
}

impl Store {
    /// Loads all stored mirror state.
    pub(super) fn load_mirrors(&mut self) -> Result<(), FileError> {
        self.mirrors.records = self.files.load(RECORDS)?.pop().unwrap_or_default();
        let applied: Vec<Applied> = self.files.load(APPLIED)?;
        for object in self.files.load::<KafkaMirror>(OBJECTS)? {
            let Some(applied) = applied.iter().find(|one| Some(&one.name) == object.metadata.name.as_ref())
            else {
                continue;
            };
            let mirror = StoredMirror { object: Arc::new(object), applied: applied.clone(), written: None };
            self.mirrors.all.insert(applied.name.clone(), mirror);
        }
        self.publish_mirrors();
        Ok(())
    }

    /// Returns the KafkaMirrors.
    pub(crate) fn mirrors(&self) -> impl Iterator<Item = &KafkaMirror> {
        self.mirrors.all.values().map(|mirror| mirror.object.as_ref())
    }

    /// Creates or updates a KafkaMirror from a manifest, and returns "created" or "configured" if it changed.
    /// If a client has requested a cutover, re-applying the manifest does not undo it, unless the manifest's
    /// cutover fields have changed since it was last applied.
    pub(crate) fn apply_mirror(
        &mut self,
        given: &KafkaMirror,
        client: ClientProperties,
    ) -> Result<Option<&'static str>, FileError> {
        let name = given.metadata.name.clone().unwrap_or_default();
        let (serving, without_source) = desired_serving(given);
        let applied = Applied { name: name.clone(), client, serving, without_source };
        let known = self.mirrors.all.get(&name);
        let is_as_before = |known: &&StoredMirror| {
            (known.applied.serving, known.applied.without_source) == (serving, without_source)
        };
        let desired = known
            .filter(is_as_before)
            .map_or((serving, without_source), |known| desired_serving(&known.object));
        let cluster = self.cluster.metadata.name.clone().unwrap_or_default();
        let spec = KafkaMirrorSpec { cluster, serving: desired.0, ..given.spec.clone() };
        let mut object =
            known.map_or_else(|| new_mirror(&name, spec.clone()), |known| known.object.as_ref().clone());
        set_spec(&mut object, spec, desired.1);
        for key in [names::CONFIRM_DELETIONS, names::RECLAIM_TOPICS, names::RESOLVE_COMMITS] {
            set_annotation(
                &mut object,
                key,
                given.metadata.annotations.as_ref().and_then(|all| all.get(key)),
            );
        }
        let done = match known {
            Some(known) if *known.object == object && known.applied == applied => return Ok(None),
            Some(_) => "configured",
            None => "created",
        };
        // Write the KafkaMirror first, and then the `APPLIED` file, which records the manifest's values. If
        // the process stops in between, the manifest still differs from the `APPLIED` file, so it is applied
        // again.
        self.files.put_secret(OBJECTS, &name, &object)?;
        self.files.put_secret(APPLIED, &name, &applied)?;
        self.mirrors.all.insert(name, StoredMirror { object: Arc::new(object), applied, written: None });
        self.publish_mirrors();
        Ok(Some(done))
    }

    /// Deletes a KafkaMirror. Its topics stay.
    pub(crate) fn delete_mirror(&mut self, name: &str) -> Result<(), FileError> {
        self.files.remove(OBJECTS, name)?;
        self.mirrors.all.remove(name);
        self.files.remove(APPLIED, name)
    }

    /// Sets which cluster should serve a mirror's topics.
    pub(crate) fn set_serving(
        &mut self,
        name: &str,
        serving: Serving,
        without_source: bool,
    ) -> Result<(), Refusal> {
        let mirror = self.mirrors.all.get_mut(name).ok_or_else(|| no_such_mirror(name))?;
        let mut object = mirror.object.as_ref().clone();
        set_spec(&mut object, KafkaMirrorSpec { serving, ..mirror.object.spec.clone() }, without_source);
        self.files.put_secret(OBJECTS, name, &object)?;
        mirror.object = Arc::new(object);
        Ok(())
    }

    /// Returns whether any KafkaMirror, or leftover state of one, exists.
    pub(crate) fn has_mirrors(&self) -> bool {
        !self.mirrors.all.is_empty() || !self.mirrors.records.is_empty()
    }

    /// Advances each mirror's cutover or failback, and returns the time until the next call is due. The next
    /// [`Store::decide`] makes partitions start or stop following their source.
    pub(crate) fn step_mirrors(&mut self, reports: &Reports) -> Result<Duration, FileError> {
        let StoredMirrors { all, records, rounds, begun } = &mut self.mirrors;
        let wanted = |mirror: &StoredMirror| WantedMirror {
            object: mirror.object.clone(),
            client: Ok(mirror.applied.client.clone()),
        };
        let wanted: Vec<WantedMirror> = all.values().map(wanted).collect();
        let now = Now { monotonic: begun.get_or_insert_with(Instant::now).elapsed(), wall: Timestamp::now() };
        let step = rounds.step(&self.controller, &wanted, records, reports, now);
        if step.records != *records {
            self.files.put_secret(RECORDS, ALL, &step.records)?;
            *records = step.records;
        }
        self.publish_mirrors();
        self.controller.permit_switches(step.switches);
        step.events.iter().for_each(log_event);
        for (name, status) in step.statuses {
            self.update_status(&name, status, step.is_hurried);
        }
        Ok(step.next_look)
    }

    fn update_status(&mut self, name: &str, status: KafkaMirrorStatus, is_hurried: bool) {
        let Some(mirror) = self.mirrors.all.get_mut(name) else { return };
        let written = mirror.written.as_ref();
        let age = written.map_or(Duration::MAX, |(_, at)| at.elapsed());
        let is_due = !is_hurried && is_status_due(written.map(|(status, _)| status), &status, age);
        Arc::make_mut(&mut mirror.object).status = Some(status.clone());
        if is_due {
            if let Err(error) = self.files.put_secret(OBJECTS, name, mirror.object.as_ref()) {
                warn!(mirror = name, %error, "cannot write the KafkaMirror's status to its file");
            }
            mirror.written = Some((status, Instant::now()));
        }
    }

    fn publish_mirrors(&mut self) {
        self.assembler.set_mirrors(plans_of(&self.mirrors.records));
        self.controller.apply_mirrors(&self.mirrors.records, self.mirrors.all.keys().map(String::as_str));
    }
}

/// Returns which cluster should serve, and whether the cutover may proceed without the source.
fn desired_serving(object: &KafkaMirror) -> (Serving, bool) {
    let note = object.metadata.annotations.as_ref().and_then(|all| all.get(names::CUT_WITHOUT_SOURCE));
    (object.spec.serving, note.is_some_and(|value| value == "true"))
}

/// Sets the spec, and the annotation that lets a cutover proceed without the source cluster. If either
/// changes, raises `metadata.generation`, which marks the existing status as outdated.
fn set_spec(object: &mut KafkaMirror, spec: KafkaMirrorSpec, without_source: bool) {
    let is_new = spec != object.spec || without_source != desired_serving(object).1;
    object.metadata.generation = object.metadata.generation.map(|generation| generation + i64::from(is_new));
    set_annotation(object, names::CUT_WITHOUT_SOURCE, without_source.then_some("true"));
    object.spec = spec;
}

fn set_annotation(object: &mut KafkaMirror, key: &str, value: Option<impl ToString>) {
    let mut all = object.metadata.annotations.take().unwrap_or_default();
    match value {
        Some(value) => all.insert(key.to_owned(), value.to_string()),
        None => all.remove(key),
    };
    object.metadata.annotations = Some(all).filter(|all| !all.is_empty());
}

/// Creates a KafkaMirror with a uid and creation time, as the API server would.
fn new_mirror(name: &str, spec: KafkaMirrorSpec) -> KafkaMirror {
    let mut object = KafkaMirror::new(name, spec);
    object.metadata.uid = Some(Uuid::new_v4().to_string());
    object.metadata.creation_timestamp = Some(Time(Timestamp::now()));
    object.metadata.generation = Some(1);
    object
}

fn log_event(MirrorEvent { mirror, warning, reason, message }: &MirrorEvent) {
    if *warning {
        warn!(mirror, reason, "{message}");
    } else {
        info!(mirror, reason, "{message}");
    }
}
