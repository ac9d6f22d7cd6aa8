//! Subjects and their versions.

use futures::future::join_all;
use hyper::Method;
use milena_schemas::{Format, Reference, Schema, describe_incompatibility};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Registry,
    client::{if_found, percent_encoded},
};
use crate::{Error, Result};

/// So many requests are under way at a time, each with a connection.
const PARALLEL_REGISTRY_REQUESTS: usize = 4;
/// So many schemas one schema may refer to, with those that they refer to.
const MAX_REFERENCES: usize = 1_000;

/// A schema as a registry has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaText {
    /// `AVRO`, `JSON` or `PROTOBUF`.
    #[serde(default = "avro")]
    pub schema_type: String,
    /// The schema itself.
    pub schema: String,
    /// Those that it refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<SchemaReference>>,
}

/// A schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SchemaReference {
    /// What the other one calls it.
    pub name: String,
    /// Its subject.
    pub subject: String,
    /// Its version; -1 is the latest.
    #[serde(default = "latest")]
    pub version: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SubjectVersion {
    /// The subject.
    pub subject: String,
    /// Its number there.
    pub version: i32,
    /// The id that records carry.
    pub id: i32,
    /// What records carry in a header instead; none in older registries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// The schema.
    #[serde(flatten)]
    pub text: SchemaText,
}

/// A subject in a list, by its latest version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    /// Its name.
    pub subject: String,
    /// The language of that version.
    pub schema_type: String,
    /// Its number.
    pub version: i32,
    /// Its id.
    pub id: i32,
    /// Which changes the subject takes; none where the registry does not tell.
    pub compatibility: Option<String>,
}

/// What a registry has for itself, and a subject may have otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Which changes are taken.
    Compatibility,
    /// Whether any are.
    Mode,
}

/// What applies of a [`Policy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyValue {
    /// Such as `BACKWARD` or `READONLY`.
    pub value: String,
    /// Whether the subject has it from the registry.
    pub is_inherited: bool,
}

fn avro() -> String {
    Format::Avro.name().to_owned()
}

fn latest() -> i32 {
    -1
}

impl SchemaText {
    /// Its language.
    ///
    /// # Errors
    /// It is one that a plugin of another registry has added.
    pub fn format(&self) -> Result<Format> {
        let unknown = || unreadable(format!("{} is no type that is known here", self.schema_type));
        Format::from_name(&self.schema_type).ok_or_else(unknown)
    }

    /// The schema on many lines.
    #[must_use]
    pub fn indented(&self) -> String {
        self.format().map_or_else(|_| self.schema.clone(), |it| milena_schemas::indent(it, &self.schema))
    }

    /// Those that it refers to.
    #[must_use]
    pub fn references(&self) -> &[SchemaReference] {
        self.references.as_deref().unwrap_or_default()
    }
}

impl Policy {
    fn target(self, subject: Option<&str>) -> String {
        let route = if self == Policy::Mode { "/mode" } else { "/config" };
        subject.map_or_else(|| route.to_owned(), |subject| format!("{route}/{}", percent_encoded(subject)))
    }
}

fn unreadable(reason: String) -> Error {
    Error::Malformed { what: "the schema".to_owned(), reason }
}

/// The route of a subject.
fn route(subject: &str) -> String {
    format!("/subjects/{}", percent_encoded(subject))
}

/// The route of one of its versions, or of the latest.
pub(super) fn version_route(subject: &str, version: Option<i32>) -> String {
    let version =
        version.filter(|it| *it != latest()).map_or_else(|| "latest".to_owned(), |it| it.to_string());
    format!("{}/versions/{version}", route(subject))
}

/// `:.test:orders-value` is the subject `orders-value` in the context `:.test:`.
pub(super) fn split_context(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.and_then(|end| subject.split_at_checked(end + 3)).unwrap_or(("", subject))
}

/// The references of a schema, last first, and each with its context: without one it is in that of the schema.
fn references_to_follow(subject: &str, text: &SchemaText) -> Vec<SchemaReference> {
    let mut references: Vec<_> = text.references().iter().rev().cloned().collect();
    for reference in references.iter_mut().filter(|it| split_context(&it.subject).0.is_empty()) {
        reference.subject.insert_str(0, split_context(subject).0);
    }
    references
}

