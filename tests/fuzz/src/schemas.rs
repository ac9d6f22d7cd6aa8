//! Fuzz targets for parsing schemas, and for decoding records with a schema.

use milena_schemas::{Format, Level, Schema, find_incompatibilities};

const AVRO: &str = r#"{"type":"record","name":"a.R","fields":[
    {"name":"id","type":{"type":"long","logicalType":"timestamp-micros"}},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"a"},
    {"name":"tags","type":{"type":"map","values":{"type":"enum","name":"E","symbols":["A","B"]}}},
    {"name":"next","type":["null",{"type":"array","items":"R"}],"default":null}]}"#;
const JSON: &str = r##"{"type":"object","required":["id"],"patternProperties":{"^t":{"maxProperties":2}},
    "propertyNames":{"pattern":"^(?:(?!_)([a-z])\\1?){1,9}(?<=d|gs|t)$"},
    "properties":{"id":{"type":["integer","null"],"multipleOf":0.5},"next":{"items":{"$ref":"#"}}},
    "oneOf":[{"not":{"const":1}},{"enum":[1,"a"]}],"additionalProperties":false}"##;
const PROTOBUF: &str = r#"syntax = "proto3"; package a; import "confluent/meta.proto";
    message R { sint64 id = 1 [(confluent.field_meta) = { tags: ["a"] }]; map<string, E> tags = 2;
      repeated R next = 3; reserved 7, 9 to max; enum E { A = 0; B = 1; }
      oneof o { google.protobuf.Timestamp at = 4; google.protobuf.Struct any = 5; confluent.type.Decimal d = 6; } }"#;
const VALUE: &str = r#"{"id":1,"tags":{"k":"B"},"next":[{"id":2,"tags":{}}]}"#;

const SAMPLES: [(Format, &str); 3] =
    [(Format::Avro, AVRO), (Format::Json, JSON), (Format::Protobuf, PROTOBUF)];

/// Parses an input that holds a schema in any format, a zero byte, and a record payload or JSON.
pub(crate) fn schema_and_record(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let record = parts.next().unwrap_or_default();
    for (format, sample) in SAMPLES {
        let Ok(schema) = Schema::parse(format, &text, &[]) else { continue };
        drop((schema.normalized_text(), schema.check_new(), schema.decode(record)));
        drop(["serialized", "resolved"].map(|name| schema.formatted_text(name)));
        drop(schema.encode(1, &String::from_utf8_lossy(record), None));
        if let Ok(sample) = Schema::parse(format, sample, &[]) {
            find_incompatibilities(Level::FullTransitive, &schema, &[(1, &sample), (2, &schema)]);
        }
    }
}

pub(crate) fn samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();
    for (format, text) in SAMPLES {
        let Ok(schema) = Schema::parse(format, text, &[]) else { return Vec::new() };
        let Ok(record) = schema.encode(1, VALUE, None) else { return Vec::new() };
        for text in [text.to_owned()].into_iter().chain(schema.formatted_text("serialized")) {
            for value in [VALUE.as_bytes(), record.get(5..).unwrap_or_default()] {
                samples.push([text.as_bytes(), &[0], value].concat());
            }
        }
    }
    samples
}
