//! The hexadecimal lines were written by Kafka 4.3's own serializers.

use super::*;

const KEY_OF_ID: &str = "000000026964";
const VERSION_0: &str =
    "0000000000000000010200030000ea60010000000100017400000001000000010000018bcfe568010000018bcfe56800";
const EMPTY_VERSION_0: &str = "0000000000000000010200000000ea6000ffffffff0000018bcfe56801ffffffffffffffff";
const VERSION_1: &str = "0001000000000000010200030000ea60010202740200000001000000018bcfe568010000018bcfe56800020008000000000000010102020002";
const EMPTY_VERSION_1: &str = "0001000000000000010200000000ea6000000000018bcfe56801ffffffffffffffff00";

fn bytes(hex: &str) -> Vec<u8> {
    let digit = |text: &u8| u8::try_from(char::from(*text).to_digit(16).unwrap()).unwrap();
    hex.as_bytes().chunks(2).map(|pair| digit(&pair[0]) << 4 | digit(&pair[1])).collect()
}

fn ongoing() -> Transaction {
    Transaction {
        producer: Producer { id: 258, epoch: 3 },
        previous_id: 257,
        state: State::Ongoing,
        partitions: Topics::from([("t".into(), BTreeSet::from([1]))]),
        started_ms: 1_700_000_000_000,
        updated_ms: 1_700_000_000_001,
        generation: Generation::EpochPerTransaction,
        ..Transaction::new(258, 60_000)
    }
}

fn empty() -> Transaction {
    let producer = Producer { id: 258, epoch: 0 };
    Transaction { producer, updated_ms: 1_700_000_000_001, ..Transaction::new(258, 60_000) }
}

fn decode_value(value: &[u8]) -> Result<Transaction, DecodeError> {
    decode(value).map(|(transaction, ..)| transaction)
}

#[test]
fn encoding_matches_kafka() {
    let written = encode("id", Some(&ongoing()), &[], Safeguards::default()).unwrap();
    assert_eq!(written.key, bytes(KEY_OF_ID));
    assert_eq!(written.value.unwrap(), bytes(VERSION_1));
    assert_eq!(
        encode("id", Some(&empty()), &[], Safeguards::default()).unwrap().value.unwrap(),
        bytes(EMPTY_VERSION_1)
    );
    assert_eq!(encode("id", None, &[], Safeguards::default()).unwrap().value, None);
}

#[test]
fn every_version_of_kafka_is_read() {
    assert_eq!(decode_key(&bytes(KEY_OF_ID)).unwrap().as_deref(), Some("id"));
    assert_eq!(decode_value(&bytes(VERSION_1)).unwrap(), ongoing());
    let without_fields = Transaction { previous_id: -1, generation: Generation::First, ..ongoing() };
    assert_eq!(decode_value(&bytes(VERSION_0)).unwrap(), without_fields);
    assert_eq!(decode_value(&bytes(EMPTY_VERSION_0)).unwrap(), empty());
    assert_eq!(decode_value(&bytes(EMPTY_VERSION_1)).unwrap(), empty());
}

#[test]
fn milena_tagged_fields_round_trip() {
    let transaction = Transaction { marker_epoch: 7, last_epoch: 2, next_id: 9, ..ongoing() };
    let safeguards = Safeguards { first_epoch: Some(6), has_lost_records: true, is_inherited: false };
    let written = encode("id", Some(&transaction), &[7, -1], safeguards).unwrap().value.unwrap();
    assert_eq!(decode(&written).unwrap(), (transaction, vec![7, -1], safeguards));
}

#[test]
fn truncated_values_are_rejected() {
    for whole in [VERSION_0, VERSION_1, EMPTY_VERSION_0, EMPTY_VERSION_1].map(bytes) {
        (0..whole.len()).for_each(|end| assert!(decode_value(&whole[..end]).is_err(), "{end}"));
    }
}
