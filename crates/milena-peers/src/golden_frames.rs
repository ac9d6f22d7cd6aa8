//! The bytes of every frame of replication and of the bucket transport. Brokers of different releases exchange
//! them during a rolling upgrade, so they must not change.

use bytes::Bytes;
use kafka_protocol::messages::{
    ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use milena_crds::partition::Member;
use milena_node::transport_state::{BatchResult, RequestHead};
use milena_protocol::{FramePiece, Records, tags::LEADER_EPOCH_TAG};
use milena_records::Attributes;
use milena_replicas::{BatchReference, ObjectRange, TransportObject};
use milena_replication::{FollowerFetch, LeaderResponse, Refusal, Successor};
use uuid::Uuid;

use crate::{
    references,
    transport::wire::{Delivery, Reply, Request, Span, decode_section, encode_request, leader_epochs},
    wire::{self, Hello, PartitionRequest, PartitionResponse, RequestFrame, Welcome},
};

const TOPIC: Uuid = Uuid::from_u128(5);
const TOPIC_HEX: &str = "00000000000000000000000000000005";
const OBJECT: TransportObject =
    TransportObject { id: Uuid::from_u128(0xab), ingress: 2, len: 0x100, checksum: 0xcafe };
const OBJECT_HEX: &str = "000000000000000000000000000000ab 00000002 00000100 0000cafe";
const RANGE: ObjectRange = ObjectRange { object: OBJECT, position: 0x10, len: 0x20 };

/// Parses hexadecimal digits, and ignores white space.
fn hex(text: &str) -> Bytes {
    let digits: String = text.split_whitespace().collect();
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(digits.get(at..at + 2).unwrap(), 16).unwrap())
        .collect()
}

fn follower() -> Member {
    "3.0000000b-2".parse().unwrap()
}

fn response<R>(answer: LeaderResponse, records: R) -> PartitionResponse<R> {
    PartitionResponse { slot: 1, leader_epoch: 4, offset: 9, answer, records }
}

#[test]
fn handshake() {
    let (hello, bytes) = (
        Hello { follower: follower(), leader: 7 },
        hex("4d49 0001 00000003 0000000b 00000002 00000007 0004"),
    );
    assert_eq!(hello.encode(), bytes);
    assert_eq!(Hello::decode(bytes), Ok(hello));

    let (welcome, bytes) = (Welcome { leader: 7 }, hex("0001 00000007 0004"));
    assert_eq!(welcome.encode(), bytes);
    assert_eq!(Welcome::decode(bytes), Ok(welcome));
}

#[test]
fn follower_requests() {
    let fetch = FollowerFetch { replica: follower(), leader_epoch: 4, offset: 9, last_epoch: -1 };
    let requests = [
        (1, PartitionRequest::Fetch { topic: TOPIC, partition: 6, fetch, log_start: 3, committed: 8 }),
        (2, PartitionRequest::Leave),
        (3, PartitionRequest::CannotAppend),
        (4, PartitionRequest::Replaced(Successor { leader: 8, epoch: 5 })),
        (5, PartitionRequest::FullCopy),
        (6, PartitionRequest::Unreadable),
    ];
    let bytes = hex(&format!(
        "00000006
         00000001 07 {TOPIC_HEX} 00000006 00000004 0000000000000009 ffffffff 0000000000000003 0000000000000008
         00000002 02
         00000003 03
         00000004 04 00000008 00000005
         00000005 05
         00000006 06"
    ));
    let mut frame = RequestFrame::default();
    requests.iter().for_each(|(slot, request)| frame.push(*slot, request));
    assert_eq!(frame.take_frame(), bytes);
    assert_eq!(wire::decode_requests(bytes, follower()).unwrap(), requests);
}

#[test]
fn follower_heartbeat() {
    let bytes = hex("00000000 00000008");
    assert_eq!(wire::encode_heartbeat(8), bytes);
    assert_eq!(wire::decode_heartbeat(&bytes), Some(8));
}

