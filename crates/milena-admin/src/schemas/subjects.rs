//! Operations on subjects and their versions.

use futures::future::join_all;
use hyper::Method;
use milena_schemas::{Format, Reference, Schema, describe_incompatibility};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Registry,
    client::{if_found, percent_encoded},
};
use crate::{Error, Resource, Result};

/// Maximum number of concurrent requests. Each needs its own connection.
const PARALLEL_REGISTRY_REQUESTS: usize = 4;
/// Maximum number of direct and transitive references of one schema.
const MAX_REFERENCES: usize = 1_000;

/// A schema in the form that the registry stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaText {
    /// The format: `AVRO`, `JSON` or `PROTOBUF`.
    #[serde(default = "avro")]
    pub schema_type: String,
    /// The schema text.
    pub schema: String,
    /// The schemas that it references.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<SchemaReference>>,
}

/// A reference from one schema to another.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SchemaReference {
    /// The name by which the referencing schema's text refers to the other schema, such as a Protobuf import
    /// path.
    pub name: String,
    /// The referenced subject.
    pub subject: String,
    /// The referenced version, or -1 for the latest.
    #[serde(default = "latest")]
    pub version: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SubjectVersion {
    /// The subject name.
    pub subject: String,
    /// The version number.
    pub version: i32,
    /// The schema id that records carry.
    pub id: i32,
    /// The GUID that records can carry in a header instead of the id. Older registries have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// The schema.
    #[serde(flatten)]
    pub text: SchemaText,
}

/// A summary of a subject and its latest version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    /// The subject name.
    pub subject: String,
    /// The format of the latest version.
    pub schema_type: String,
    /// The number of the latest version.
    pub version: i32,
    /// The schema id of the latest version.
    pub id: i32,
    /// The compatibility level, if the registry reports it.
    pub compatibility: Option<String>,
}

/// A registry-wide setting that a subject can override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The compatibility level.
    Compatibility,
    /// The registry mode, such as `READWRITE` or `READONLY`, which controls whether schemas can be
    /// registered.
    Mode,
}

/// The effective value of a [`Policy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyValue {
    /// The value, such as `BACKWARD` or `READONLY`.
    pub value: String,
    /// Whether `value` is the registry-wide value, because the subject does not override it.
    pub is_inherited: bool,
}

fn avro() -> String {
    Format::Avro.name().to_owned()
}

fn latest() -> i32 {
    -1
}

impl SchemaText {
    /// Returns the schema's format.
    ///
    /// # Errors
    /// Fails for an unknown format, such as one that a plugin of another registry added.
    pub(crate) fn format(&self) -> Result<Format> {
        let unknown = || unreadable(format!("unsupported schema type {}", self.schema_type));
        Format::from_name(&self.schema_type).ok_or_else(unknown)
    }

    /// Returns the schema, pretty-printed.
    #[must_use]
    pub fn indented(&self) -> String {
        self.format().map_or_else(|_| self.schema.clone(), |it| milena_schemas::indent(it, &self.schema))
    }

