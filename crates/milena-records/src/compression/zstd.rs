//! The Zstandard codec (RFC 8878), including streams of several frames.

use std::io::{self, Write};

use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, get_error_name};

use super::stream::truncated;

pub(super) fn compress(input: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(out, level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL))?;
    encoder.set_pledged_src_size(u64::try_from(input.len()).ok())?;
    encoder.write_all(input)?;
    encoder.finish().map(drop)
}

/// The state of decoding a sequence of frames.
#[derive(Debug, Default)]
pub(super) struct Frames {
    is_mid_frame: bool,
}

impl Frames {
    /// Decompresses into `out` and returns the number of bytes written, or 0 at the end of the stream.
    pub(super) fn read(
        &mut self,
        context: &mut DCtx<'_>,
        input: &mut &[u8],
        out: &mut [u8],
    ) -> io::Result<usize> {
        while self.is_mid_frame || !input.is_empty() {
            let mut source = InBuffer::around(input);
            let mut target = OutBuffer::around(&mut *out);
            let left = context.decompress_stream(&mut target, &mut source);
            let left = left.map_err(|code| io::Error::other(get_error_name(code)))?;
            let (read, written) = (source.pos(), target.pos());
            *input = input.get(read..).unwrap_or_default();
            self.is_mid_frame = left > 0;
            if written > 0 {
                return Ok(written);
            }
            if read == 0 {
                return Err(truncated());
            }
        }
        Ok(0)
    }
}
