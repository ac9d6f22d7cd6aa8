//! Routes that find and list schemas.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::{Value, json};
use uuid::Uuid;

use super::{Access, Handler, Outcome, version_number};
use crate::{
    contract::{has_rule_type, property},
    definition::Version,
    error::{Error, Result},
    state::Subject,
    subject::{self, ANY_CONTEXT, context_of, is_context},
};

impl<'a> Handler<'a> {
    /// Finds a version by ID. Prefers the request's `subject`, and falls back to any subject in the same context.
    pub(super) fn find_id(&self, id: &str) -> Result<&'a Arc<Version>> {
        let number: i32 = id.parse().map_err(|_| Error::no_route())?;
        let named = self.request.qualify(self.request.parameter("subject").unwrap_or_default());
        let named = self.registry.resolve_alias(named);
        if !is_context(&named) && self.may_read(&named) {
            for subject in self.subjects_across_contexts(&named) {
                if let Some(found) = self.registry.versions(&subject).iter().rfind(|it| it.id == number) {
                    return Ok(found);
                }
            }
        }
        self.first_readable(&mut self.registry.with_id(context_of(&named), number), id)
    }

    /// Returns the first version that the client may read. Access to any subject that contains a schema is enough.
    fn first_readable(
        &self,
        versions: &mut dyn Iterator<Item = &'a Arc<Version>>,
        id: &str,
    ) -> Result<&'a Arc<Version>> {
        let mut is_present = false;
        for version in versions {
            if self.may_read(&version.subject) {
                return Ok(version);
            }
            is_present = true;
        }
        Err(match is_present {
            true => Error::new(
                Error::FORBIDDEN,
                format!(
                    "User is denied operation on Schema {id}: it needs Describe on a topic that has this schema"
                ),
            ),
            false => Error::new(Error::SCHEMA_NOT_FOUND, format!("Schema {id} not found")),
        })
    }

    pub(super) fn schema_by_id(&self, id: &str) -> Result<Outcome> {
        let version = self.find_id(id)?;
        let mut fields = self.describe(version)?;
        fields.remove("id");
        if self.request.flag("fetchMaxId") {
            fields.insert("maxId".to_owned(), self.registry.highest_id(context_of(&version.subject)).into());
        }
        Ok(Outcome::json(fields))
    }

    fn versions_with_guid(&self, guid: &str) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        let registry = self.registry;
        Uuid::parse_str(guid).ok().into_iter().flat_map(move |guid| registry.with_guid(guid.as_u128()))
    }

    pub(super) fn schema_by_guid(&self, guid: &str) -> Result<Outcome> {
        let mut fields = self.describe(self.first_readable(&mut self.versions_with_guid(guid), guid)?)?;
        fields.retain(|name, _| !matches!(name.as_str(), "id" | "subject" | "version"));
        Ok(Outcome::json(fields))
    }

    pub(super) fn ids_of_guid(&self, guid: &str) -> Outcome {
        let readable = self.versions_with_guid(guid).filter(|version| self.may_read(&version.subject));
        let ids: BTreeSet<_> = readable.map(|version| (context_of(&version.subject), version.id)).collect();
        Outcome::json(
            ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})).collect::<Value>(),
        )
    }

    fn versions_with_id(&self, id: &str) -> Result<Vec<&'a Arc<Version>>> {
        let found = self.find_id(id)?;
        let all = self.registry.with_id(context_of(&found.subject), found.id);
        Ok(all
            .filter(|version| self.is_listed(version.is_deleted) && self.may_read(&version.subject))
            .collect())
    }

    pub(super) fn subjects_of_id(&self, id: &str) -> Result<Outcome> {
        let mut versions = self.versions_with_id(id)?;
        versions.dedup_by(|one, other| one.subject == other.subject);
        Ok(self.list(&mut versions.iter().map(|version| json!(*version.subject))))
    }

    pub(super) fn versions_of_id(&self, id: &str) -> Result<Outcome> {
        let versions = self.versions_with_id(id)?;
        Ok(self.list(&mut versions.iter().map(|it| json!({"subject": *it.subject, "version": it.number}))))
    }

    pub(super) fn find_version(
        &self,
        subject: &str,
        number: &str,
        include_deleted: bool,
    ) -> Result<&'a Arc<Version>> {
        self.require(Access::Read, subject)?;
        let (number, registry) = (version_number(number)?, self.registry);
        let found = self
            .subjects_across_contexts(subject)
            .iter()
            .find_map(|name| registry.version(name, number, include_deleted));
        found.ok_or_else(|| match registry.has_subject(subject, include_deleted) {
            true => Error::no_version(number),
            false => Error::no_subject(subject),
        })
    }

    pub(super) fn referenced_by(&self, version: &Version) -> Outcome {
        let referring = self.registry.referring_to(version).filter(|other| self.is_listed(other.is_deleted));
        let ids: BTreeSet<_> = referring.map(|other| (context_of(&other.subject), other.id)).collect();
        self.list(&mut ids.into_iter().map(|(_, id)| id.into()))
    }

    pub(super) fn latest_with_metadata(&self, subject: &str) -> Result<Outcome> {
        self.require(Access::Read, subject)?;
        let has_all = |version: &Version| {
            let mut wanted = self.request.parameters("key").zip(self.request.parameters("value"));
            let metadata = version.definition.metadata.as_ref();
            metadata.is_some() && wanted.all(|(key, value)| property(metadata, key) == Some(value))
        };
        let found =
            self.registry.versions(subject).iter().rfind(|it| self.is_listed(it.is_deleted) && has_all(it));
        self.describe(found.ok_or_else(|| self.no_match(subject))?).map(Outcome::json)
    }

    /// Returns the error for a search within a subject that found nothing.
    pub(super) fn no_match(&self, subject: &str) -> Error {
        match self.registry.has_subject(subject, self.request.flag("deleted")) {
            true => Error::new(Error::SCHEMA_NOT_FOUND, "Schema not found"),
            false => Error::no_subject(subject),
        }
    }

    pub(super) fn list_versions(&self, subject: &str) -> Result<Outcome> {
        self.require(Access::Read, subject)?;
        if !self.registry.has_subject(subject, self.is_listed(true)) {
            return Err(Error::no_subject(subject));
        }
        let negates = self.request.flag("deletedAsNegative");
        let listed =
            self.registry.versions(subject).iter().filter(|it| negates || self.is_listed(it.is_deleted));
        let number =
            |it: &Arc<Version>| if negates && it.is_deleted { it.number.saturating_neg() } else { it.number };
        Ok(self.list(&mut listed.map(|version| number(version).into())))
    }

    pub(super) fn list_subjects(&self) -> Outcome {
        let mut subjects = self.matching_subjects(ANY_CONTEXT);
        subjects
            .retain(|(_, subject)| self.is_listed(subject.versions.iter().all(|version| version.is_deleted)));
        self.list(&mut subjects.into_iter().map(|(name, _)| name.into()))
    }

    pub(super) fn list_schemas(&self) -> Result<Outcome> {
        let rule_type = self.request.parameter("ruleType").filter(|kind| !kind.is_empty());
        let has_rule = |version: &&Arc<Version>| {
            let rules = version.definition.rules.as_ref();
            rule_type.is_none_or(|kind| rules.is_some_and(|rules| has_rule_type(rules, kind)))
        };
        let mut versions = Vec::new();
        for (_, subject) in self.matching_subjects("") {
            let mut listed = subject.versions.iter().filter(|version| self.is_listed(version.is_deleted));
            match self.request.flag("latestOnly") {
                true => versions.extend(listed.next_back().filter(has_rule)),
                false => versions.extend(listed.filter(has_rule)),
            }
        }
        // Serialize one version at a time, because a JSON tree of all versions would use many times the memory of the
        // response.
        let (mut body, limit) = (String::from("["), milena_schemas::memory_limit() / 4);
        for version in self.request.window(versions.len()).filter_map(|place| versions.get(place)) {
            body.push_str(if body.len() > 1 { "," } else { "" });
            body.push_str(&Value::from(self.describe(version)?).to_string());
            if body.len() > limit {
                let message = format!(
                    "The list is larger than the {} MiB that the memory limit allows: page through it with offset and limit",
                    limit >> 20
                );
                return Err(Error::new(Error::MEMORY_LIMIT, message));
            }
        }
        Ok(Outcome::text(body + "]"))
    }

    pub(super) fn list_contexts(&self) -> Outcome {
        let prefix = self.request.parameter("contextPrefix").unwrap_or_default();
        self.list(&mut self.registry.contexts().filter(|name| name.starts_with(prefix)).map(Value::from))
    }

    /// Returns the subjects that have versions, match `subjectPrefix`, and are readable by the client.
    fn matching_subjects(&self, usual_prefix: &str) -> Vec<(&'a str, &'a Subject)> {
        let usual_prefix = if self.request.context.is_some() { "" } else { usual_prefix };
        let given = self.request.parameter("subjectPrefix").unwrap_or(usual_prefix);
        // The subject prefix may stop in the middle of a context name. For example, `:.te` matches the
        // subjects of the context `.team`.
        let is_partial = given.starts_with(":.") && given.matches(':').count() == 1;
        let prefix = if is_partial { given.to_owned() } else { self.request.qualify(given) };
        let matches = |name: &str| match prefix.strip_prefix(ANY_CONTEXT) {
            Some(rest) => subject::split(name).1.starts_with(rest),
            None => name.starts_with(&prefix) && (is_partial || context_of(name) == context_of(&prefix)),
        };
        let all = self.registry.subjects_from("");
        all.filter(|(name, subject)| !subject.versions.is_empty() && matches(name) && self.may_read(name))
            .collect()
    }

    /// Returns whether the request's `deleted` and `deletedOnly` flags select subjects or versions with this
    /// soft-delete state.
    pub(super) fn is_listed(&self, is_deleted: bool) -> bool {
        let only_deleted = self.request.flag("deletedOnly");
        if is_deleted { only_deleted || self.request.flag("deleted") } else { !only_deleted }
    }

    fn list(&self, items: &mut dyn Iterator<Item = Value>) -> Outcome {
        let window = self.request.window(usize::MAX);
        Outcome::json(items.skip(window.start).take(window.len()).collect::<Value>())
    }
}
