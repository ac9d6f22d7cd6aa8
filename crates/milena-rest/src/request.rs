//! Parses the body of a produce request. Does no I/O.

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::RestError;

/// Maximum number of records in a request. Small records need much more memory than their text.
const MAX_RECORDS: usize = 5_000;

/// One record. Unknown fields are errors, because a misspelled `value` would otherwise produce a tombstone.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a record's key and value")]
pub struct RecordRequest<'a> {
    pub partition_id: Option<i32>,
    pub headers: Option<Vec<HeaderRequest>>,
    #[serde(borrow)]
    pub key: Option<DataRequest<'a>>,
    #[serde(borrow)]
    pub value: Option<DataRequest<'a>>,
    #[serde(borrow)]
    pub timestamp: Option<&'a RawValue>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a header's name and value")]
pub struct HeaderRequest {
    pub name: String,
    /// The value in base64.
    pub value: Option<String>,
}

/// A key or a value.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the fields type and data")]
pub struct DataRequest<'a> {
    #[serde(rename = "type")]
    pub kind: Option<DataType>,
    pub subject: Option<String>,
    pub subject_name_strategy: Option<SubjectStrategy>,
    pub schema_id: Option<i32>,
    pub schema_version: Option<i32>,
    pub schema: Option<String>,
    #[serde(borrow)]
    pub data: Option<&'a RawValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum DataType {
    Binary,
    String,
    Json,
    Avro,
    JsonSchema,
    Protobuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum SubjectStrategy {
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

impl DataType {
    /// Returns the type for a schema type of the registry.
    pub fn of_schema(schema_type: &str) -> DataType {
        match schema_type {
            "AVRO" => DataType::Avro,
            "PROTOBUF" => DataType::Protobuf,
            _ => DataType::JsonSchema,
        }
    }

    /// Returns the registry's name for this type, or `None` if it has no schema.
    pub fn schema_type(self) -> Option<&'static str> {
        match self {
            DataType::Avro => Some("AVRO"),
            DataType::JsonSchema => Some("JSON"),
            DataType::Protobuf => Some("PROTOBUF"),
            DataType::Binary | DataType::String | DataType::Json => None,
        }
    }
}

/// Parses one or more concatenated JSON objects.
pub fn parse(body: &[u8]) -> Result<Vec<RecordRequest<'_>>, RestError> {
    let text = str::from_utf8(body).map_err(|_| RestError::bad_request("the body is not UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}');
    if !text.trim_start().starts_with('{') {
        return Err(RestError::bad_request(
            "the body must be a JSON object, or several objects without commas or brackets",
        ));
    }
    let records = serde_json::Deserializer::from_str(text).into_iter().take(MAX_RECORDS + 1);
    let records: Vec<_> = records.collect::<Result<_, _>>().map_err(RestError::bad_request)?;
    if records.len() > MAX_RECORDS {
        return Err(RestError::too_large(format!("a request can have at most {MAX_RECORDS} records")));
    }
    Ok(records)
}

/// Parses an RFC 3339 time, or milliseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Result<Timestamp, RestError> {
    let time = text.parse().map_or_else(|_| text.parse(), Timestamp::from_millisecond);
    time.ok().filter(|time| *time >= Timestamp::UNIX_EPOCH).ok_or_else(|| {
        RestError::bad_request(
            "timestamp must be a time such as 2026-03-01T14:30:00Z, or milliseconds since 1970",
        )
    })
}

/// Decodes base64, with or without padding.
pub fn parse_base64(text: &str) -> Result<Bytes, RestError> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    bytes.map(Bytes::from).map_err(|error| RestError::bad_request(format!("invalid base64: {error}")))
}

/// Removes the whitespace between JSON tokens, so that the formatting of a key does not change its partition.
/// Parsing and printing it instead would round large numbers.
pub fn compact(json: &RawValue) -> Bytes {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let keep = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !byte.is_ascii_whitespace()
    };
    json.get().bytes().filter(keep).collect()
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};
    use serde_json::json;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn compacting_keeps_strings_intact(texts in prop::collection::vec(r#"[ a"\\\n]{0,6}"#, 0..4)) {
            let value = json!({ "a b": texts });
            let pretty = RawValue::from_string(format!("{value:#}")).unwrap();
            prop_assert_eq!(compact(&pretty), value.to_string());
        }

        #[test]
        fn truncated_body_is_rejected(data in ".{0,20}", cut in 1..20_usize) {
            let body = json!({ "value": { "data": data } }).to_string().repeat(2).into_bytes();
            prop_assert_eq!(parse(&body).unwrap().len(), 2);
            prop_assert!(parse(&body[..body.len() - cut]).is_err());
        }
    }
}
