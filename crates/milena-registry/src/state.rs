//! The state built from the records of `_schemas`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, OnceLock},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use imbl::OrdMap;
use serde_json::{Value, json};

use crate::{
    config::{Config, LEVEL, Mode},
    definition::{Definition, LATEST, Version, hash_text},
    record::{Key, Record},
    request::{boolean, number, text},
    subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT, context_of, covers, qualify},
};

/// Subjects, versions, configs and modes at one offset of `_schemas`. Clones are cheap and share unchanged
/// data.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// Subjects by qualified name. Contexts that have a config or a mode also have an entry.
    subjects: OrdMap<Arc<str>, Arc<Subject>>,
    by_id: Index,
    by_guid: Index,
    /// For each schema version, the versions that refer to it.
    by_reference: Index,
    /// All contexts except the default context.
    contexts: Arc<BTreeSet<String>>,
    /// The highest schema ID ever assigned in each context.
    highest_ids: Arc<BTreeMap<String, i32>>,
    /// The record keys in `_schemas` that another registry serialized differently than Milena does, as pairs
    /// of Milena's key and the other registry's key. Compaction compares keys byte by byte. So a deletion
    /// must write a tombstone for both keys, or the deleted entry would reappear.
    key_variants: Arc<BTreeSet<(String, String)>>,
    /// Estimated memory of all schema versions, in bytes.
    version_bytes: usize,
}

/// The versions, config and mode of a subject. A context's config and mode are stored in this type too.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subject {
    /// The subject's versions, sorted by version number.
    pub versions: Vec<Arc<Version>>,
    pub config: Option<Config>,
    pub mode: Option<Mode>,
}

/// Schema versions sorted by a non-unique lookup key, such as the schema ID, then by subject and version
/// number.
#[derive(Clone, Debug, Default)]
struct Index(OrdMap<(u128, Arc<str>, i32), Arc<Version>>);

impl Index {
    fn set(&mut self, key: u128, version: &Arc<Version>, is_present: bool) {
        let key = (key, version.subject.clone(), version.number);
        match is_present {
            true => self.0.insert(key, version.clone()),
            false => self.0.remove(&key),
        };
    }

    fn find(&self, key: u128) -> impl Iterator<Item = &Arc<Version>> {
        let from = self.0.range((key, Arc::<str>::default(), i32::MIN)..);
        from.take_while(move |((own, ..), _)| *own == key).map(|(_, version)| version)
    }
}

/// Returns the index key of a schema ID. Each context has its own IDs.
fn id_key(context: &str, id: i32) -> u128 {
    let context = if context == DEFAULT_CONTEXT { 0 } else { hash_text(context) };
    (context << 32) | u128::from(id.cast_unsigned())
}

fn reference_key(subject: &str, version: i32) -> u128 {
    (hash_text(subject) << 32) | u128::from(version.cast_unsigned())
}

