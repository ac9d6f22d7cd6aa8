//! Schema definitions as clients send them and `_schemas` stores them, and the resolution of their
//! references.

use std::{collections::BTreeSet, sync::OnceLock};

use md5::{Digest as _, Md5};
use milena_schemas::{Format, Schema, check_memory, count_json_tokens, estimate_memory};
use serde_json::{Map, Value, json};

use crate::{
    Registry,
    contract::{self, read_metadata, read_rules},
    error::{Error, Result},
    request::{field, list, number, text},
    subject::{context_of, qualify},
};

/// The version number that means "latest".
pub(crate) const LATEST: i32 = -1;
/// Limits on the depth of references and on the number of schemas that they reach.
const MAX_REFERENCE_DEPTH: usize = 100;
const MAX_REFERENCES: usize = 2000;
/// Estimated memory of a version and its index entries without its texts, in bytes.
const BYTES_PER_VERSION: usize = 1024;
/// Estimated memory, in bytes, of one schema reference, or of one JSON token in a version's metadata and
/// rules.
const BYTES_PER_ENTRY: usize = 256;

/// A reference to a version of another subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    /// The name that the referring schema uses for the referenced one: an Avro type name, a Protobuf import
    /// path or a `$ref` URL.
    pub name: String,
    /// The subject as the client sent it. Without a context prefix, it is in the context of the referring schema.
    pub subject: String,
    pub version: i32,
}

/// The content that a schema ID identifies: the schema's type, text, references, metadata and rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// The `schemaType`. A topic migrated from another registry may contain types that a plugin added.
    pub kind: String,
    pub text: String,
    pub references: Vec<Reference>,
    pub metadata: Option<Value>,
    pub rules: Option<Value>,
}

impl Definition {
    /// Reads a definition from a request body or a record value.
    pub(crate) fn read(object: &Value) -> Result<Definition> {
        let kind = text(object, "schemaType")?.filter(|kind| !kind.is_empty()).unwrap_or("AVRO");
        let in_quotes = |_| invalid("'schema' must be a string: encode the schema's JSON as a JSON string");
        Ok(Definition {
            kind: Format::from_name(kind).map_or(kind, |format| format.name()).to_owned(),
            text: text(object, "schema").map_err(in_quotes)?.unwrap_or_default().to_owned(),
            references: list(object, "references")?.iter().map(read_reference).collect::<Result<_>>()?,
            metadata: field(object, "metadata").map(read_metadata).transpose()?,
            rules: field(object, "ruleSet").map(read_rules).transpose()?,
        })
    }

    /// Returns the JSON fields that represent this definition in REST responses and in `_schemas` records.
    pub(crate) fn to_fields(&self) -> Map<String, Value> {
        let reference =
            |one: &Reference| json!({"name": one.name, "subject": one.subject, "version": one.version});
        let references =
            (!self.references.is_empty()).then(|| self.references.iter().map(reference).collect());
        let all = [
            ("schemaType", Some(self.kind.as_str().into())),
            ("schema", Some(self.text.as_str().into())),
            ("references", references),
            ("metadata", self.metadata.clone()),
            ("ruleSet", self.rules.clone()),
        ];
        let mut fields = Map::new();
        fields.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        fields
    }

    /// Computes the GUID the same way as Confluent's registry, because GUIDs in record headers must stay valid after a
    /// migration.
    pub(crate) fn guid(&self) -> u128 {
        let mut digest = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        contract::hash(&mut digest, self.metadata.as_ref(), self.rules.as_ref());
        u128::from_be_bytes(digest.finalize().into())
    }

    /// Parses the definition as a schema of `subject`. If `include_deleted` is set, it may refer to soft-deleted
    /// versions.
    pub(crate) fn parse(&self, registry: &Registry, subject: &str, include_deleted: bool) -> Result<Schema> {
        let unknown = || invalid(format!("Invalid schema type {}: use AVRO, JSON or PROTOBUF", self.kind));
        let format = Format::from_name(&self.kind).ok_or_else(unknown)?;
        let mut resolver = Resolver {
            registry,
            include_deleted,
            format,
            seen: BTreeSet::new(),
            found: Vec::new(),
            memory: 0,
        };
        resolver.resolve(subject, &self.references, 0)?;
        Schema::parse(format, &self.text, &resolver.found).map_err(|error| self.invalid(&error))
    }

    /// Returns a hash of the schema text. Texts with the same hash count as the same version of a subject.
    /// `canonical` is the text as it would be stored.
    ///
    /// For Avro, the hash ignores the order of properties. It is also the same whether a type is referenced
    /// or inlined, because generated classes inline all referenced types.
    pub(crate) fn text_hash(&self, schema: &Schema, canonical: &str) -> u128 {
        if self.kind != Format::Avro.name() {
            return hash_text(canonical);
        }
        let write_out = || Schema::parse(Format::Avro, &schema.formatted_text("resolved")?, &[]).ok();
        let whole = if self.references.is_empty() { None } else { write_out() };
        hash_text(&whole.as_ref().unwrap_or(schema).normalized_text())
    }

    /// Returns the error that rejects this schema.
    pub(crate) fn invalid(&self, error: &milena_schemas::Error) -> Error {
        invalid(format!("Invalid schema of type {}, details: {error}", self.kind))
    }
}

