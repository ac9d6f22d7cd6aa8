//! Snappy as Kafka's clients write it: xerial's framing (Java, Python) or one raw block (librdkafka).
//!
//! The framing is a 16-byte header (magic, version, oldest compatible version) and blocks, each with its length as
//! a big-endian `i32`. Streams may be concatenated, header and all.

use std::io;

use super::pieces::{Stop, ended, room};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEADER_LEN: usize = 16;
/// Version, and oldest compatible version.
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
/// Input bytes of one block, as snappy-java has it.
const BLOCK_LEN: usize = 32 * 1024;
/// Bytes that one compressed byte stands for at most: a copy of 64 takes three.
const MOST_GROWTH: usize = 22;

pub(super) fn compress(input: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&VERSIONS);
    let mut encoder = snap::raw::Encoder::new();
    for block in input.chunks(BLOCK_LEN) {
        let compressed = encoder.compress_vec(block)?;
        let len = i32::try_from(compressed.len()).map_err(io::Error::other)?;
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(&compressed);
    }
    Ok(())
}

/// The blocks of framed data, or all of it where it is one raw block.
#[derive(Debug)]
pub(super) struct Blocks {
    is_framed: bool,
}

impl Blocks {
    pub(super) fn begin(input: &[u8]) -> Self {
        Self { is_framed: input.starts_with(&MAGIC) }
    }

    /// Decompresses the next block, of at most `most` bytes, once `claim` has granted its length; 0 at the end.
    pub(super) fn read(
        &self,
        input: &mut &[u8],
        piece: &mut Vec<u8>,
        most: usize,
        claim: impl Fn(usize) -> Result<(), Stop>,
    ) -> Result<usize, Stop> {
        while !input.is_empty() {
            let block = if self.is_framed { next_block(input)? } else { std::mem::take(input) };
            let len = snap::raw::decompress_len(block).map_err(io::Error::from)?;
            if len > most {
                return Err(Stop::TooLarge);
            }
            if len > block.len().saturating_mul(MOST_GROWTH) {
                return Err(io::Error::other("a block says that it holds more than it can").into());
            }
            if len > 0 {
                claim(len)?;
                let read = snap::raw::Decoder::new().decompress(block, room(piece, len));
                return Ok(read.map_err(io::Error::from)?);
            }
        }
        Ok(0)
    }
}

/// Takes the next block off framed data, with all headers before it.
fn next_block<'a>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    while input.starts_with(&MAGIC) {
        *input = input.get(HEADER_LEN..).ok_or_else(ended)?;
    }
    if input.is_empty() {
        return Ok(input);
    }
    let (len, rest) = input.split_first_chunk().ok_or_else(ended)?;
    let len = usize::try_from(i32::from_be_bytes(*len)).map_err(|_| ended())?;
    let (block, rest) = rest.split_at_checked(len).ok_or_else(ended)?;
    *input = rest;
    Ok(block)
}