impl Registry {
    /// Applies the next record of `_schemas`. Records with an unknown key type are ignored.
    ///
    /// # Errors
    /// Returns the reason if the record is malformed and was skipped. The registry remains usable.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<(), String> {
        let json =
            |bytes| serde_json::from_slice::<Value>(bytes).map_err(|error| format!("invalid JSON: {error}"));
        let key_json = json(key)?;
        let Some(known) = Key::read(&key_json) else { return Ok(()) };
        let value = value.map(json).transpose()?.filter(|value| !value.is_null());
        let serialized = known.serialize();
        if serialized.as_bytes() != key {
            let both = (serialized, String::from_utf8_lossy(key).into_owned());
            let key_variants = Arc::make_mut(&mut self.key_variants);
            if value.is_some() {
                key_variants.insert(both)
            } else {
                key_variants.remove(&both)
            };
        }
        self.change(known, value.as_ref(), timestamp).map_err(|error| error.message)
    }

    fn change(&mut self, key: Key<'_>, value: Option<&Value>, timestamp: i64) -> crate::error::Result<()> {
        match (key, value) {
            (Key::Schema(subject, number), Some(value)) => {
                self.add_version(subject, number, value, timestamp)?
            }
            (Key::Schema(subject, number), None) => self.set_version(subject, number, None),
            (Key::Config(subject), value) => {
                self.edit(subject, &mut |it| it.config = value.map(Config::read))
            }
            (Key::Mode(subject), value) => {
                let name = value.map(|value| text(value, "mode")).transpose()?.flatten();
                // Treat an unknown mode from a newer registry as read-only.
                let mode = name.map(|name| Mode::from_name(name).unwrap_or(Mode::ReadOnly));
                self.edit(subject, &mut |it| it.mode = mode);
            }
            (Key::DeleteSubject(subject), Some(value)) => {
                let last = number(value, "version")?.unwrap_or(0);
                let live = self.versions(subject).iter().filter(|it| !it.is_deleted && it.number <= last);
                for version in live.cloned().collect::<Vec<_>>() {
                    let deleted = Version { is_deleted: true, ..Version::clone(&version) };
                    self.set_version(subject, version.number, Some(deleted));
                }
            }
            (Key::ClearSubject(scope), Some(_)) => {
                let deleted: Vec<_> = self.versions_in(scope).filter(|it| it.is_deleted).cloned().collect();
                deleted.iter().for_each(|version| self.set_version(&version.subject, version.number, None));
            }
            (Key::Context(name), Some(_)) => self.add_context(name),
            (Key::Context(name), None) => drop(Arc::make_mut(&mut self.contexts).remove(name)),
            (Key::Noop, Some(value)) => {
                let ids = value.get("highestIds").unwrap_or(&Value::Null);
                for context in ids.as_object().into_iter().flat_map(serde_json::Map::keys) {
                    self.record_id(context, number(ids, context)?.unwrap_or(0));
                }
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop, None) => {}
        }
        Ok(())
    }

    fn add_version(
        &mut self,
        subject: &str,
        version: i32,
        value: &Value,
        timestamp: i64,
    ) -> crate::error::Result<()> {
        let id = number(value, "id")?.ok_or_else(|| crate::Error::wrong_type("id", "an integer"))?;
        let context = context_of(subject);
        // Mark the schema ID as used before parsing the rest of the value. The ID must never be assigned
        // again, even if this record turns out to be malformed.
        self.record_id(context, id);
        let definition = Definition::read(value)?;
        // Prefer the record's `md5` field as the GUID. Confluent's registry stores that field when it
        // encrypts a schema's metadata, because the GUID cannot be computed from encrypted metadata.
        let kept = text(value, "md5")?.and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
        let guid = kept.map_or_else(|| definition.guid(), u128::from_be_bytes);
        let is_deleted = boolean(value, "deleted")?.unwrap_or(false);
        let (name, summary) = (subject.into(), OnceLock::new());
        let new =
            Version { subject: name, number: version, id, guid, definition, is_deleted, timestamp, summary };
        self.add_context(context);
        self.set_version(subject, version, Some(new));
        Ok(())
    }

    fn add_context(&mut self, name: &str) {
        if name != DEFAULT_CONTEXT && !self.contexts.contains(name) {
            Arc::make_mut(&mut self.contexts).insert(name.to_owned());
        }
    }

    fn record_id(&mut self, context: &str, id: i32) {
        if id > self.highest_id(context) {
            Arc::make_mut(&mut self.highest_ids).insert(context.to_owned(), id);
        }
    }

    fn set_version(&mut self, subject: &str, number: i32, new: Option<Version>) {
        let (new, mut old) = (new.map(Arc::new), None);
        self.edit(subject, &mut |it| {
            let place = it.versions.partition_point(|version| version.number < number);
            let is_present = it.versions.get(place).is_some_and(|version| version.number == number);
            old = it.versions.splice(place..place + usize::from(is_present), new.clone()).next();
        });
        for (version, is_present) in [(old, false), (new, true)] {
            let Some(version) = version else { continue };
            let (context, bytes) = (context_of(subject), version.estimate_memory());
            self.version_bytes = if is_present {
                self.version_bytes + bytes
            } else {
                self.version_bytes.saturating_sub(bytes)
            };
            self.by_id.set(id_key(context, version.id), &version, is_present);
            self.by_guid.set(version.guid, &version, is_present);
            for reference in &version.definition.references {
                let key = reference_key(&qualify(context, &reference.subject), reference.version);
                self.by_reference.set(key, &version, is_present);
            }
        }
    }

    fn edit(&mut self, name: &str, change: &mut dyn FnMut(&mut Subject)) {
        let mut subject = self.subjects.remove(name).map(Arc::unwrap_or_clone).unwrap_or_default();
        change(&mut subject);
        if !subject.versions.is_empty() || subject.config.is_some() || subject.mode.is_some() {
            self.subjects.insert(name.into(), Arc::new(subject));
        }
    }

    /// Returns the number of versions, including soft-deleted versions.
    pub fn version_count(&self) -> usize {
        self.by_id.0.len()
    }

    /// Rejects a new schema version if all versions together would exceed half of
    /// [`milena_schemas::memory_limit`]. The limit does not apply to versions that are loaded from
    /// `_schemas`.
    pub(crate) fn check_capacity(&self, new: &Version) -> crate::error::Result<()> {
        let limit = milena_schemas::memory_limit() / 2;
        if self.version_bytes + new.estimate_memory() <= limit {
            return Ok(());
        }
        let message = format!(
            "Cannot register the schema for subject '{}': stored schemas may use at most {} MiB, which is 1/8 of the \
             broker's memory limit. Permanently delete unused versions, or raise the memory limit",
            new.subject,
            limit >> 20
        );
        Err(crate::Error::new(crate::Error::MEMORY_LIMIT, message))
    }

    pub(crate) fn subject(&self, name: &str) -> Option<&Subject> {
        self.subjects.get(name).map(Arc::as_ref)
    }

    /// Returns the subjects and contexts whose qualified names start with `prefix`, sorted by name.
    pub(crate) fn subjects_from<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Subject)> {
        let from = self.subjects.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(name, subject)| (&**name, &**subject))
            .take_while(move |(name, _)| name.starts_with(prefix))
    }

    pub(crate) fn versions(&self, subject: &str) -> &[Arc<Version>] {
        self.subject(subject).map_or(&[], |subject| &subject.versions)
    }

    /// Returns the versions of a subject, or of all subjects in a context.
    pub(crate) fn versions_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Arc<Version>> {
        let subjects = self.subjects_from(if scope == ALL_CONTEXTS { "" } else { scope });
        subjects.filter(move |(name, _)| covers(scope, name)).flat_map(|(_, subject)| &subject.versions)
    }

    pub(crate) fn has_subject(&self, subject: &str, include_deleted: bool) -> bool {
        self.versions(subject).iter().any(|version| include_deleted || !version.is_deleted)
    }

    /// Returns a version by number. [`LATEST`] never selects a soft-deleted version.
    pub(crate) fn version(&self, subject: &str, number: i32, include_deleted: bool) -> Option<&Arc<Version>> {
        let versions = self.versions(subject);
        if number == LATEST {
            return versions.iter().rfind(|version| !version.is_deleted);
        }
        let place = versions.binary_search_by_key(&number, |version| version.number).ok()?;
        versions.get(place).filter(|version| include_deleted || !version.is_deleted)
    }

    pub(crate) fn with_id(&self, context: &str, id: i32) -> impl Iterator<Item = &Arc<Version>> + use<'_> {
        self.by_id.find(id_key(context, id))
    }

    pub(crate) fn with_guid(&self, guid: u128) -> impl Iterator<Item = &Arc<Version>> {
        self.by_guid.find(guid)
    }

    /// Returns the versions that refer to `version`.
    pub(crate) fn referring_to(&self, version: &Version) -> impl Iterator<Item = &Arc<Version>> + use<'_> {
        self.by_reference.find(reference_key(&version.subject, version.number))
    }

    /// Returns all contexts, starting with the default context.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        [DEFAULT_CONTEXT].into_iter().chain(self.contexts.iter().map(String::as_str))
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// Returns the target of the alias `name`, or `name` if it is not an alias.
    pub(crate) fn resolve_alias(&self, name: String) -> String {
        let alias = self.subject(&name).and_then(|subject| subject.config.as_ref()?.text("alias"));
        alias.map_or_else(|| name.clone(), |alias| qualify(context_of(&name), alias))
    }

    /// Returns the scopes whose config and mode apply to a subject, from global to specific.
    fn scopes(&self, name: &str) -> impl DoubleEndedIterator<Item = &Subject> + use<'_> {
        let context = subject::join(context_of(name), "");
        [self.subject(ALL_CONTEXTS), self.subject(&context), self.subject(name)].into_iter().flatten()
    }

    /// Returns the effective config of a subject.
    pub(crate) fn config_for(&self, name: &str) -> Config {
        let mut all = Config::default();
        self.scopes(name).filter_map(|scope| scope.config.clone()).for_each(|config| all.0.extend(config.0));
        all.0.insert(LEVEL.to_owned(), all.level().name().into());
        all
    }

    /// Returns the effective mode of a subject.
    pub(crate) fn mode_for(&self, name: &str) -> Mode {
        let modes = || self.scopes(name).filter_map(|scope| scope.mode);
        modes()
            .find(|mode| *mode == Mode::ReadOnlyOverride)
            .or_else(|| modes().next_back())
            .unwrap_or_default()
    }

    /// Returns a tombstone for `key`, and one for each different serialization of it that another registry
    /// wrote.
    pub(crate) fn tombstones(&self, key: Key<'_>) -> Vec<Record> {
        let ours = key.serialize();
        let others =
            self.key_variants.range((ours.clone(), String::new())..).take_while(|(key, _)| *key == ours);
        let all = others.map(|(_, other)| other).chain([&ours]);
        all.map(|key| Record { key: key.clone(), value: None }).collect()
    }

    /// Returns the records that permanently delete versions and prevent the reuse of their IDs.
    pub(crate) fn hard_delete(&self, versions: &[&Arc<Version>]) -> Vec<Record> {
        let mut records = Vec::new();
        if versions.iter().any(|version| version.id == self.highest_id(context_of(&version.subject))) {
            records.push(Key::Noop.with(json!({"highestIds": *self.highest_ids})));
        }
        // Delete the newest version first, because it may refer to an older one.
        for version in versions.iter().rev() {
            records.extend(self.tombstones(Key::Schema(&version.subject, version.number)));
        }
        records
    }
}
