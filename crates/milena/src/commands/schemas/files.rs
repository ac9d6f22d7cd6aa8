//! Reads schemas from plain files and from KafkaSchema manifests.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use milena_admin::schemas::{Registry, SchemaReference, SchemaText};
use milena_schemas::{Format, Level};
use serde::Deserialize as _;
use serde_json::Value;

use crate::CommandError;

/// The fields of a KafkaSchema's spec.
const SPEC_FIELDS: [&str; 9] =
    ["cluster", "topic", "part", "subject", "type", "schema", "references", "compatibility", "normalize"];

/// Options for the properties of a schema that its file does not contain.
#[derive(Debug, clap::Args)]
pub(crate) struct SchemaOptions {
    /// Schema type: avro, json or protobuf [default: detected from the file]
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    format: Option<Format>,
    /// Schema reference: the name that this schema uses, and the subject and version (latest if omitted) it
    /// refers to
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<SchemaReference>,
    /// Normalize the schema, as serializers do with normalize.schemas=true
    #[arg(long)]
    pub normalize: bool,
}

/// A schema to check against a subject.
#[derive(Debug, PartialEq)]
pub(crate) struct Candidate {
    pub subject: String,
    pub text: SchemaText,
    /// The compatibility level that the manifest sets on the subject.
    pub level: Option<Level>,
    pub normalize: bool,
}

fn format(text: &str) -> Result<Format, String> {
    let name = match text.to_ascii_lowercase().as_str() {
        "proto" => "protobuf",
        "jsonschema" | "json-schema" | "json_schema" => "json",
        _ => text,
    };
    Format::from_name(name).ok_or_else(|| "expected avro, json or protobuf".to_owned())
}

fn reference(text: &str) -> Result<SchemaReference, String> {
    let (name, place) = text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let (subject, version) = subject_and_version(place);
    Ok(SchemaReference { name: name.to_owned(), subject: subject.to_owned(), version: version.unwrap_or(-1) })
}

/// Splits `SUBJECT` or `SUBJECT:VERSION`.
pub(crate) fn subject_and_version(text: &str) -> (&str, Option<i32>) {
    let split = text
        .rsplit_once(':')
        .and_then(|(subject, version)| Some((subject, Some(super::version(version).ok()?))));
    split.unwrap_or((text, None))
}

/// Reads a schema's text from a file, or from standard input for `-`.
pub(crate) fn read_text(file: &Path) -> Result<String, CommandError> {
    let text = milena_text::decode(&read_bytes(file)?);
    let checked = code(text.lossy()).try_for_each(|part| text.check(part, 1));
    checked.map_err(|error| CommandError::new(error).context(file.display()))?;
    Ok(text.lossy().to_owned())
}

/// Returns the parts of a schema that are outside its `//` and `/* */` comments.
fn code(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (mut quote, mut is_escaped) = (None, false);
        let comment = rest.char_indices().find(|&(at, character)| {
            match quote {
                Some(_) if is_escaped => is_escaped = false,
                Some(_) if character == '\\' => is_escaped = true,
                Some(open) if character == open => quote = None,
                None if matches!(character, '"' | '\'') => quote = Some(character),
                _ => {}
            }
            quote.is_none() && matches!(rest.get(at..at + 2), Some("//" | "/*"))
        });
        let (code, comment) = rest.split_at(comment.map_or(rest.len(), |(at, _)| at));
        let end = if comment.starts_with("//") { "\n" } else { "*/" };
        let was_empty = rest.is_empty();
        rest = comment.split_once(end).map_or("", |(_, after)| after);
        (!was_empty).then_some(code)
    })
}

/// Reads a file, or standard input for `-`.
pub(crate) fn read_bytes(file: &Path) -> Result<Vec<u8>, CommandError> {
    let mut bytes = Vec::new();
    let read = match file == Path::new("-") {
        true => io::stdin().read_to_end(&mut bytes).map(|_| bytes),
        false => fs::read(file),
    };
    read.map_err(|error| CommandError::new(format!("{} cannot be read: {error}", file.display())))
}

/// Detects the schema format from the file extension, or else from keywords that only one format uses.
pub(crate) fn guess_format(file: &Path, text: &str) -> Format {
    match file.extension().and_then(|ending| ending.to_str()) {
        Some("avsc" | "avro") => return Format::Avro,
        Some("proto") => return Format::Protobuf,
        _ if !text.trim_start().starts_with(['{', '[', '"']) => return Format::Protobuf,
        _ => {}
    }
    let value: Value = serde_json::from_str(text).unwrap_or_default();
    let has = |names: &[&str]| names.iter().any(|name| value.get(name).is_some());
    let is_of_json = has(&["$schema", "$id", "$ref", "properties", "oneOf", "anyOf", "allOf", "title"])
        || matches!(value.get("type").and_then(Value::as_str), Some("object" | "integer" | "number"));
    if is_of_json && !has(&["fields", "symbols"]) { Format::Json } else { Format::Avro }
}

