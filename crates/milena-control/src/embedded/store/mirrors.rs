//! KafkaMirrors: the objects with their status, what their Secrets said, and how far each has come.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use milena_controller::mirrors::{MirrorNote, Mirrors, Now, Reports, WantedMirror, is_status_due};
use milena_crds::{
    KafkaMirror, KafkaMirrorSpec, KafkaMirrorStatus,
    mirror::{ClientProperties, MirrorRecords, Serving, plans_of},
    names,
};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use uuid::Uuid;

use super::Store;
use crate::{Refusal, embedded::files::FileError, mirrors::no_such_mirror};

/// Folders. All may hold passwords.
const OBJECTS: &str = "kafkamirrors";
const APPLIED: &str = "applied-mirrors";
const RECORDS: &str = "mirrors";
/// The one object of the last.
const ALL: &str = "all";

/// All mirrors of this process.
#[derive(Default)]
pub struct StoredMirrors {
    all: BTreeMap<String, StoredMirror>,
    records: MirrorRecords,
    rounds: Mirrors,
    /// When the first step was taken.
    begun: Option<Instant>,
}

struct StoredMirror {
    /// With the newest status.
    object: Arc<KafkaMirror>,
    applied: Applied,
    /// The status in its file, and when that was written.
    written: Option<(KafkaMirrorStatus, Instant)>,
}

/// What the files said when they were applied last.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Applied {
    name: String,
    client: ClientProperties,
    serving: Serving,
    without_source: bool,
}

impl Store {
    /// Reads all that is kept of mirrors.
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
        self.show_mirrors();
        Ok(())
    }

    /// The KafkaMirrors.
    pub fn mirrors(&self) -> impl Iterator<Item = &KafkaMirror> {
        self.mirrors.all.values().map(|mirror| mirror.object.as_ref())
    }

    /// Makes or changes a KafkaMirror, and answers which of the two. A cut that a client has asked for stays while the file
    /// says of it what it said before.
    pub fn apply_mirror(
        &mut self,
        given: &KafkaMirror,
        client: ClientProperties,
    ) -> Result<Option<&'static str>, FileError> {
        let name = given.metadata.name.clone().unwrap_or_default();
        let (serving, without_source) = wish_of(given);
        let applied = Applied { name: name.clone(), client, serving, without_source };
        let known = self.mirrors.all.get(&name);
        let is_as_before = |known: &&StoredMirror| {
            (known.applied.serving, known.applied.without_source) == (serving, without_source)
        };
        let wish =
            known.filter(is_as_before).map_or((serving, without_source), |known| wish_of(&known.object));
        let cluster = self.cluster.metadata.name.clone().unwrap_or_default();
        let spec = KafkaMirrorSpec { cluster, serving: wish.0, ..given.spec.clone() };
        let mut object =
            known.map_or_else(|| new_mirror(&name, spec.clone()), |known| known.object.as_ref().clone());
        set_spec(&mut object, spec, wish.1);
        for key in [names::CONFIRM_DELETIONS, names::RECLAIM_TOPICS] {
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
        // The object first: where the second write is lost, the same files are applied again.
        self.files.put_secret(OBJECTS, &name, &object)?;
        self.files.put_secret(APPLIED, &name, &applied)?;
        self.mirrors.all.insert(name, StoredMirror { object: Arc::new(object), applied, written: None });
        self.show_mirrors();
        Ok(Some(done))
    }

    /// Deletes a KafkaMirror. Its topics stay.
    pub fn delete_mirror(&mut self, name: &str) -> Result<(), FileError> {
        self.files.remove(OBJECTS, name)?;
        self.mirrors.all.remove(name);
        self.files.remove(APPLIED, name)
    }

    /// Says which cluster is to serve.
    pub fn set_serving(&mut self, name: &str, serving: Serving, without_source: bool) -> Result<(), Refusal> {
        let mirror = self.mirrors.all.get_mut(name).ok_or_else(|| no_such_mirror(name))?;
        let mut object = mirror.object.as_ref().clone();
        set_spec(&mut object, KafkaMirrorSpec { serving, ..mirror.object.spec.clone() }, without_source);
        self.files.put_secret(OBJECTS, name, &object)?;
        mirror.object = Arc::new(object);
        Ok(())
    }

    /// Whether there is a KafkaMirror, or what is left of one.
    pub fn has_mirrors(&self) -> bool {
        !self.mirrors.all.is_empty() || !self.mirrors.records.is_empty()
    }

    /// Takes each mirror one step further, and answers when the next is due. Partitions change sides by [`Store::decide`].
    pub fn step_mirrors(&mut self, reports: &Reports) -> Result<Duration, FileError> {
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
        self.show_mirrors();
        self.controller.permit_switches(step.switches);
        step.notes.iter().for_each(tell);
        for (name, status) in step.statuses {
            self.show_status(&name, status, step.is_hurried);
        }
        Ok(step.next_look)
    }

    fn show_status(&mut self, name: &str, status: KafkaMirrorStatus, is_hurried: bool) {
        let Some(mirror) = self.mirrors.all.get_mut(name) else { return };
        let written = mirror.written.as_ref();
        let age = written.map_or(Duration::MAX, |(_, at)| at.elapsed());
        let is_due = !is_hurried && is_status_due(written.map(|(status, _)| status), &status, age);
        Arc::make_mut(&mut mirror.object).status = Some(status.clone());
        if is_due {
            if let Err(error) = self.files.put_secret(OBJECTS, name, mirror.object.as_ref()) {
                warn!(mirror = name, %error, "the status in the object's file is old");
            }
            mirror.written = Some((status, Instant::now()));
        }
    }

    fn show_mirrors(&mut self) {
        self.assembler.set_mirrors(plans_of(&self.mirrors.records));
        self.controller.apply_mirrors(&self.mirrors.records, self.mirrors.all.keys().map(String::as_str));
    }
}

/// Which cluster is to serve, and whether the cut may do without the source.
fn wish_of(object: &KafkaMirror) -> (Serving, bool) {
    let note = object.metadata.annotations.as_ref().and_then(|all| all.get(names::CUT_WITHOUT_SOURCE));
    (object.spec.serving, note.is_some_and(|value| value == "true"))
}

/// The generation counts the annotation, too: a status of the one before says nothing of it.
fn set_spec(object: &mut KafkaMirror, spec: KafkaMirrorSpec, without_source: bool) {
    let is_new = spec != object.spec || without_source != wish_of(object).1;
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

/// A KafkaMirror as the API server would make it: with a uid and the time.
fn new_mirror(name: &str, spec: KafkaMirrorSpec) -> KafkaMirror {
    let mut object = KafkaMirror::new(name, spec);
    object.metadata.uid = Some(Uuid::new_v4().to_string());
    object.metadata.creation_timestamp = Some(Time(Timestamp::now()));
    object.metadata.generation = Some(1);
    object
}

fn tell(MirrorNote { mirror, warning, reason, message }: &MirrorNote) {
    if *warning {
        warn!(mirror, reason, "{message}");
    } else {
        info!(mirror, reason, "{message}");
    }
}
