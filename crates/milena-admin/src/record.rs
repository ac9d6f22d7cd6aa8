//! Consumed records and their JSON form.

use bytes::Bytes;
use milena_records as records;
use serde::{
    Serialize,
    ser::{SerializeMap as _, Serializer},
};

/// A record read from a partition.
///
/// In JSON, keys, values and header values are strings. Invalid UTF-8 goes to `keyBase64` or `valueBase64`
/// instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The partition number.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The timestamp in milliseconds since the Unix epoch, if the record has one.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order. A name can repeat.
    pub headers: Vec<Header>,
}

/// A record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The name, with invalid UTF-8 replaced.
    pub key: String,
    /// The header's value, or `None` if it is null.
    pub value: Option<Bytes>,
}

impl Record {
    pub(crate) fn new(partition: i32, record: &records::Record<'_>) -> Record {
        let header = |header: records::Header<'_>| Header {
            key: String::from_utf8_lossy(header.key).into_owned(),
            value: header.value.map(Bytes::copy_from_slice),
        };
        Record {
            partition,
            offset: record.offset,
            timestamp: Some(record.timestamp).filter(|time| *time != records::NO_TIMESTAMP),
            key: record.key.map(Bytes::copy_from_slice),
            value: record.value.map(Bytes::copy_from_slice),
            headers: record.headers.map(header).collect(),
        }
    }
}

pub(crate) fn put_bytes<M: serde::ser::SerializeMap>(
    map: &mut M,
    names: (&'static str, &'static str),
    bytes: Option<&Bytes>,
) -> Result<(), M::Error> {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| bytes)) {
        None => map.serialize_entry(names.0, &None::<&str>),
        Some(Ok(text)) => map.serialize_entry(names.0, text),
        Some(Err(bytes)) => map.serialize_entry(names.1, &STANDARD.encode(bytes)),
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("partition", &self.partition)?;
        map.serialize_entry("offset", &self.offset)?;
        map.serialize_entry("timestamp", &self.timestamp)?;
        put_bytes(&mut map, ("key", "keyBase64"), self.key.as_ref())?;
        put_bytes(&mut map, ("value", "valueBase64"), self.value.as_ref())?;
        map.serialize_entry("headers", &self.headers)?;
        map.end()
    }
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("key", &self.key)?;
        put_bytes(&mut map, ("value", "valueBase64"), self.value.as_ref())?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_utf8_is_serialized_as_base64() {
        let record = Record {
            partition: 1,
            offset: 2,
            timestamp: None,
            key: None,
            value: Some(Bytes::from_static(b"\xff\x00")),
            headers: vec![Header { key: "a".to_owned(), value: Some(Bytes::from_static(b"b")) }],
        };
        assert_eq!(
            serde_json::to_string(&record).unwrap(),
            r#"{"partition":1,"offset":2,"timestamp":null,"key":null,"valueBase64":"/wA=","headers":[{"key":"a","value":"b"}]}"#
        );
    }
}