impl SchemaOptions {
    /// Reads the schema in `file`, and resolves its references to their current version numbers.
    pub(crate) async fn read_schema(
        &self,
        registry: &Registry,
        file: &Path,
    ) -> Result<SchemaText, CommandError> {
        let schema = read_text(file)?;
        if schema.trim().is_empty() {
            return Err(CommandError::new(format!("{} is empty; expected a schema", file.display())));
        }
        if read_objects(&schema).is_ok_and(|objects| !objects.is_empty()) {
            let advice =
                "Check it with `milena schemas check FILE`, and register it with `kubectl apply -f FILE`.";
            return Err(CommandError::new_with_advice(
                format!("{} contains a KafkaSchema resource, not a plain schema", file.display()),
                advice,
            ));
        }
        let mut references = self.reference.clone();
        for reference in &mut references {
            reference.version = registry.version(&reference.subject, Some(reference.version)).await?.version;
        }
        let format = self.format.unwrap_or_else(|| guess_format(file, &schema));
        Ok(SchemaText { schema_type: format.name().to_owned(), schema, references: Some(references) })
    }
}

/// Returns the KafkaSchema resources in a YAML or JSON text.
pub(crate) fn read_objects(text: &str) -> Result<Vec<Candidate>, String> {
    milena_text::yaml::check(text).map_err(|error| error.to_string())?;
    let mut candidates = Vec::new();
    for document in serde_yaml::Deserializer::from_str(text) {
        let document = serde_yaml::Value::deserialize(document).map_err(|error| error.to_string())?;
        let items = document.get("items").and_then(serde_yaml::Value::as_sequence);
        for object in items.map_or(std::slice::from_ref(&document), Vec::as_slice) {
            if object.get("kind").and_then(serde_yaml::Value::as_str) == Some("KafkaSchema") {
                let object = serde_json::to_value(object).map_err(|error| error.to_string())?;
                let name = object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default();
                let spec = object.get("spec").unwrap_or(&Value::Null);
                candidates.push(read_spec(name, spec).map_err(|why| format!("KafkaSchema {name}: {why}"))?);
            }
        }
    }
    Ok(candidates)
}

fn read_spec(name: &str, spec: &Value) -> Result<Candidate, String> {
    let mut fields = spec.as_object().into_iter().flat_map(|fields| fields.keys());
    if let Some(unknown) = fields.find(|field| !SPEC_FIELDS.contains(&field.as_str())) {
        return Err(format!("unknown field spec.{unknown}; valid fields are {}", SPEC_FIELDS.join(", ")));
    }
    let text = |field: &str| spec.get(field).and_then(Value::as_str);
    let one_of = |field: &str, known: &[&str]| match text(field) {
        Some(given) if !known.contains(&given) => {
            Err(format!("spec.{field} must be one of {}", known.join(", ")))
        }
        given => Ok(given),
    };
    let subject = match (text("subject"), text("topic"), one_of("part", &["key", "value"])?) {
        (Some(subject), ..) => subject.to_owned(),
        (None, Some(topic), part) => format!("{topic}-{}", part.unwrap_or("value")),
        (None, None, _) => name.to_owned(),
    };
    let references = spec.get("references").cloned().unwrap_or_default();
    let schema = SchemaText {
        schema_type: one_of("type", &Format::ALL.map(Format::name))?
            .unwrap_or(Format::Avro.name())
            .to_owned(),
        schema: text("schema")
            .ok_or("spec.schema must be a string; put the schema under `schema: |`")?
            .to_owned(),
        references: serde_json::from_value(references)
            .map_err(|error| format!("spec.references: {error}"))?,
    };
    Ok(Candidate {
        subject,
        text: schema,
        level: one_of("compatibility", &Level::ALL.map(Level::name))?.and_then(Level::from_name),
        normalize: spec.get("normalize") == Some(&Value::Bool(true)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected_from_extension_or_content() {
        for (file, text, expected) in [
            ("a.avsc", "{", Format::Avro),
            ("-", "syntax = \"proto3\";", Format::Protobuf),
            ("a.json", r#"{"type": "record", "title": "a", "fields": []}"#, Format::Avro),
            ("a.json", r#"{"type": "object"}"#, Format::Json),
            ("-", r#"{"$schema": "x", "type": "string"}"#, Format::Json),
            ("-", r#" "string""#, Format::Avro),
        ] {
            assert_eq!(guess_format(Path::new(file), text), expected, "{text}");
        }
        assert_eq!(subject_and_version(":.test:a"), (":.test:a", None));
        assert_eq!(subject_and_version(":.test:a:3"), (":.test:a", Some(3)));
    }

    #[test]
    fn manifests_are_filtered_by_kind_and_validated() {
        let read = |spec: &str| {
            read_objects(&format!(
                "kind: KafkaTopic\n---\n---\nkind: KafkaSchema\nmetadata: {{name: a}}\nspec: {spec}"
            ))
        };
        for (spec, subject) in [
            ("{schema: s}", "a"),
            ("{schema: s, topic: t}", "t-value"),
            ("{schema: s, topic: t, part: key, references: [{name: n, subject: s}]}", "t-key"),
        ] {
            assert_eq!(read(spec).unwrap()[0].subject, subject);
        }
        for (spec, says) in [
            ("{schema: s, compatibilty: FULL}", "KafkaSchema a: unknown field spec.compatibilty"),
            ("{schema: s, type: avro}", "spec.type must be one of"),
            ("{schema: {type: string}}", "schema: |"),
            ("{schema", "line"),
        ] {
            assert!(read(spec).unwrap_err().contains(says), "{spec}");
        }
    }

    #[test]
    fn only_comments_are_left_out_of_the_code() {
        let text = "// a\nb /* c\n */ \"d\\\" // e\" 'f/*' // g";
        assert_eq!(super::code(text).collect::<String>(), "b  \"d\\\" // e\" 'f/*' ");
    }
}
