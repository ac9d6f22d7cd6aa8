use super::*;

#[test]
fn encoding_matches_kafka() {
    // The expected strings are Kafka's for `new Uuid(1, 2)` and for `Uuid.METADATA_TOPIC_ID`, which is (0,
    // 1).
    assert_eq!(encode(Uuid::from_u64_pair(1, 2)), "AAAAAAAAAAEAAAAAAAAAAg");
    assert_eq!(encode(Uuid::from_u64_pair(0, 1)), "AAAAAAAAAAAAAAAAAAAAAQ");
    assert_eq!(encode(Uuid::from_u128(u128::MAX)), "_____________________w");
}

#[test]
fn ids_round_trip() {
    for _ in 0..100 {
        let id = random();
        let text = encode(id);
        assert_eq!(text.len(), 22);
        assert!(!text.starts_with('-'));
        assert_eq!(decode(&text), Some(id));
    }
    assert_eq!(decode("too short"), None);
    assert_eq!(decode("AAAAAAAAAAEAAAAAAAAAA="), None);
}
