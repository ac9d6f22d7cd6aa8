//! The wire format of a schema identifier: a zero byte and a 4-byte ID before the payload, or a GUID in a header.

/// The record header that identifies the schema of a key that has no schema ID prefix.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that identifies the schema of a value that has no schema ID prefix.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// Splits a key or value into its schema ID and payload, if it has the serializers' prefix. Does not allocate.
pub fn split(record: &[u8]) -> Option<(i32, &[u8])> {
    let (id, payload) = record.strip_prefix(&[MAGIC_ID])?.split_first_chunk()?;
    Some((i32::from_be_bytes(*id), payload))
}

/// Splits the value of [`KEY_HEADER`] or [`VALUE_HEADER`] into the schema GUID and the Protobuf message
/// indexes. To decode the record, put those indexes in front of its payload.
pub fn split_guid(header: &[u8]) -> Option<([u8; 16], &[u8])> {
    let (guid, indexes) = header.strip_prefix(&[MAGIC_GUID])?.split_first_chunk()?;
    Some((*guid, indexes))
}

/// Returns the bytes that precede a payload with the schema `id`: a zero byte and the ID.
pub(crate) fn prefix(id: i32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC_ID, a, b, c, d]
}
