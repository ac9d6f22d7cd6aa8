//! The gzip codec (RFC 1952), including streams of several members.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use flate2::{Compression, Crc, Decompress, FlushDecompress, Status};

use super::stream::truncated;

const MAGIC: [u8; 2] = [0x1f, 0x8b];
const DEFLATE: u8 = 8;
const HAS_HEADER_CRC: u8 = 0x02;
const HAS_EXTRA: u8 = 0x04;
const HAS_NAME: u8 = 0x08;
const HAS_COMMENT: u8 = 0x10;

pub(super) fn compress(input: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    let level = level.and_then(|level| u32::try_from(level).ok()).map(|level| Compression::new(level.min(9)));
    let mut encoder = GzEncoder::new(out, level.unwrap_or_default());
    encoder.write_all(input)?;
    encoder.finish().map(drop)
}

/// The state of decoding a sequence of gzip members.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// Running checksum of the current member, or `None` between members.
    checksum: Option<Crc>,
    any: bool,
}

impl Members {
    /// Decompresses into `out` and returns the number of bytes written, or 0 at the end of the stream.
    pub(super) fn read(
        &mut self,
        inflate: &mut Decompress,
        input: &mut &[u8],
        out: &mut [u8],
    ) -> io::Result<usize> {
        loop {
            let checksum = match &mut self.checksum {
                Some(checksum) => checksum,
                // Like the Java client, ignore trailing bytes that do not start another member.
                None if self.any && !input.starts_with(&MAGIC) => return Ok(0),
                None => {
                    *input = after_header(input).ok_or_else(|| io::Error::other("invalid gzip header"))?;
                    inflate.reset(false);
                    self.any = true;
                    self.checksum.insert(Crc::new())
                }
            };
            let before = (inflate.total_in(), inflate.total_out());
            let status = inflate.decompress(input, out, FlushDecompress::None)?;
            let read = usize::try_from(inflate.total_in() - before.0).unwrap_or(usize::MAX);
            let written = usize::try_from(inflate.total_out() - before.1).unwrap_or(usize::MAX);
            *input = input.get(read..).unwrap_or_default();
            checksum.update(out.get(..written).unwrap_or_default());
            if status == Status::StreamEnd {
                let (trailer, rest) = input.split_first_chunk::<8>().ok_or_else(truncated)?;
                *input = rest;
                if u64::from_le_bytes(*trailer)
                    != u64::from(checksum.amount()) << 32 | u64::from(checksum.sum())
                {
                    return Err(io::Error::other("gzip member has a wrong checksum or length"));
                }
                self.checksum = None;
            } else if (read, written) == (0, 0) {
                return Err(truncated());
            }
            if written > 0 {
                return Ok(written);
            }
        }
    }
}

/// Returns the bytes after a member's header, or `None` if the header is invalid.
fn after_header(member: &[u8]) -> Option<&[u8]> {
    let (header, mut rest) = member.split_first_chunk::<10>()?;
    let [first, second, method, flags, ..] = *header;
    if [first, second] != MAGIC || method != DEFLATE {
        return None;
    }
    if flags & HAS_EXTRA != 0 {
        let (len, extra) = rest.split_first_chunk()?;
        rest = extra.get(usize::from(u16::from_le_bytes(*len))..)?;
    }
    for text in [HAS_NAME, HAS_COMMENT] {
        if flags & text != 0 {
            let end = rest.iter().position(|byte| *byte == 0)?;
            rest = rest.get(end + 1..)?;
        }
    }
    if flags & HAS_HEADER_CRC != 0 { rest.get(2..) } else { Some(rest) }
}