impl Registry {
    /// The names of the subjects that the client may see, in order; with `deleted` those that were soft-deleted, too.
    pub async fn subject_names(&self, deleted: bool) -> Result<Vec<String>> {
        let mut names: Vec<String> = self.get(&format!("/subjects?deleted={deleted}")).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// These subjects, but for those that are deleted by now.
    pub async fn subjects(&self, names: &[String]) -> Result<Vec<Subject>> {
        let mut subjects = Vec::with_capacity(names.len());
        for names in names.chunks(PARALLEL_REGISTRY_REQUESTS) {
            let mut asked = Vec::new();
            for name in names {
                asked.push(self.subject(name));
            }
            for subject in join_all(asked).await {
                subjects.extend(subject?);
            }
        }
        Ok(subjects)
    }

    async fn subject(&self, name: &str) -> Result<Option<Subject>> {
        let Some(latest) = self.find_version(name, None).await? else { return Ok(None) };
        let compatibility = self.policy(Policy::Compatibility, Some(name)).await.ok().map(|it| it.value);
        let SubjectVersion { version, id, text, .. } = latest;
        Ok(Some(Subject {
            subject: name.to_owned(),
            schema_type: text.schema_type,
            version,
            id,
            compatibility,
        }))
    }

    /// The numbers of a subject's versions, in order; with `deleted` those that were soft-deleted, too.
    pub async fn version_numbers(&self, subject: &str, deleted: bool) -> Result<Vec<i32>> {
        let numbers = if_found(self.get(&format!("{}/versions?deleted={deleted}", route(subject))).await)?;
        let mut numbers: Vec<i32> = numbers.ok_or_else(|| Error::Missing(format!("subject {subject}")))?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The latest version, or the one with that number, even where it is soft-deleted.
    pub async fn find_version(&self, subject: &str, version: Option<i32>) -> Result<Option<SubjectVersion>> {
        let deleted = version.is_some_and(|version| version != latest());
        if_found(self.get(&format!("{}?deleted={deleted}", version_route(subject, version))).await)
    }

    /// The same of one that has to exist.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SubjectVersion> {
        self.find_version(subject, version).await?.ok_or_else(|| match version {
            Some(version) if version != latest() => {
                Error::Missing(format!("version {version} of subject {subject}"))
            }
            _ => Error::Missing(format!("subject {subject}")),
        })
    }

    /// The schema that has this id in the context of a subject, or in the default one.
    pub async fn schema_by_id(&self, id: i32, subject: Option<&str>) -> Result<SchemaText> {
        let missing = || Error::Missing(format!("schema with id {id}"));
        if let Some(subject) = subject {
            match self.get(&format!("/schemas/ids/{id}?subject={}", percent_encoded(subject))).await {
                // The subject may be named after the record, not after the topic.
                Err(Error::Registry { status: 403 | 404, .. }) => {}
                found => return found,
            }
        }
        if_found(self.get(&format!("/schemas/ids/{id}")).await)?.ok_or_else(missing)
    }

    /// Parses a schema with all that it refers to. `pending` has versions that are not registered yet, and count as the latest.
    pub async fn parse(
        &self,
        subject: &str,
        text: &SchemaText,
        pending: &[SubjectVersion],
    ) -> Result<Schema> {
        let mut resolved: Vec<Reference> = Vec::new();
        let mut seen: Vec<String> = Vec::new();
        let mut memory = 0_usize;
        // Depth first: each schema waits here for those that it refers to.
        let mut path = vec![(None, references_to_follow(subject, text))];
        while let Some((_, left)) = path.last_mut() {
            let Some(SchemaReference { name, subject, version }) = left.pop() else {
                resolved.extend(path.pop().and_then(|(reference, _)| reference));
                continue;
            };
            if seen.contains(&name) {
                continue;
            }
            if seen.len() == MAX_REFERENCES {
                return Err(unreadable(format!("it refers to more than {MAX_REFERENCES} others")));
            }
            seen.push(name.clone());
            let is_meant =
                |it: &&SubjectVersion| it.subject == subject && [it.version, latest()].contains(&version);
            let planned = pending.iter().rfind(is_meant).cloned();
            let found = match planned {
                Some(planned) => planned,
                None => self.version(&subject, Some(version)).await?,
            };
            // Checked before the next one is fetched, because many names can lead to one large schema.
            memory =
                memory.saturating_add(milena_schemas::estimate_memory(text.format()?, &found.text.schema));
            milena_schemas::check_memory(memory).map_err(|error| unreadable(error.to_string()))?;
            let further = references_to_follow(&subject, &found.text);
            path.push((Some(Reference { name, text: found.text.schema }), further));
        }
        Schema::parse(text.format()?, &text.schema, &resolved).map_err(|error| unreadable(error.to_string()))
    }

    /// The version of a subject that has this schema.
    pub async fn look_up(
        &self,
        subject: &str,
        text: &SchemaText,
        normalize: bool,
    ) -> Result<Option<SubjectVersion>> {
        let target = format!("{}?normalize={normalize}", route(subject));
        if_found(self.ask(Method::POST, &target, Some(json!(text))).await)
    }

    /// Makes a schema the next version of a subject, unless it is one already. Returns its id.
    pub async fn register(&self, subject: &str, text: &SchemaText, normalize: bool) -> Result<i64> {
        let target = format!("{}/versions?normalize={normalize}", route(subject));
        let told: Value = self.ask(Method::POST, &target, Some(json!(text))).await?;
        told.get("id")
            .and_then(Value::as_i64)
            .ok_or_else(|| Error::Missing("id in the registry's answer".to_owned()))
    }

    /// Why the subject would not take this schema, in sentences; none where it would.
    pub async fn incompatibilities(
        &self,
        subject: &str,
        text: &SchemaText,
        normalize: bool,
    ) -> Result<Vec<String>> {
        let target = format!("/compatibility{}/versions?verbose=true&normalize={normalize}", route(subject));
        let Some(told) = if_found::<Value>(self.ask(Method::POST, &target, Some(json!(text))).await)? else {
            return Ok(Vec::new());
        };
        if told.get("is_compatible") == Some(&Value::Bool(true)) {
            return Ok(Vec::new());
        }
        let messages = told.get("messages").and_then(Value::as_array).into_iter().flatten();
        let mut reasons: Vec<_> =
            messages.filter_map(Value::as_str).filter_map(describe_incompatibility).collect();
        if reasons.is_empty() {
            reasons.push("The registry gives no reason.".to_owned());
        }
        Ok(reasons)
    }

    /// Deletes a subject, or one version. Records stay readable, unless it is `permanent`.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<()> {
        let target = if version.is_some() { version_route(subject, version) } else { route(subject) };
        let soft = self.ask::<Value>(Method::DELETE, &target, None).await;
        // A registry deletes for good only what is soft-deleted, which this may be already.
        if !permanent
            || soft.as_ref().is_err_and(|error| !matches!(error, Error::Registry { status: 404, .. }))
        {
            return soft.map(drop);
        }
        self.ask::<Value>(Method::DELETE, &format!("{target}?permanent=true"), None).await.map(drop)
    }

