//! The codecs. Nothing is decompressed beyond a limit that the caller names, whatever the data claims.

mod gzip;
mod lz4;
mod pieces;
mod snappy;
#[cfg(test)]
mod tests;
mod zstd;

use std::io::Write;

use crate::{Codec, Compression, RecordsError, memory::Claim};

pub(crate) use lz4::{Lz4Header, has_linked_blocks};
pub(crate) use pieces::{Memory, Pieces};

/// All that `input` holds, if it is at most `limit` bytes. The caller keeps a [`Claim`] open for as long as it has them.
///
/// # Errors
/// As [`Pieces::advance`].
pub(crate) fn decompress(
    codec: Compression,
    input: &[u8],
    limit: usize,
    lz4_header: Lz4Header,
) -> Result<Vec<u8>, RecordsError> {
    let claim = Claim::open();
    let mut pieces = Pieces::new(codec, input, limit, lz4_header)?.within_memory(Memory::Decoder);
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
/// [`RecordsError::Compress`].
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
