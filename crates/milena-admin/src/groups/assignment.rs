//! Which partitions a member of a classic group has: bytes that its leader wrote, in any client library.

use bytes::{Buf as _, Bytes, TryGetError};

use super::Owned;

/// The partitions by topic; none where the bytes are no assignment of Kafka's consumers.
pub fn owned(mut bytes: Bytes) -> Option<Vec<Owned>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    read(&mut bytes).ok()
}

fn read(bytes: &mut Bytes) -> Result<Vec<Owned>, TryGetError> {
    let _version = bytes.try_get_i16()?;
    let mut owned = Vec::new();
    for _ in 0..bytes.try_get_i32()? {
        let length = usize::try_from(bytes.try_get_i16()?).unwrap_or_default();
        if length > bytes.len() {
            return Err(TryGetError { requested: length, available: bytes.len() });
        }
        let topic = String::from_utf8_lossy(&bytes.split_to(length)).into_owned();
        let mut partitions = Vec::new();
        for _ in 0..bytes.try_get_i32()? {
            partitions.push(bytes.try_get_i32()?);
        }
        partitions.sort_unstable();
        owned.push(Owned { topic, partitions });
    }
    owned.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
    Ok(owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn partitions_by_topic() {
        let bytes = b"\0\0\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\x05\0\0\0\x03\xff\xff\xff\xff";
        let expected = vec![Owned { topic: "a".to_owned(), partitions: vec![3, 5] }];
        assert_eq!(owned(Bytes::from_static(bytes)), Some(expected));
        assert_eq!(owned(Bytes::new()), Some(Vec::new()));
        assert_eq!(owned(Bytes::from_static(b"connect")), None);
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_much(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = owned(bytes.into());
        }
    }
}
