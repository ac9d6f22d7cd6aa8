//! How a record names its schema: a zero and four bytes of id before the payload, or a header.

/// The header that names the schema of a key that has no prefix.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a value that has no prefix.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// The id and the payload of a key or value, if it begins as serialisers begin theirs. Allocates nothing.
pub fn split(record: &[u8]) -> Option<(i32, &[u8])> {
    let (id, payload) = record.strip_prefix(&[MAGIC_ID])?.split_first_chunk()?;
    Some((i32::from_be_bytes(*id), payload))
}

/// The GUID in [`KEY_HEADER`] or [`VALUE_HEADER`], and what follows it there: Protobuf's message indexes,
/// which belong before the payload.
pub fn split_guid(header: &[u8]) -> Option<([u8; 16], &[u8])> {
    let (guid, indexes) = header.strip_prefix(&[MAGIC_GUID])?.split_first_chunk()?;
    Some((*guid, indexes))
}

/// What stands before a payload of the schema `id`.
pub fn prefix(id: i32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC_ID, a, b, c, d]
}
