//! Parses the body of a produce request. Does no I/O.

use std::collections::HashSet;

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use jiff::Timestamp;
use milena_admin::Header;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use crate::RestError;

/// Maximum number of records in a request. Small records need much more memory than their text.
const MAX_RECORDS: usize = 5_000;
/// Estimated memory of an empty record header while it is parsed and produced, in bytes.
const HEADER_BYTES: usize = 160;
/// Maximum length of a batch entry's `id`.
const MAX_ID_LENGTH: usize = 80;

pub(crate) const NOT_AN_OBJECT: &str =
    "the body must be a JSON object, or several objects without commas or brackets";

/// One record. Unknown fields are errors, because a misspelled `value` would otherwise produce a tombstone.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a record's key and value")]
pub(crate) struct RecordRequest<'a> {
    id: Option<IgnoredAny>,
    pub partition_id: Option<i32>,
    /// The headers, which are parsed only after their memory is reserved.
    #[serde(borrow)]
    pub headers: Option<&'a RawValue>,
    #[serde(borrow)]
    pub key: Option<DataRequest<'a>>,
    #[serde(borrow)]
    pub value: Option<DataRequest<'a>>,
    #[serde(borrow)]
    pub timestamp: Option<&'a RawValue>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a header's name and value")]
struct HeaderRequest {
    name: String,
    /// The value in base64.
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the field entries")]
struct BatchRequest<T> {
    entries: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct BatchEntry {
    id: String,
}

/// A key or a value.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the fields type and data")]
pub(crate) struct DataRequest<'a> {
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
pub(crate) enum DataType {
    Binary,
    String,
    Json,
    Avro,
    JsonSchema,
    Protobuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum SubjectStrategy {
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

impl DataType {
    /// Returns the type for a schema type of the registry.
    pub(crate) fn of_schema(schema_type: &str) -> DataType {
        match schema_type {
            "AVRO" => DataType::Avro,
            "PROTOBUF" => DataType::Protobuf,
            _ => DataType::JsonSchema,
        }
    }

    /// Returns the registry's name for this type, or `None` if it has no schema.
    pub(crate) fn schema_type(self) -> Option<&'static str> {
        match self {
            DataType::Avro => Some("AVRO"),
            DataType::JsonSchema => Some("JSON"),
            DataType::Protobuf => Some("PROTOBUF"),
            DataType::Binary | DataType::String | DataType::Json => None,
        }
    }
}

impl<'a> RecordRequest<'a> {
    pub(crate) fn parse(text: &'a str, is_batch_entry: bool) -> Result<Self, RestError> {
        if !text.starts_with('{') {
            return Err(RestError::bad_request(NOT_AN_OBJECT));
        }
        let record: Self = from_json(text)?;
        if record.id.is_some() && !is_batch_entry {
            return Err(RestError::bad_request("only the entries of records:batch have an id"));
        }
        Ok(record)
    }
}

fn from_json<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, RestError> {
    serde_json::from_str(text).map_err(RestError::bad_request)
}

fn as_text(body: &[u8]) -> Result<&str, RestError> {
    let text = str::from_utf8(body).map_err(|_| RestError::bad_request("the body is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').trim_start())
}

/// Splits a body into one or more concatenated JSON objects.
pub(crate) fn split_records(body: &[u8]) -> Result<Vec<&str>, RestError> {
    let text = as_text(body)?;
    if !text.starts_with('{') {
        return Err(RestError::bad_request(NOT_AN_OBJECT));
    }
    let records = serde_json::Deserializer::from_str(text).into_iter().take(MAX_RECORDS + 1);
    let records: Vec<&RawValue> = records.collect::<Result<_, _>>().map_err(RestError::bad_request)?;
    if records.len() > MAX_RECORDS {
        return Err(RestError::too_large(format!("a request can have at most {MAX_RECORDS} records")));
    }
    Ok(records.into_iter().map(RawValue::get).collect())
}

/// Splits the body of `records:batch` into the ids and the JSON objects of its entries.
pub(crate) fn split_batch(body: &[u8]) -> Result<(Vec<String>, Vec<&str>), RestError> {
    let text = Some(as_text(body)?).filter(|text| !text.is_empty()).unwrap_or("{}");
    // Count first, which allocates nothing.
    let count = from_json::<BatchRequest<IgnoredAny>>(text)?.entries.unwrap_or_default().len();
    if !(1..=MAX_RECORDS).contains(&count) {
        return Err(RestError::unprocessable(format!("a batch must have 1 to {MAX_RECORDS} entries")));
    }
    let mut ids = HashSet::new();
    let mut is_valid = |id: &String| {
        (1..=MAX_ID_LENGTH).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && ids.insert(id.clone())
    };
    let entries =
        from_json::<BatchRequest<&RawValue>>(text)?.entries.into_iter().flatten().map(RawValue::get);
    let entries = entries.map(|entry| {
        let id = from_json::<BatchEntry>(entry).ok()?.id;
        is_valid(&id).then_some((id, entry))
    });
    entries.collect::<Option<_>>().ok_or_else(|| {
        RestError::unprocessable(format!(
            "each entry needs a distinct id: a string of 1 to {MAX_ID_LENGTH} letters, digits, hyphens and underscores"
        ))
    })
}

/// Estimates the memory that a record's headers need, in bytes, without allocating.
pub(crate) fn estimate_headers(json: Option<&RawValue>) -> usize {
    let Some(text) = json.map(RawValue::get) else { return 0 };
    text.len() + from_json::<Vec<IgnoredAny>>(text).map_or(0, |headers| headers.len() * HEADER_BYTES)
}

pub(crate) fn parse_headers(json: Option<&RawValue>) -> Result<Vec<Header>, RestError> {
    let decode = |header: HeaderRequest| {
        Ok(Header { key: header.name, value: header.value.as_deref().map(parse_base64).transpose()? })
    };
    from_json::<Vec<_>>(json.map_or("[]", RawValue::get))?.into_iter().map(decode).collect()
}

/// Parses a time that is a JSON number or string. Some clients escape the plus sign of a UTC offset.
pub(crate) fn parse_json_time(json: &RawValue) -> Result<Timestamp, RestError> {
    parse_time(from_json::<String>(json.get()).as_deref().unwrap_or(json.get()))
}

/// Parses an RFC 3339 time, or milliseconds since the Unix epoch.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, RestError> {
    let time = text.parse().map_or_else(|_| text.parse(), Timestamp::from_millisecond);
    time.ok().filter(|time| *time >= Timestamp::UNIX_EPOCH).ok_or_else(|| {
        RestError::bad_request(
            "timestamp must be a time such as 2026-03-01T14:30:00Z, or milliseconds since 1970",
        )
    })
}

/// Decodes base64, with or without padding.
pub(crate) fn parse_base64(text: &str) -> Result<Bytes, RestError> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    bytes.map(Bytes::from).map_err(|error| RestError::bad_request(format!("invalid base64: {error}")))
}

/// Removes the whitespace between JSON tokens.
pub(crate) fn compact(json: &RawValue) -> Bytes {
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
            prop_assert_eq!(split_records(&body).unwrap().len(), 2);
            prop_assert!(split_records(&body[..body.len() - cut]).is_err());
        }
    }
}
