//! The Snappy codec as Kafka clients use it: with xerial framing (Java, Python) or as one raw block
//! (librdkafka).
//!
//! The framing is a 16-byte header (magic, version, oldest compatible version), followed by blocks that are
//! each prefixed with their length as a big-endian `i32`. Streams may be concatenated, including their
//! headers.

use std::io;

use super::stream::{StreamError, ensure_len, truncated};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEADER_LEN: usize = 16;
/// The xerial header's version and oldest compatible version.
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
/// Uncompressed size of a block in bytes, as in snappy-java.
const BLOCK_LEN: usize = 32 * 1024;
/// Upper bound of the compression ratio: at best, 3 bytes encode a copy of 64 bytes.
const MAX_COMPRESSION_RATIO: usize = 22;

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

/// The state of decoding framed blocks or a single raw block.
#[derive(Debug)]
pub(super) struct Blocks {
    is_framed: bool,
}

impl Blocks {
    pub(super) fn begin(input: &[u8]) -> Self {
        Self { is_framed: input.starts_with(&MAGIC) }
    }

    /// Decompresses the next block into `piece` and returns its size, or 0 at the end of the data. Fails if
    /// the block is larger than `most` bytes. The block's memory is reserved through `claim` before it is
    /// allocated.
    pub(super) fn read(
        &self,
        input: &mut &[u8],
        piece: &mut Vec<u8>,
        most: usize,
        claim: impl Fn(usize) -> Result<(), StreamError>,
    ) -> Result<usize, StreamError> {
        while !input.is_empty() {
            let block = if self.is_framed { next_block(input)? } else { std::mem::take(input) };
            let len = snap::raw::decompress_len(block).map_err(io::Error::from)?;
            if len > most {
                return Err(StreamError::TooLarge);
            }
            if len > block.len().saturating_mul(MAX_COMPRESSION_RATIO) {
                return Err(io::Error::other(
                    "a Snappy block declares more decompressed bytes than it can encode",
                )
                .into());
            }
            if len > 0 {
                claim(len)?;
                let read = snap::raw::Decoder::new().decompress(block, ensure_len(piece, len));
                return Ok(read.map_err(io::Error::from)?);
            }
        }
        Ok(0)
    }
}

/// Splits the next block off framed data, skipping any stream headers before it.
fn next_block<'a>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    while input.starts_with(&MAGIC) {
        *input = input.get(HEADER_LEN..).ok_or_else(truncated)?;
    }
    if input.is_empty() {
        return Ok(input);
    }
    let (len, rest) = input.split_first_chunk().ok_or_else(truncated)?;
    let len = usize::try_from(i32::from_be_bytes(*len)).map_err(|_| truncated())?;
    let (block, rest) = rest.split_at_checked(len).ok_or_else(truncated)?;
    *input = rest;
    Ok(block)
}
