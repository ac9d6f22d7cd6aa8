//! Exposes private decoders to the fuzz targets in `tests/fuzz`.

use std::path::Path;

use bytes::Bytes;
use milena_control_kubernetes::metadata_cache::{CacheLocation, MetadataCache};
use milena_crds::partition::{Generation, Member};
use milena_peers::{
    references,
    transport::wire::{Delivery, Reply, Request, decode_section, leader_epochs},
    wire::{self, PartitionResponse},
};
use milena_protocol::{FramePiece, Records};
use milena_standalone::kafka::quorum;

/// Decodes an inter-broker message, whose type the first byte selects, and checks the round trip.
///
/// # Panics
/// If the round trip fails, which is a bug.
pub fn exchange(input: &[u8]) {
    let Some((kind, frame)) = input.split_first() else { return };
    let frame = Bytes::copy_from_slice(frame);
    match kind % 5 {
        0 => {
            if let Ok(hello) = wire::Hello::decode(frame.clone()) {
                assert!(wire::is_exchange(&frame), "is_exchange rejects a frame that decodes as Hello");
                assert_eq!(
                    wire::Hello::decode(hello.encode().freeze()),
                    Ok(hello),
                    "Hello does not round-trip"
                );
            }
        }
        1 => drop(wire::Welcome::decode(frame)),
        2 => {
            let member = Member { broker: 1, generation: Generation::default() };
            if let Ok(requests) = wire::decode_requests(frame.clone(), member) {
                let mut written = wire::RequestFrame::default();
                for (slot, request) in &requests {
                    written.push(*slot, request);
                }
                let decoded = wire::decode_requests(written.take_frame().freeze(), member);
                assert!(requests.is_empty() || decoded == Ok(requests), "requests do not round-trip");
            }
        }
        4 => transport(&frame),
        _ => {
            if let Ok(responses) = wire::decode_responses(frame.clone()) {
                let written = written(responses);
                assert!(written.is_empty() || frame.starts_with(&written), "responses do not round-trip");
            }
        }
    }
}

/// Decodes a frame as each message of replication through object storage, and checks the round trip.
fn transport(frame: &Bytes) {
    if let Ok(request) = Request::decode(frame.clone()) {
        assert!(frame.starts_with(&request.encode()), "Request does not round-trip");
    }
    if let Ok(delivery) = Delivery::decode(frame.clone()) {
        assert!(frame.starts_with(&delivery.encode().concat()), "Delivery does not round-trip");
    }
    let _ = leader_epochs(frame.clone());
    if let Ok(reply) = Reply::decode(frame.clone()) {
        assert_eq!(Reply::decode(reply.encode()), Ok(reply));
    }
    if let Ok(responses) = references::decode(frame.clone()) {
        for batch in responses.iter().flat_map(|response| &response.records) {
            let _ = batch.rebuild(frame, batch.max_timestamp, 0, &mut Vec::new());
        }
        assert_eq!(references::decode(references::encode(&responses)), Ok(responses));
    }
    let _ = decode_section(frame.clone());
}

/// Encodes a leader's replication responses as one frame, without its length prefix. Returns no bytes if they
/// do not fit in a frame.
fn written(all: Vec<PartitionResponse<Bytes>>) -> Vec<u8> {
    let placed =
        all.into_iter().map(|PartitionResponse { slot, leader_epoch, offset, answer: response, records }| {
            let records = Records::Memory(records);
            PartitionResponse { slot, leader_epoch, offset, answer: response, records }
        });
    let Ok(mut frame) = wire::encode_responses(placed.collect()) else { return Vec::new() };
    let mut bytes = Vec::new();
    while let Some(FramePiece::Memory(piece)) = frame.pop_piece() {
        bytes.extend_from_slice(&piece);
    }
    bytes.split_off(bytes.len().min(4))
}

/// Returns a seed input of each message type for [`exchange`].
pub fn exchange_examples() -> Vec<Vec<u8>> {
    let hello = [&[0, 0x4d, 0x49, 0, 1][..], &[0; 16], &[0, 4]].concat();
    let request =
        |kind: u8, rest: &[u8]| [&[2, 0, 0, 0, 2, 0, 0, 0, 1, kind], rest, &[0, 0, 0, 2, 2]].concat();
    let response_frame = |kind: u8, rest: &[u8]| [&[3, 0, 0, 0, 1][..], &[1; 16], &[kind], rest].concat();
    let records = [&[0; 16][..], &[0, 0, 0, 2, b'a', b'b']].concat();
    let welcome = [&[1][..], &wire::Welcome { leader: 3 }.encode()].concat();
    let one = [0, 0, 0, 1];
    let transport = [
        [&[4, 0x4d, 0x80, 2][..], &[1; 36]].concat(),
        [&[4][..], &[1; 37]].concat(),
        [&[4, 3][..], &[1; 8], &one, &[1; 10], &one, b"a", &one, &one, &one, b"b"].concat(),
        [&[4][..], &[0xff; 36], &one, &[1; 28], &one, &[1; 22]].concat(),
        [&[4][..], &[1; 18], &one, b"a"].concat(),
    ];
    [
        hello,
        welcome,
        request(7, &[1; 52]),
        response_frame(0, &[]),
        response_frame(1, &[1; 12]),
        response_frame(2, &[1; 8]),
        response_frame(3, &records),
    ]
    .into_iter()
    .chain(transport)
    .collect()
}

/// Decodes a request to rewind group offsets.
pub fn rewind(input: &[u8]) {
    let _ = milena_coordinators_io::decode_rewind_request(input);
}

/// Returns a seed input for [`rewind`].
pub fn rewind_examples() -> Vec<Vec<u8>> {
    let request = br#"[[["__consumer_offsets",3]],[{"topic":"a","partition":0,"leaderEpoch":2,
        "topicId":"00000000-0000-0000-0000-000000000007","kept":{"start":0,"end":9}}]]"#;
    vec![request.to_vec()]
}

/// Fuzz target that parses the KRaft metadata log in `folder` and discards the result.
pub fn quorum(folder: &Path) {
    let _ = quorum::position(folder);
    let _ = quorum::read(folder);
}

/// Fuzz target that parses `file` as a broker's saved cluster state, and then saves the state again.
pub fn remembered(file: &Path) {
    let generation = Generation { disk: 1, unclean_starts: 0 };
    if let Ok(mut memory) = MetadataCache::open(vec![CacheLocation::file(file.to_path_buf())], 1, generation)
    {
        if let Some(image) = memory.resume() {
            memory.remember(&image);
        }
        memory.remember_epoch(9);
    }
}
