//! KafkaSchemas: which requests make the registry hold what an object says, and what its status tells of the answers.

mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use milena_crds::KafkaSchema;
use milena_crds::schema::{Compatibility, SchemaReference};
use milena_internal::schemas::{Answer, Question};
use serde_json::{Value, json};

pub use status::status;

/// What has become of a KafkaSchema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The subject has the schema.
    Registered {
        /// Its id.
        id: i32,
        /// Its version.
        version: i32,
        /// Whether the subject lacked it until now.
        is_new: bool,
    },
    /// It does not, and will not until something changes.
    Refused {
        /// The reason, as a condition names it.
        reason: &'static str,
        /// The cause, and what to do.
        message: String,
    },
    /// The registry cannot say now, for this reason.
    Unanswered(String),
}

impl Outcome {
    /// A refusal for that reason.
    #[must_use]
    pub fn refused(reason: &'static str, message: String) -> Self {
        Self::Refused { reason, message }
    }
}

#[derive(Clone, Copy)]
enum Stage<'a> {
    FindReference(&'a SchemaReference),
    ReadCompatibility,
    SetCompatibility(Compatibility),
    ResetCompatibility,
    LookUp,
    Register,
}

/// The exchange with the registry for one object. It only reads where the registry has what the object says.
pub struct Registration<'a> {
    object: &'a KafkaSchema,
    subject: String,
    stage: Stage<'a>,
    /// The references that were found so far, as the registry takes them.
    references: Vec<Value>,
    compatibility: Option<Compatibility>,
}

impl<'a> Registration<'a> {
    /// One that has not asked anything yet.
    #[must_use]
    pub fn new(object: &'a KafkaSchema) -> Self {
        let subject = object.subject();
        let status = object.status.as_ref().filter(|status| status.subject.as_ref() == Some(&subject));
        let compatibility = status.and_then(|status| status.compatibility);
        let mut new = Self { object, subject, stage: Stage::LookUp, references: Vec::new(), compatibility };
        new.stage = new.stage_after_reference();
        new
    }

    /// The compatibility that the object has set for its subject, by now.
    #[must_use]
    pub fn compatibility(&self) -> Option<Compatibility> {
        self.compatibility
    }

    /// The next request.
    #[must_use]
    pub fn question(&self) -> Question {
        let (spec, subject) = (&self.object.spec, escape(&self.subject));
        let query = if spec.normalize { "?normalize=true" } else { "" };
        let schema = || {
            json!({ "schemaType": spec.kind.name(), "schema": spec.schema, "references": self.references })
                .to_string()
        };
        let (method, target, body) = match self.stage {
            Stage::FindReference(SchemaReference { subject, version, .. }) => {
                let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
                ("GET", format!("/subjects/{}/versions/{version}", escape(subject)), String::new())
            }
            Stage::ReadCompatibility => ("GET", format!("/config/{subject}"), String::new()),
            Stage::SetCompatibility(level) => {
                ("PUT", format!("/config/{subject}"), json!({ "compatibility": level.name() }).to_string())
            }
            Stage::ResetCompatibility => ("DELETE", format!("/config/{subject}"), String::new()),
            Stage::LookUp => ("POST", format!("/subjects/{subject}{query}"), schema()),
            Stage::Register => ("POST", format!("/subjects/{subject}/versions{query}"), schema()),
        };
        Question { method: method.to_owned(), target, body }
    }