    /// Returns the schema's references.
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

/// Returns the URL path of a subject.
fn route(subject: &str) -> String {
    format!("/subjects/{}", percent_encoded(subject))
}

/// Returns the URL path of a subject's version, or of its latest version.
pub(super) fn version_route(subject: &str, version: Option<i32>) -> String {
    let version =
        version.filter(|it| *it != latest()).map_or_else(|| "latest".to_owned(), |it| it.to_string());
    format!("{}/versions/{version}", route(subject))
}

/// Splits `:.test:orders-value` into the context `:.test:` and the subject `orders-value`.
pub(super) fn split_context(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.and_then(|end| subject.split_at_checked(end + 3)).unwrap_or(("", subject))
}

/// Returns a schema's references in reverse order, for use as a stack. A referenced subject without a schema
/// context prefix (such as `:.test:`) gets the prefix of `subject`.
fn references_to_follow(subject: &str, text: &SchemaText) -> Vec<SchemaReference> {
    let mut references: Vec<_> = text.references().iter().rev().cloned().collect();
    for reference in references.iter_mut().filter(|it| split_context(&it.subject).0.is_empty()) {
        reference.subject.insert_str(0, split_context(subject).0);
    }
    references
}

impl Registry {
    /// Returns the sorted names of the subjects that the client can access. If `deleted` is true, includes
    /// soft-deleted subjects.
    pub async fn subject_names(&self, deleted: bool) -> Result<Vec<String>> {
        let mut names: Vec<String> = self.get(&format!("/subjects?deleted={deleted}")).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// Returns summaries of the named subjects, and skips those that were deleted.
    pub async fn subjects(&self, names: &[String]) -> Result<Vec<Subject>> {
        let mut subjects = Vec::with_capacity(names.len());
        for names in names.chunks(PARALLEL_REGISTRY_REQUESTS) {
            let mut requests = Vec::new();
            for name in names {
                requests.push(self.subject(name));
            }
            for subject in join_all(requests).await {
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

    /// Returns a subject's sorted version numbers. If `deleted` is true, includes soft-deleted versions.
    pub async fn version_numbers(&self, subject: &str, deleted: bool) -> Result<Vec<i32>> {
        let numbers = if_found(self.get(&format!("{}/versions?deleted={deleted}", route(subject))).await)?;
        let mut numbers: Vec<i32> =
            numbers.ok_or_else(|| Error::Missing(Resource::Subject(subject.to_string())))?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns the latest version, or the given version even if it is soft-deleted.
    pub async fn find_version(&self, subject: &str, version: Option<i32>) -> Result<Option<SubjectVersion>> {
        let deleted = version.is_some_and(|version| version != latest());
        if_found(self.get(&format!("{}?deleted={deleted}", version_route(subject, version))).await)
    }

    /// Like [`Registry::find_version`], but fails if the version does not exist.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SubjectVersion> {
        self.find_version(subject, version).await?.ok_or_else(|| match version {
            Some(version) if version != latest() => {
                Error::Missing(Resource::SubjectVersion(subject.to_string(), version))
            }
            _ => Error::Missing(Resource::Subject(subject.to_string())),
        })
    }

    /// Returns the schema with this id in the context of `subject`, or in the default context.
    pub async fn schema_by_id(&self, id: i32, subject: Option<&str>) -> Result<SchemaText> {
        let missing = || Error::Missing(Resource::Other(format!("schema with id {id}")));
        if let Some(subject) = subject {
            match self.get(&format!("/schemas/ids/{id}?subject={}", percent_encoded(subject))).await {
                // Look up the id again without `subject`, because the schema's real subject may be named
                // after the record type instead of the topic.
                Err(Error::Registry { status: 403 | 404, .. }) => {}
                found => return found,
            }
        }
        if_found(self.get(&format!("/schemas/ids/{id}")).await)?.ok_or_else(missing)
    }

    /// Parses a schema and all of its references. `pending` holds subject versions that are not registered
    /// yet. References resolve to these versions first, as if they were the latest in the registry.
    pub async fn parse(
        &self,
        subject: &str,
        text: &SchemaText,
        pending: &[SubjectVersion],
    ) -> Result<Schema> {
        let mut resolved: Vec<Reference> = Vec::new();
        let mut seen: Vec<String> = Vec::new();
        let mut memory = 0_usize;
        // Resolve depth first: a schema stays on this stack until its references are resolved.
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
                return Err(unreadable(format!("it has more than {MAX_REFERENCES} references")));
            }
            seen.push(name.clone());
            let is_meant =
                |it: &&SubjectVersion| it.subject == subject && [it.version, latest()].contains(&version);
            let planned = pending.iter().rfind(is_meant).cloned();
            let found = match planned {
                Some(planned) => planned,
                None => self.version(&subject, Some(version)).await?,
            };
            // Check the memory limit after each fetched reference, not only at the end. A schema can refer to
            // the same large schema under many names, and each name adds a copy.
            memory =
                memory.saturating_add(milena_schemas::estimate_memory(text.format()?, &found.text.schema));
            milena_schemas::check_memory(memory).map_err(|error| unreadable(error.to_string()))?;
            let further = references_to_follow(&subject, &found.text);
            path.push((Some(Reference { name, text: found.text.schema }), further));
        }
        Schema::parse(text.format()?, &text.schema, &resolved).map_err(|error| unreadable(error.to_string()))
    }

    /// Returns the version of `subject` under which this schema is registered, if any.
    pub async fn look_up(
        &self,
        subject: &str,
        text: &SchemaText,
        normalize: bool,
    ) -> Result<Option<SubjectVersion>> {
        let target = format!("{}?normalize={normalize}", route(subject));
        if_found(self.call(Method::POST, &target, Some(json!(text))).await)
    }

    /// Registers a schema as the next version of `subject`, unless it is already registered. Returns its id.
    pub async fn register(&self, subject: &str, text: &SchemaText, normalize: bool) -> Result<i64> {
        let target = format!("{}/versions?normalize={normalize}", route(subject));
        let response: Value = self.call(Method::POST, &target, Some(json!(text))).await?;
        response
            .get("id")
            .and_then(Value::as_i64)
            .ok_or_else(|| Error::Missing(Resource::Other("id in the registry's response".to_owned())))
    }

    /// Returns the reasons why the schema is incompatible with `subject`. The list is empty if it is
    /// compatible.
    pub async fn incompatibilities(
        &self,
        subject: &str,
        text: &SchemaText,
        normalize: bool,
    ) -> Result<Vec<String>> {
        let target = format!("/compatibility{}/versions?verbose=true&normalize={normalize}", route(subject));
        let Some(response) = if_found::<Value>(self.call(Method::POST, &target, Some(json!(text))).await)?
        else {
            return Ok(Vec::new());
        };
        if response.get("is_compatible") == Some(&Value::Bool(true)) {
            return Ok(Vec::new());
        }
        let messages = response.get("messages").and_then(Value::as_array).into_iter().flatten();
        let mut reasons: Vec<_> =
            messages.filter_map(Value::as_str).filter_map(describe_incompatibility).collect();
        if reasons.is_empty() {
            reasons.push("The registry gave no reason.".to_owned());
        }
        Ok(reasons)
    }

    /// Deletes a subject, or one version. Records can still be decoded unless `permanent` is true.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<()> {
        let target = if version.is_some() { version_route(subject, version) } else { route(subject) };
        let soft = self.call::<Value>(Method::DELETE, &target, None).await;
        // A permanent delete requires a soft delete first, which may already have happened.
        if !permanent
            || soft.as_ref().is_err_and(|error| !matches!(error, Error::Registry { status: 404, .. }))
        {
            return soft.map(drop);
        }
        self.call::<Value>(Method::DELETE, &format!("{target}?permanent=true"), None).await.map(drop)
    }

    /// Returns the effective compatibility level or mode of a subject, or of the whole registry if `subject`
    /// is `None`.
    pub async fn policy(&self, policy: Policy, subject: Option<&str>) -> Result<PolicyValue> {
        let field = if policy == Policy::Mode { "mode" } else { "compatibilityLevel" };
        let own = policy.target(subject);
        // A subject's own config may omit the compatibility level or mode, so fall back to the inherited
        // value.
        let targets = [
            format!("{own}?defaultToGlobal=false"),
            format!("{own}?defaultToGlobal=true"),
            policy.target(None),
        ];
        for (place, target) in targets.iter().enumerate() {
            let response: Option<Value> = if_found(self.get(target).await)?;
            if let Some(value) = response.as_ref().and_then(|response| response.get(field)?.as_str()) {
                return Ok(PolicyValue {
                    value: value.to_owned(),
                    is_inherited: place > 0 && subject.is_some(),
                });
            }
        }
        Err(Error::Missing(Resource::Other(format!("{field} in the registry's response"))))
    }

    /// Sets the compatibility level or the mode. If `value` is `None`, resets it to the registry's value or
    /// to the default.
    pub async fn set_policy(&self, policy: Policy, subject: Option<&str>, value: Option<&str>) -> Result<()> {
        let target = policy.target(subject);
        let Some(value) = value else {
            return if_found(self.call::<Value>(Method::DELETE, &target, None).await).map(drop);
        };
        let body =
            if policy == Policy::Mode { json!({ "mode": value }) } else { json!({ "compatibility": value }) };
        self.call::<Value>(Method::PUT, &target, Some(body)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_inherit_the_schema_context() {
        let reference =
            |subject: &str| SchemaReference { name: String::new(), subject: subject.to_owned(), version: 1 };
        let text =
            SchemaText { references: Some(vec![reference("a"), reference(":.:b")]), ..SchemaText::default() };
        assert_eq!(references_to_follow(":.test:c", &text), [reference(":.:b"), reference(":.test:a")]);
        assert_eq!(references_to_follow("c:d", &text), [reference(":.:b"), reference("a")]);
        assert_eq!(version_route("a/b c.proto", Some(-1)), "/subjects/a%2Fb%20c.proto/versions/latest");
    }
}
