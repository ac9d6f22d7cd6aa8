use bytes::Bytes;

use super::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
use super::*;
use crate::{FramePiece, Records, StrBytes, response_frame};

fn bytes_of(frame: &ResponseFrame) -> Vec<u8> {
    let bytes = |piece: &FramePiece| match piece {
        FramePiece::Memory(bytes) => bytes.to_vec(),
        FramePiece::File(_) => panic!("expected only in-memory pieces"),
    };
    frame.pieces().flat_map(bytes).collect()
}

#[test]
fn record_pieces_round_trip_without_copying_large_buffers() {
    let large = Bytes::from(vec![7; 10_000]);
    let pieces = vec![Records::Memory(Bytes::from_static(b"few")), Records::Memory(large.clone())];
    let partitions = vec![PartitionData { records: RecordPieces(pieces), ..Default::default() }];
    let responses = vec![ShareFetchableTopicResponse { partitions, ..Default::default() }];
    let response = ShareFetchResponse { responses, ..Default::default() };

    let frame = response.clone().into_frame(2, 77).unwrap();
    assert!(
        frame
            .pieces()
            .any(|piece| matches!(piece, FramePiece::Memory(bytes) if bytes.as_ptr() == large.as_ptr()))
    );
    let bytes = bytes_of(&frame);
    assert_eq!(bytes, bytes_of(&response_frame::<ShareFetchRequest>(2, 77, &response).unwrap()));
    // Skip the length prefix, the correlation ID and the header's tagged fields.
    assert_eq!(ShareFetchResponse::decode(&mut Bytes::from(bytes).slice(9..), 2).unwrap(), response);
}

#[test]
fn strings_over_32767_bytes_are_rejected() {
    let with = |length: usize| ShareGroupHeartbeatRequest {
        group_id: StrBytes::from_string("g".repeat(length)),
        ..Default::default()
    };
    let mut bytes = Vec::<u8>::new();
    with(32_767).encode(&mut bytes, 1).unwrap();
    assert_eq!(ShareGroupHeartbeatRequest::decode(&mut Bytes::from(bytes.clone()), 1).unwrap(), with(32_767));
    assert!(with(32_768).encode(&mut Vec::<u8>::new(), 1).is_err());
    // Increase the length by 1. A varint starts with its least significant bits.
    bytes[0] += 1;
    bytes.insert(3, b'g');
    assert!(ShareGroupHeartbeatRequest::decode(&mut Bytes::from(bytes), 1).is_err());
}

#[test]
fn apis_unknown_to_kafka_protocol_have_flexible_headers() {
    let key = StreamsGroupHeartbeatRequest::KEY;
    assert_eq!((crate::request_header_version(key, 0), crate::response_header_version(key, 0)), (2, 1));
}