    /// Takes the answer to [`Self::question`]; none while there is more to ask.
    pub fn on_answer(&mut self, answer: &Answer) -> Option<Outcome> {
        let body: Value = serde_json::from_str(&answer.body).unwrap_or_default();
        let text = |field: &str| body.get(field).and_then(Value::as_str);
        let number = |field: &str| i32::try_from(body.get(field)?.as_i64()?).ok();
        let said = text("message").map_or_else(|| format!("status {}", answer.status), str::to_owned);
        let wanted = self.object.spec.compatibility;
        self.stage = match (self.stage, answer.status) {
            (_, 408 | 429 | 500..) => return Some(Outcome::Unanswered(said)),
            (Stage::FindReference(SchemaReference { name, subject, .. }), 200) => {
                self.references
                    .push(json!({ "name": name, "subject": subject, "version": number("version") }));
                self.stage_after_reference()
            }
            (Stage::FindReference(SchemaReference { name, subject, .. }), 404) => {
                let message = format!(
                    "spec.references[{name}]: {said} Register that schema first, for example by a KafkaSchema with the subject {subject}"
                );
                return Some(Outcome::refused("ReferenceNotFound", message));
            }
            (Stage::ReadCompatibility, 200 | 404) => {
                let holds = |level: &Compatibility| text("compatibilityLevel") == Some(level.name());
                match wanted {
                    Some(level) if !holds(&level) => Stage::SetCompatibility(level),
                    // Another level than the object's was set by somebody else, and stays.
                    None if self.compatibility.as_ref().is_some_and(holds) => Stage::ResetCompatibility,
                    _ => {
                        self.compatibility = wanted;
                        Stage::LookUp
                    }
                }
            }
            (Stage::SetCompatibility(_), 200) | (Stage::ResetCompatibility, 200 | 404) => {
                self.compatibility = wanted;
                Stage::LookUp
            }
            (Stage::LookUp | Stage::Register, 200) => {
                let is_new = matches!(self.stage, Stage::Register);
                return Some(match (number("id"), number("version")) {
                    (Some(id), Some(version)) => Outcome::Registered { id, version, is_new },
                    _ => Outcome::Unanswered("the registry's answer names no id and version".to_owned()),
                });
            }
            // Also where the schema cannot be read: the registration says why.
            (Stage::LookUp, _) => Stage::Register,
            (Stage::Register, 409) => {
                let message = format!("{said}. Change the schema, or spec.compatibility");
                return Some(Outcome::refused("Incompatible", message));
            }
            _ if number("error_code") == Some(INVALID_SCHEMA) => {
                return Some(Outcome::refused(
                    "InvalidSchema",
                    format!("{said} (spec.type is {})", self.object.spec.kind.name()),
                ));
            }
            _ => return Some(Outcome::refused("RegistryRefused", said)),
        };
        None
    }

    fn stage_after_reference(&self) -> Stage<'a> {
        let spec = &self.object.spec;
        match spec.references.get(self.references.len()) {
            Some(next) => Stage::FindReference(next),
            None if spec.compatibility.or(self.compatibility).is_some() => Stage::ReadCompatibility,
            None => Stage::LookUp,
        }
    }
}

/// The registry's code for a schema that it cannot read.
const INVALID_SCHEMA: i32 = 42201;

/// A subject as one segment of a path.
fn escape(subject: &str) -> String {
    let mut escaped = String::with_capacity(subject.len());
    for byte in subject.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

/// The objects with each behind those that it refers to, and otherwise in their order. Objects that change together then
/// make one version each.
#[must_use]
pub fn sort_by_references(mut waiting: Vec<&KafkaSchema>) -> Vec<&KafkaSchema> {
    let mut sorted = Vec::with_capacity(waiting.len());
    while !waiting.is_empty() {
        let subjects: BTreeSet<String> = waiting.iter().map(|one| one.subject()).collect();
        let (free, rest): (Vec<&KafkaSchema>, Vec<&KafkaSchema>) = waiting
            .into_iter()
            .partition(|one| one.spec.references.iter().all(|used| !subjects.contains(&used.subject)));
        if free.is_empty() {
            // They refer to each other.
            sorted.extend(rest);
            break;
        }
        sorted.extend(free);
        waiting = rest;
    }
    sorted
}

/// Why a namespace other than its cluster's may not have a subject: it has those of its own topics, and those that are named
/// after it. `owns_topic` is asked with Kafka's name.
#[must_use]
pub fn refuse_foreign_subject(
    subject: &str,
    namespace: &str,
    owns_topic: impl Fn(&str) -> bool,
) -> Option<Outcome> {
    let why = match subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")) {
        Some(topic) if owns_topic(topic) => return None,
        Some(topic) => format!("the topic {topic} has no KafkaTopic in this namespace"),
        None if subject.strip_prefix(namespace).is_some_and(|rest| rest.starts_with(['.', '_'])) => {
            return None;
        }
        None => format!("it belongs to no topic, and does not begin with {namespace}. or {namespace}_"),
    };
    let message = format!(
        "the subject {subject} is not this namespace's: {why}. Put the KafkaSchema into the cluster's namespace, or set \
         spec.namespaces.rights: Any in the KafkaCluster"
    );
    Some(Outcome::refused("SubjectNotAllowed", message))
}