#[test]
fn leader_responses() {
    let responses = [
        response(LeaderResponse::Refused(Refusal::NotLeader), Bytes::new()),
        response(LeaderResponse::Diverging { epoch: 2, end_offset: 3 }, Bytes::new()),
        response(LeaderResponse::StartsLater { log_start: 2 }, Bytes::new()),
        response(LeaderResponse::Records { high_watermark: 8, log_start: 1 }, "abc".into()),
    ];
    let all = "00000073 00000004
        00000001 00000004 0000000000000009 00
        00000001 00000004 0000000000000009 01 00000002 0000000000000003
        00000001 00000004 0000000000000009 02 0000000000000002
        00000001 00000004 0000000000000009 03 0000000000000008 0000000000000001 00000003 616263";
    for (responses, bytes) in [(&responses[..], hex(all)), (&[], hex("00000004 00000000"))] {
        let outgoing = responses.iter().map(|one| response(one.answer, Records::Memory(one.records.clone())));
        let (mut frame, mut encoded) = (wire::encode_responses(outgoing.collect()).unwrap(), Vec::new());
        while let Some(FramePiece::Memory(piece)) = frame.pop_piece() {
            encoded.extend_from_slice(&piece);
        }
        assert_eq!(encoded, bytes);
        assert_eq!(wire::decode_responses(bytes.slice(4..)).unwrap(), responses);
    }
}

#[test]
fn leader_references() {
    let batch =
        BatchReference { range: RANGE, crc: 0xbeef, attributes: Attributes(0x10), max_timestamp: 0x77 };
    let responses = [response(LeaderResponse::Records { high_watermark: 8, log_start: 1 }, vec![batch])];
    let bytes = hex(&format!(
        "ffffffff 00000001 00000004 0000000000000009 0000000000000008 0000000000000001
         00000001 {OBJECT_HEX} 00000001 00000010 00000020 0000beef 0010 0000000000000077"
    ));
    assert_eq!(references::encode(&responses), bytes);
    assert_eq!(references::decode(bytes).unwrap(), responses);
}

#[test]
fn transport_requests() {
    for (request, bytes) in [
        (Request::OpenLink, hex("4d80 01")),
        (
            Request::Read(OBJECT, vec![Span::from(RANGE)]),
            hex(&format!("4d80 02 {OBJECT_HEX} 00000010 00000020")),
        ),
        (Request::TrueLeaderClients(vec![1, 0xfffe]), hex("4d80 03 00000001 0000fffe")),
    ] {
        assert_eq!(request.encode(), bytes);
        assert_eq!(Request::decode(bytes), Ok(request));
    }
}

#[test]
fn transport_deliveries() {
    for (delivery, bytes) in [
        (Delivery::Reference(RANGE), hex(&format!("01 {OBJECT_HEX} 00000010 00000020"))),
        (Delivery::Bytes("abc".into()), hex("02 616263")),
    ] {
        assert_eq!(delivery.clone().encode().concat(), bytes);
        assert_eq!(Delivery::decode(bytes), Ok(delivery));
    }
}

#[test]
fn transport_replies() {
    let appended = BatchResult {
        error_code: 0,
        log_start_offset: 4,
        base_offset: 9,
        log_append_time_ms: 0x77,
        error_message: None,
        record_errors: Vec::new(),
    };
    let rejected = BatchResult {
        error_code: 87,
        log_start_offset: 4,
        base_offset: -1,
        log_append_time_ms: -1,
        error_message: Some("ab".into()),
        record_errors: vec![(2, "c".into())],
    };
    let results = "03 0000000000000007 00000002
        0000 0000000000000004 0000000000000009 0000000000000077
        0057 0000000000000004 00000002 6162 00000001 00000002 00000001 63";
    for (reply, bytes) in [
        (Reply::Read(true), hex("01")),
        (Reply::Read(false), hex("02")),
        (Reply::Results(Vec::new()), hex("03")),
        (Reply::Results(vec![(7, vec![appended, rejected])]), hex(results)),
    ] {
        assert_eq!(reply.encode(), bytes);
        assert_eq!(Reply::decode(bytes), Ok(reply));
    }
}

#[test]
fn transport_section() {
    let batch = PartitionProduceData::default()
        .with_index(6)
        .with_records(Some("abc".into()))
        .with_unknown_tagged_field(LEADER_EPOCH_TAG, hex("00000004"));
    let topic = TopicProduceData::default().with_topic_id(TOPIC).with_partition_data(vec![batch]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(0x7530).with_topic_data(vec![topic]);
    let body = format!("00 ffff 00007530 02 {TOPIC_HEX} 02 00000006 04 616263 01 809b01 04 00000004 00 00");
    let bytes = hex(&format!("0000000000000007 0000000000000008 0009 0000002c {body}"));

    let mut section = Vec::new();
    encode_request(RequestHead { id: 7, session: 8, version: 9 }, &request, &mut section).unwrap();
    assert_eq!(section, bytes);
    let [(head, decoded)] = &decode_section(bytes).unwrap()[..] else { panic!("expected one request") };
    assert_eq!((head.id, head.session, head.version, decoded), (7, 8, 9, &hex(&body)));
    assert_eq!(leader_epochs(hex(&body)), Some(vec![4]));
}
