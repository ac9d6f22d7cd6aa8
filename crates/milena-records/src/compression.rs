//! Compression codecs. Decompression stops at a limit that the caller sets, whatever size the data declares.

mod gzip;
mod lz4;
mod snappy;
mod stream;
#[cfg(test)]
mod tests;
mod zstd;

use std::io::Write;

use crate::{Codec, Compression, RecordsError, memory::Claim};

pub(crate) use lz4::{Lz4Header, has_linked_blocks};
pub(crate) use stream::{Decompressor, MemoryCheck};

/// Decompresses `input` to at most `limit` bytes. The caller must hold a memory [`Claim`] for as long as it
/// keeps the result.
///
/// # Errors
/// Fails like [`Decompressor::advance`].
pub(crate) fn decompress(
    codec: Compression,
    input: &[u8],
    limit: usize,
    lz4_header: Lz4Header,
) -> Result<Vec<u8>, RecordsError> {
    let claim = Claim::open();
    let mut pieces = Decompressor::new(codec, input, limit, lz4_header)?.within_memory(MemoryCheck::Decoder);
    let mut out = Vec::new();
    while pieces.advance()? {
        claim.grow_to(out.len().saturating_add(pieces.piece().len()))?;
        out.extend_from_slice(pieces.piece());
    }
    Ok(out)
}

/// Compresses `input` and appends it to `out`.
///
/// # Errors
/// Returns [`RecordsError::Compress`] if the encoder fails.
pub(crate) fn compress(
    codec: Codec,
    input: &[u8],
    out: &mut Vec<u8>,
    lz4_header: Lz4Header,
) -> Result<(), RecordsError> {
    let Codec { compression, level } = codec;
    let claim = Claim::open();
    claim.wait_for(input.len());
    let written = match compression {
        Compression::None => out.write_all(input),
        Compression::Gzip => gzip::compress(input, level, out),
        Compression::Snappy => snappy::compress(input, out),
        Compression::Lz4 => lz4::compress(input, level, out, lz4_header),
        Compression::Zstd => zstd::compress(input, level, out),
    };
    written.map_err(|error| RecordsError::Compress { codec: compression, reason: error.to_string() })
}
