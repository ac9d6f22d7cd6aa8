//! Delete routes. A soft delete hides a version and keeps its ID readable. A hard delete requires a soft delete first.

use std::sync::Arc;

use serde_json::json;

use super::{Access, Handler, Outcome, Reply, version_number};
use crate::{
    Record,
    definition::{LATEST, Version},
    error::{Error, Result},
    record::Key,
    subject::context_of,
};

impl Handler<'_> {
    pub(super) fn delete_version(&self, subject: &str, number: &str) -> Result<Outcome> {
        self.require(Access::Delete, subject)?;
        let (number, is_hard) = (version_number(number)?, self.request.flag("permanent"));
        let versions = self.registry.versions(subject);
        let found = self.registry.version(subject, number, true);
        let version = match found.or(versions.last().filter(|_| is_hard && number == LATEST)) {
            Some(version) => version,
            None if versions.is_empty() => return Err(Error::no_subject(subject)),
            None => return Err(Error::no_version(number)),
        };
        let name = format!("Subject '{subject}' Version {}", version.number);
        if version.is_deleted && !is_hard {
            return Err(soft_deleted(Error::VERSION_SOFT_DELETED, &name));
        }
        self.require_writable(subject)?;
        self.require_unreferenced(version, &|other| is_hard || !other.is_deleted)?;
        let records = match (is_hard, version.is_deleted) {
            (true, false) => return Err(not_soft_deleted(Error::VERSION_NOT_SOFT_DELETED, &name)),
            (true, true) => self.hard_delete(subject, &[version]),
            (false, _) => {
                let deleted = Version { is_deleted: true, ..Version::clone(version) };
                vec![Key::Schema(subject, version.number).with(deleted.to_fields())]
            }
        };
        Ok(Outcome::json(version.number).after(records))
    }

    pub(super) fn delete_subject(&self, subject: &str) -> Result<Outcome> {
        self.require(Access::Delete, subject)?;
        let (is_hard, name) = (self.request.flag("permanent"), format!("Subject '{subject}'"));
        if !self.registry.has_subject(subject, true) {
            return Err(Error::no_subject(subject));
        }
        let versions: Vec<_> =
            self.registry.versions(subject).iter().filter(|it| is_hard || !it.is_deleted).collect();
        let last = versions.last().ok_or_else(|| soft_deleted(Error::SUBJECT_SOFT_DELETED, &name))?;
        self.require_writable(subject)?;
        for version in &versions {
            self.require_unreferenced(version, &|other| {
                *other.subject != *subject && (is_hard || !other.is_deleted)
            })?;
        }
        let records = if !is_hard {
            vec![Key::DeleteSubject(subject).with(json!({"subject": subject, "version": last.number}))]
        } else if versions.iter().all(|version| version.is_deleted) {
            self.hard_delete(subject, &versions)
        } else {
            return Err(not_soft_deleted(Error::SUBJECT_NOT_SOFT_DELETED, &name));
        };
        Ok(Outcome::json(versions.iter().map(|version| version.number).collect::<Vec<_>>()).after(records))
    }

    pub(super) fn delete_context(&self, scope: &str) -> Result<Outcome> {
        self.require(Access::Configure, scope)?;
        let context = context_of(scope);
        if self.registry.versions_in(scope).next().is_some() {
            return Err(Error::new(
                Error::CONTEXT_NOT_EMPTY,
                format!("The specified context '{context}' is not empty."),
            ));
        }
        let is_present = self.registry.contexts().skip(1).any(|known| known == context);
        let records = if is_present { self.registry.tombstones(Key::Context(context)) } else { Vec::new() };
        Ok(Outcome { reply: Reply { status: 204, body: String::new() }, records })
    }

    /// Returns the records of a hard delete. The subject's config and mode are deleted with its last version.
    fn hard_delete(&self, subject: &str, versions: &[&Arc<Version>]) -> Vec<Record> {
        let mut records = self.registry.hard_delete(versions);
        if let Some(left) = self.registry.subject(subject).filter(|it| it.versions.len() == versions.len()) {
            let keys =
                [left.config.as_ref().map(|_| Key::Config(subject)), left.mode.map(|_| Key::Mode(subject))];
            records.extend(keys.into_iter().flatten().flat_map(|key| self.registry.tombstones(key)));
        }
        records
    }

    /// Fails if another schema version references `version`. Only versions for which `counts` returns true
    /// are considered.
    pub(super) fn require_unreferenced(
        &self,
        version: &Version,
        counts: &dyn Fn(&Version) -> bool,
    ) -> Result<()> {
        let Some(other) = self.registry.referring_to(version).find(|other| counts(other)) else {
            return Ok(());
        };
        let message = format!(
            "One or more references exist to the schema {{subject={},version={}}}: the schema with id {} refers to it.",
            version.subject, version.number, other.id
        );
        Err(Error::new(Error::REFERENCED, message))
    }
}

fn soft_deleted(code: u32, name: &str) -> Error {
    Error::new(code, format!("{name} was soft deleted. Set permanent=true to delete permanently"))
}

fn not_soft_deleted(code: u32, name: &str) -> Error {
    Error::new(code, format!("{name} was not deleted first before being permanently deleted"))
}
