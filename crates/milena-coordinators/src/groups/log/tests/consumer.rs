//! Records of the consumer protocol, as Kafka 4.3's own serializers write them.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use super::hex;
use crate::groups::classic::Protocol;
use crate::groups::log::{
    ClassicMember, ConsumerRecord, CurrentAssignment, DecodeError, GroupEpoch, MemberMetadata, MemberState,
    Record, ResolvedRegex, Subscription, TargetEpoch,
};

const TOPIC: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

fn member() -> MemberMetadata {
    MemberMetadata {
        instance_id: Some("inst".to_owned()),
        rack_id: Some("r1".to_owned()),
        client_id: "c".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        subscription: Arc::new(Subscription {
            topics: ["foo".to_owned(), "bar".to_owned()].into(),
            regex: Some("t.*".to_owned()),
        }),
        rebalance_timeout_ms: 45_000,
        assignor: Some("range".to_owned()),
        classic: None,
    }
}

fn classic_member() -> MemberMetadata {
    let protocol = Protocol { name: "range".to_owned(), metadata: Bytes::from_static(&[1, 2]) };
    MemberMetadata {
        instance_id: None,
        rack_id: None,
        subscription: Arc::new(Subscription { topics: ["foo".to_owned()].into(), regex: None }),
        assignor: None,
        classic: Some(ClassicMember { session_timeout_ms: 10_000, protocols: vec![protocol] }),
        ..member()
    }
}

fn current() -> CurrentAssignment {
    CurrentAssignment {
        epoch: 7,
        previous_epoch: 6,
        state: MemberState::UnrevokedPartitions,
        assigned: [(TOPIC, [(0, 5), (2, 7)].into())].into(),
        revoking: [(TOPIC, [(3, 4)].into())].into(),
    }
}

/// Returns encoded keys and values with their decoded records. A tombstone has no value.
fn records() -> Vec<(&'static str, Option<&'static str>, ConsumerRecord)> {
    let m1 = || "m1".into();
    let regex = ResolvedRegex {
        topics: ["t1".to_owned(), "t2".to_owned()].into(),
        version: 9,
        timestamp_ms: 1_700_000_000_000,
    };
    vec![
        (
            "00030003677270",
            Some("0000000000070100081122334455667788"),
            ConsumerRecord::Epoch(Some(GroupEpoch { epoch: 7, metadata_hash: 0x1122_3344_5566_7788 })),
        ),
        (
            "00030003677270",
            Some("00000000000700"),
            ConsumerRecord::Epoch(Some(GroupEpoch { epoch: 7, metadata_hash: 0 })),
        ),
        ("00030003677270", None, ConsumerRecord::Epoch(None)),
        ("00040003677270", None, ConsumerRecord::PartitionMetadata { is_gone: true }),
        (
            "0005000367727000026d31",
            Some(
                "000005696e737403723102630b2f3132372e302e302e31030462617204666f6f04742e2a0000afc80672616e6765\
                 00",
            ),
            ConsumerRecord::Member(m1(), Some(member())),
        ),
        (
            "0005000367727000026d31",
            Some(
                "0000000002630b2f3132372e302e302e310204666f6f010000afc8000100110100002710020672616e6765030102\
                 0000",
            ),
            ConsumerRecord::Member(m1(), Some(classic_member())),
        ),
        ("0005000367727000026d31", None, ConsumerRecord::Member(m1(), None)),
        (
            "00060003677270",
            Some("0000000000070100080000018bcfe56800"),
            ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch: 7, timestamp_ms: 1_700_000_000_000 })),
        ),
        (
            "0007000367727000026d31",
            Some("0000020102030405060708090a0b0c0d0e0f100300000000000000020000"),
            ConsumerRecord::Target(m1(), Some([(TOPIC, [0, 2].into())].into())),
        ),
        (
            "0008000367727000026d31",
            Some(
                "0000000000070000000601020102030405060708090a0b0c0d0e0f10030000000000000002010009030000000500\
                 000007020102030405060708090a0b0c0d0e0f100200000003010005020000000400",
            ),
            ConsumerRecord::Current(m1(), Some(current())),
        ),
        (
            "001000036772700003742e2a",
            Some("00000303743103743200000000000000090000018bcfe5680000"),
            ConsumerRecord::Regex("t.*".into(), Some(regex)),
        ),
    ]
}

#[test]
fn reads_and_writes_what_kafka_writes() {
    for (key, value, record) in records() {
        let record = Record::Consumer { group_id: "grp".into(), record };
        let written = record.encode().unwrap();
        assert_eq!((written.key, written.value), (hex(key).into(), value.map(|value| hex(value).into())));
        let value = value.map(hex);
        assert_eq!(Record::decode(&hex(key), value.as_deref()).unwrap(), record);
    }
}

#[test]
fn missing_assignment_epochs_default_to_member_epoch() {
    let value = hex("0000000000070000000600020102030405060708090a0b0c0d0e0f10030000000000000002000100");
    let record = Record::decode(&hex("0008000367727000026d31"), Some(&value)).unwrap();
    let current = CurrentAssignment {
        state: MemberState::Stable,
        assigned: [(TOPIC, [(0, 7), (2, 7)].into())].into(),
        revoking: [].into(),
        ..current()
    };
    let expected = ConsumerRecord::Current("m1".into(), Some(current));
    assert_eq!(record, Record::Consumer { group_id: "grp".into(), record: expected });
}

#[test]
fn refuses_broken_records() {
    for (key, value, _) in records() {
        let value = hex(value.unwrap_or_default());
        for cut in 0..value.len() {
            assert!(Record::decode(&hex(key), Some(&value[..cut])).is_err(), "{key} cut at {cut}");
        }
    }
    assert_eq!(Record::decode(&hex("00030003677270"), Some(&[0, 9])), Err(DecodeError::Version(9)));
}

proptest! {
    #[test]
    fn never_panics_on_damaged_values(which: prop::sample::Index, at: prop::sample::Index, byte: u8) {
        let records = records();
        let (key, value, _) = which.get(&records);
        let mut value = hex(value.unwrap_or("00"));
        let at = at.index(value.len());
        value[at] = byte;
        let _ = Record::decode(&hex(key), Some(&value));
    }
}
