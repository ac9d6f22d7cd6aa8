//! Tests the three formats through the crate's public API.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

mod avro;
mod bounds;
mod json_schema;
mod patterns;
mod protobuf;

use milena_schemas::{
    Format, Level, Reference, Schema, describe_incompatibility, find_incompatibilities, wire,
};

/// Converts the single quotes that test tables use in JSON to double quotes.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn reference(name: &str, text: &str) -> Reference {
    Reference { name: name.to_owned(), text: quoted(text) }
}

#[track_caller]
fn parse_with(format: Format, text: &str, references: &[Reference]) -> Schema {
    let schema =
        Schema::parse(format, &quoted(text), references).unwrap_or_else(|error| panic!("{text}: {error}"));
    // A registry parses its stored text again and looks schemas up by that text, so printing must be stable.
    assert_eq!(Schema::parse(format, schema.text(), references).unwrap().text(), schema.text());
    let normalized = Schema::parse(format, &schema.normalized_text(), references).unwrap();
    assert_eq!(normalized.normalized_text(), schema.normalized_text());
    schema
}

#[track_caller]
fn parse(format: Format, text: &str) -> Schema {
    parse_with(format, text, &[])
}

#[track_caller]
fn assert_rejected(format: Format, text: &str, cause: &str) {
    let error = Schema::parse(format, &quoted(text), &[]).expect_err(text).0;
    assert!(error.contains(&quoted(cause)), "{text}: {error}");
}

/// Returns the `errorType` of each reason why `reader` cannot read `writer`, separated by spaces.
fn reason_names(reader: &Schema, writer: &Schema) -> String {
    let messages = find_incompatibilities(Level::Backward, reader, &[(1, writer)]);
    let sentences = messages.iter().filter_map(|message| describe_incompatibility(message));
    let names: Vec<_> = sentences.map(|text| text.rsplit('(').next().unwrap().replace(')', "")).collect();
    names.join(" ")
}

/// Checks rows of a writer schema, a reader schema, and the expected reasons.
#[track_caller]
fn assert_reasons(format: Format, rows: &[(impl AsRef<str>, impl AsRef<str>, &str)]) {
    for (writer, reader, expected) in rows {
        let (writer, reader) = (parse(format, writer.as_ref()), parse(format, reader.as_ref()));
        assert_eq!(reason_names(&reader, &writer), *expected, "{} read by {}", writer.text(), reader.text());
        assert_eq!(reason_names(&reader, &reader), "", "{}", reader.text());
    }
}

#[track_caller]
fn encode(schema: &Schema, json: &str) -> Vec<u8> {
    let record = schema.encode(7, &quoted(json), None).unwrap_or_else(|error| panic!("{json}: {error}"));
    let (id, payload) = wire::split(&record).unwrap();
    assert_eq!(id, 7);
    payload.to_vec()
}

#[track_caller]
fn assert_round_trips(schema: &Schema, json: &str, payload: &[u8]) {
    assert_eq!(encode(schema, json), payload, "{json}");
    assert_eq!(schema.decode(payload).unwrap(), quoted(json));
}

#[track_caller]
fn assert_mismatch(schema: &Schema, json: &str, cause: &str) {
    let error = schema.encode(1, &quoted(json), None).expect_err(json).0;
    assert!(error.starts_with(&quoted(cause)), "{json}: {error}");
}

#[test]
fn each_level_compares_its_versions_in_its_direction() {
    let record =
        |fields: &str| parse(Format::Avro, &format!("{{'type':'record','name':'R','fields':[{fields}]}}"));
    let without = record("");
    let optional = record("{'name':'a','type':'int','default':0}");
    let required = record("{'name':'a','type':'int'}");
    let refusing = |new: &Schema, earlier: &[(i32, &Schema)]| {
        let levels =
            Level::ALL.into_iter().filter(|level| !find_incompatibilities(*level, new, earlier).is_empty());
        levels.map(Level::name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(refusing(&required, &[]), "");
    assert_eq!(refusing(&optional, &[(1, &without), (2, &required)]), "");
    assert_eq!(refusing(&required, &[(1, &without)]), "BACKWARD BACKWARD_TRANSITIVE FULL FULL_TRANSITIVE");
    assert_eq!(refusing(&without, &[(1, &required)]), "FORWARD FORWARD_TRANSITIVE FULL FULL_TRANSITIVE");
    assert_eq!(refusing(&required, &[(1, &without), (2, &optional)]), "BACKWARD_TRANSITIVE FULL_TRANSITIVE");
    assert_eq!(refusing(&without, &[(1, &required), (2, &optional)]), "FORWARD_TRANSITIVE FULL_TRANSITIVE");
    assert!(refusing(&parse(Format::Json, "{}"), &[(1, &without)]).starts_with("BACKWARD "));

    let messages = find_incompatibilities(Level::FullTransitive, &without, &[(3, &required), (5, &optional)]);
    assert_eq!(
        messages[1..],
        ["{oldSchemaVersion: 3}".to_owned(), format!("{{oldSchema: '{}'}}", required.text())]
    );
    assert_eq!(
        describe_incompatibility(&messages[0]).unwrap(),
        "The field 'a' at path '/fields/0' in the old schema has no default value and is missing in the new schema \
         (READER_FIELD_MISSING_DEFAULT_VALUE)"
    );
}

#[test]
fn prefix_needs_magic_byte_and_id() {
    assert_eq!(wire::split(&[0, 0, 0, 1, 2, 9]), Some((258, &[9][..])));
    assert_eq!(wire::split(&[0, 0, 0, 1]), None);
    assert_eq!(wire::split(&[1, 0, 0, 0, 1]), None);
}
