//! Exposes private decoders to the fuzz targets in `tests/fuzz`.

use std::path::Path;

use bytes::Bytes;
use milena_control::embedded::kafka::quorum;
use milena_control_kubernetes::memory::{CacheLocation, MetadataCache};
use milena_crds::partition::{Generation, Member};
use milena_node::peers::{wire, wire::PartitionResponse};
use milena_protocol::{FramePiece, Records};

/// Decodes an inter-broker message, whose type the first byte selects, and checks that it re-encodes to the
/// same bytes.
///
/// # Panics
/// If the round trip fails, which is a bug.
pub fn exchange(input: &[u8]) {
    let Some((kind, frame)) = input.split_first() else { return };
    let frame = Bytes::copy_from_slice(frame);
    match kind % 4 {
        0 => {
            if let Ok(hello) = wire::Hello::decode(frame.clone()) {
                assert!(wire::is_exchange(&frame), "is_exchange rejects a frame that decodes as Hello");
                assert!(frame.starts_with(&hello.encode()), "Hello does not re-encode to the same bytes");
            }
        }
        1 => drop(wire::Welcome::decode(frame)),
        2 => {
            let member = Member { broker: 1, generation: Generation::default() };
            if let Ok(asks) = wire::decode_requests(frame.clone(), member) {
                let mut written = wire::RequestFrame::default();
                asks.iter().for_each(|(slot, ask)| written.push(*slot, ask));
                assert!(
                    asks.is_empty() || frame.starts_with(&written.take_frame()),
                    "requests do not round-trip"
                );
            }
        }
        _ => {
            if let Ok(told) = wire::decode_responses(frame.clone()) {
                let written = written(told);
                assert!(written.is_empty() || frame.starts_with(&written), "responses do not round-trip");
            }
        }
    }
}

/// Encodes a leader's replication responses as one frame, without its length prefix. Returns no bytes if they
/// do not fit in a frame.
fn written(all: Vec<PartitionResponse<Bytes>>) -> Vec<u8> {
    let placed = all.into_iter().map(|PartitionResponse { slot, leader_epoch, offset, answer, records }| {
        let records = Records::Memory(records);
        PartitionResponse { slot, leader_epoch, offset, answer, records }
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
    let hello = [&[0, 0x4d, 0x49, 0, 1][..], &[0; 16]].concat();
    let ask = [&[2, 0, 0, 0, 2, 0, 0, 0, 1, 1][..], &[1; 36], &[0, 0, 0, 2, 2]].concat();
    let told = |kind: u8, rest: &[u8]| [&[3, 0, 0, 0, 1][..], &[1; 16], &[kind], rest].concat();
    let records = [&[0; 16][..], &[0, 0, 0, 2, b'a', b'b']].concat();
    let welcome = [&[1][..], &wire::Welcome::new(3).encode()].concat();
    vec![hello, welcome, ask, told(0, &[]), told(1, &[1; 12]), told(2, &[1; 8]), told(3, &records)]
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
