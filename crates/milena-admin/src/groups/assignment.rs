//! Decodes the assignment of a classic group member. The group leader writes the assignment, so the bytes can
//! come from any client library.

use bytes::{Buf as _, Bytes, TryGetError};

use super::AssignedPartitions;

/// Returns the assigned partitions by topic, or `None` if the bytes are not a consumer protocol assignment.
pub(crate) fn decode(mut bytes: Bytes) -> Option<Vec<AssignedPartitions>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let _version = bytes.try_get_i16().ok()?;
    read_partitions(&mut bytes).ok()
}

pub(crate) fn read_string(bytes: &mut Bytes) -> Result<String, TryGetError> {
    let length = usize::try_from(bytes.try_get_i16()?).unwrap_or_default();
    if length > bytes.len() {
        return Err(TryGetError { requested: length, available: bytes.len() });
    }
    Ok(String::from_utf8_lossy(&bytes.split_to(length)).into_owned())
}

pub(crate) fn read_partitions(bytes: &mut Bytes) -> Result<Vec<AssignedPartitions>, TryGetError> {
    let mut owned = Vec::new();
    for _ in 0..bytes.try_get_i32()? {
        let topic = read_string(bytes)?;
        let mut partitions = Vec::new();
        for _ in 0..bytes.try_get_i32()? {
            partitions.push(bytes.try_get_i32()?);
        }
        partitions.sort_unstable();
        owned.push(AssignedPartitions { topic, partitions });
    }
    owned.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
    Ok(owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_consumer_assignment() {
        let bytes = b"\0\0\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\x05\0\0\0\x03\xff\xff\xff\xff";
        let expected = vec![AssignedPartitions { topic: "a".to_owned(), partitions: vec![3, 5] }];
        assert_eq!(decode(Bytes::from_static(bytes)), Some(expected));
        assert_eq!(decode(Bytes::new()), Some(Vec::new()));
        assert_eq!(decode(Bytes::from_static(b"connect")), None);
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode(bytes.into());
        }
    }
}