    /// What applies to a subject, or to the registry.
    pub async fn policy(&self, policy: Policy, subject: Option<&str>) -> Result<PolicyValue> {
        let field = if policy == Policy::Mode { "mode" } else { "compatibilityLevel" };
        let own = policy.target(subject);
        // A subject may have other settings of its own, and not this one.
        let targets = [
            format!("{own}?defaultToGlobal=false"),
            format!("{own}?defaultToGlobal=true"),
            policy.target(None),
        ];
        for (place, target) in targets.iter().enumerate() {
            let told: Option<Value> = if_found(self.get(target).await)?;
            if let Some(value) = told.as_ref().and_then(|told| told.get(field)?.as_str()) {
                return Ok(PolicyValue {
                    value: value.to_owned(),
                    is_inherited: place > 0 && subject.is_some(),
                });
            }
        }
        Err(Error::Missing(format!("{field} in the registry's answer")))
    }

    /// Sets it; without a value it goes back to the registry's, or to the default.
    pub async fn set_policy(&self, policy: Policy, subject: Option<&str>, value: Option<&str>) -> Result<()> {
        let target = policy.target(subject);
        let Some(value) = value else {
            return if_found(self.ask::<Value>(Method::DELETE, &target, None).await).map(drop);
        };
        let body =
            if policy == Policy::Mode { json!({ "mode": value }) } else { json!({ "compatibility": value }) };
        self.ask::<Value>(Method::PUT, &target, Some(body)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_in_the_context_of_its_schema_unless_it_names_one() {
        let reference =
            |subject: &str| SchemaReference { name: String::new(), subject: subject.to_owned(), version: 1 };
        let text =
            SchemaText { references: Some(vec![reference("a"), reference(":.:b")]), ..SchemaText::default() };
        assert_eq!(references_to_follow(":.test:c", &text), [reference(":.:b"), reference(":.test:a")]);
        assert_eq!(references_to_follow("c:d", &text), [reference(":.:b"), reference("a")]);
        assert_eq!(version_route("a/b c.proto", Some(-1)), "/subjects/a%2Fb%20c.proto/versions/latest");
    }
}
