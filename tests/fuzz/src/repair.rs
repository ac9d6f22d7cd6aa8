//! Repairs checksums. A fuzzer cannot guess a CRC, and input with a wrong one reaches little code.

use milena_records::{BatchHeader, CRC_START, LOG_OVERHEAD, entry_len};

/// Positions of the CRC and of the first byte it covers, in a message with magic 0 or 1.
const MESSAGE_CRC: (usize, usize) = (LOG_OVERHEAD, LOG_OVERHEAD + 4);

/// Repairs the checksum of every batch and legacy message in `bytes`.
pub(crate) fn batches(bytes: &mut [u8]) {
    let mut rest = bytes;
    while let Ok(length) = entry_len(rest) {
        let Some((batch, behind)) = rest.split_at_mut_checked(length) else { return };
        if BatchHeader::parse(batch).is_ok() {
            let crc = crc_fast::crc32_iscsi(batch.get(CRC_START..).unwrap_or_default());
            set(batch, CRC_START - 4, crc);
        } else {
            message(batch);
        }
        rest = behind;
    }
}

/// Repairs the checksums of messages with magic 0 or 1, except those nested in a compressed message.
pub(crate) fn messages(bytes: &mut [u8]) {
    let mut rest = bytes;
    while let Ok(length) = entry_len(rest) {
        let Some((one, behind)) = rest.split_at_mut_checked(length) else { return };
        message(one);
        rest = behind;
    }
}

fn message(bytes: &mut [u8]) {
    let (at, covered_from) = MESSAGE_CRC;
    let crc = crc32fast::hash(bytes.get(covered_from..).unwrap_or_default());
    set(bytes, at, crc);
}

/// Repairs the checksum of a producer snapshot.
pub(crate) fn snapshot(bytes: &mut [u8]) {
    let crc = crc_fast::crc32_iscsi(bytes.get(6..).unwrap_or_default());
    set(bytes, 2, crc);
}

/// Prefixes each JSON line with its checksum, as in `last-known-state`.
pub(crate) fn lines(json: &[u8]) -> Vec<u8> {
    let mut lines = Vec::new();
    for line in json.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        lines.extend(format!("{:08x} ", crc32fast::hash(line)).bytes());
        lines.extend(line);
        lines.push(b'\n');
    }
    lines
}

fn set(bytes: &mut [u8], at: usize, crc: u32) {
    if let Some(place) = bytes.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) {
        *place = crc.to_be_bytes();
    }
}