/// Returns an "invalid schema" error.
pub(crate) fn invalid(message: impl std::fmt::Display) -> Error {
    Error::new(Error::INVALID_SCHEMA, message)
}

/// Returns the error for a reference to a version that does not exist.
pub(crate) fn missing_reference(subject: &str, version: i32) -> Error {
    invalid(format!(
        "Invalid schema: No schema reference found for subject \"{subject}\" and version {version}"
    ))
}

fn read_reference(given: &Value) -> Result<Reference> {
    match (text(given, "name")?, text(given, "subject")?, number(given, "version")?) {
        (Some(name), Some(subject), Some(version)) => {
            Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
        }
        _ => Err(invalid(format!("Invalid reference {given}: it needs name, subject and version"))),
    }
}

/// Collects referenced schemas in dependency order.
struct Resolver<'a> {
    registry: &'a Registry,
    include_deleted: bool,
    seen: BTreeSet<&'a str>,
    found: Vec<milena_schemas::Reference>,
    format: Format,
    /// Estimated memory for parsing all referenced schemas collected so far, in bytes.
    memory: usize,
}

impl<'a> Resolver<'a> {
    fn resolve(&mut self, parent: &str, references: &'a [Reference], depth: usize) -> Result<()> {
        if depth > MAX_REFERENCE_DEPTH || self.seen.len() > MAX_REFERENCES {
            return Err(invalid(format!(
                "Invalid schema: references may be at most {MAX_REFERENCE_DEPTH} levels deep and reach at most {MAX_REFERENCES} schemas"
            )));
        }
        for reference in references {
            let subject = qualify(context_of(parent), &reference.subject);
            let found = self.registry.version(&subject, reference.version, self.include_deleted);
            let found = found.ok_or_else(|| missing_reference(&subject, reference.version))?;
            if self.seen.insert(&reference.name) {
                self.resolve(&subject, &found.definition.references, depth + 1)?;
                // Check the memory limit before copying the text. Each reference name gets its own copy, and
                // thousands of names can refer to the same large schema.
                self.memory =
                    self.memory.saturating_add(estimate_memory(self.format, &found.definition.text));
                check_memory(self.memory).map_err(|error| {
                    invalid(format!("Invalid schema: its references cannot be loaded: {error}"))
                })?;
                let (name, text) = (reference.name.clone(), found.definition.text.clone());
                self.found.push(milena_schemas::Reference { name, text });
            }
        }
        Ok(())
    }
}

/// One version of a subject.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub subject: std::sync::Arc<str>,
    pub number: i32,
    pub id: i32,
    pub guid: u128,
    pub definition: Definition,
    pub is_deleted: bool,
    /// Timestamp of the version's record in milliseconds, or 0 if it has not been written yet.
    pub timestamp: i64,
    /// Facts derived by parsing the schema on first use. The parsed schema itself is not cached, because it
    /// uses many times the memory of its text.
    pub summary: OnceLock<Summary>,
}

/// The cached results of parsing a stored schema.
#[derive(Clone, Debug)]
pub(crate) struct Summary {
    /// A hash that is equal for schema texts that count as the same version. See [`Definition::text_hash`].
    pub text_hash: u128,
    /// The Avro record name, the JSON Schema title, or the name of the first Protobuf message.
    pub name: Option<String>,
}

impl Version {
    /// Parses the schema with its references.
    pub(crate) fn parse(&self, registry: &Registry) -> Result<Schema> {
        self.definition.parse(registry, &self.subject, true)
    }

    /// Estimates the memory that the registry uses for this version, in bytes.
    pub(crate) fn estimate_memory(&self) -> usize {
        let Definition { kind, text, references, metadata, rules } = &self.definition;
        let references = references.iter().map(|to| BYTES_PER_ENTRY + to.name.len() + to.subject.len());
        let contract = metadata.iter().chain(rules).map(Value::to_string);
        let contract = contract.map(|json| json.len() + count_json_tokens(json.as_bytes()) * BYTES_PER_ENTRY);
        BYTES_PER_VERSION
            + 2 * self.subject.len()
            + kind.len()
            + text.len()
            + references.chain(contract).sum::<usize>()
    }

    /// Returns the schema's text hash and type name, which are computed on first use. Returns `None` if the
    /// schema cannot be parsed.
    pub(crate) fn summary(&self, registry: &Registry) -> Option<&Summary> {
        if let Some(known) = self.summary.get() {
            return Some(known);
        }
        let schema = self.parse(registry).ok()?;
        let text_hash = self.definition.text_hash(&schema, schema.text());
        let summary = Summary { text_hash, name: schema.name().map(str::to_owned) };
        Some(self.summary.get_or_init(|| summary))
    }

    /// Returns the JSON fields that represent this version in REST responses and in `_schemas` records.
    pub(crate) fn to_fields(&self) -> Map<String, Value> {
        let mut fields = self.definition.to_fields();
        fields.insert("subject".to_owned(), (*self.subject).into());
        fields.insert("version".to_owned(), self.number.into());
        fields.insert("id".to_owned(), self.id.into());
        fields.insert("deleted".to_owned(), self.is_deleted.into());
        fields
    }
}

/// Returns the MD5 hash of `text`.
pub(crate) fn hash_text(text: &str) -> u128 {
    u128::from_be_bytes(Md5::digest(text).into())
}
