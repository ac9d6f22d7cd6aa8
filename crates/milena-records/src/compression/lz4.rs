//! The LZ4 frame codec, including the incorrect header checksum used with magic 0.
//!
//! Kafka before 0.10 included the frame's magic number in the header checksum (KAFKA-3160). For
//! compatibility, messages with magic 0 are written with that checksum, and it is not verified when they are
//! read.

use std::io::{self, Write};

use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::stream::{ensure_len, truncated};

/// The variant of the LZ4 frame header checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lz4Header {
    /// The checksum from the LZ4 specification, used with magic 1 and 2.
    Standard,
    /// The incorrect checksum of old Kafka versions, used with magic 0.
    Kafka08,
}

/// Kafka's default level, which selects the fast compressor. Any other level selects high compression.
const FAST_LEVEL: i32 = 9;
/// The magic number at the start of a frame.
const FRAME_MAGIC: [u8; MAGIC_LEN] = 0x184D_2204_u32.to_le_bytes();
/// Version 1, independent blocks, no checksums, no content size.
const FRAME_FLAGS: u8 = 0x60;
/// Blocks of up to 64 KiB.
const FRAME_BLOCK_SIZE: u8 = 0x40;
const BLOCK_LEN: usize = 64 * 1024;
/// The bit in a block's size field that marks the block as uncompressed.
const PLAIN_BLOCK: u32 = 0x8000_0000;
const END_MARK: [u8; 4] = [0; 4];
/// Size of the frame's magic number in bytes. The standard checksum excludes it.
const MAGIC_LEN: usize = 4;
/// Position of the header checksum in a frame without content size and dictionary ID.
const SHORT_CHECKSUM_AT: usize = 6;
const CONTENT_SIZE_FLAG: u8 = 0x08;
const DICTIONARY_FLAG: u8 = 0x01;
const BLOCK_CHECKSUM_FLAG: u8 = 0x10;
const INDEPENDENT_FLAG: u8 = 0x20;
/// Mask of the flags that select the frame format. They must equal `FORMAT`: version 1, no dictionary.
const FORMAT_FLAGS: u8 = 0xc3;
const FORMAT: u8 = 0x40;
/// Maximum distance of a back-reference, in bytes.
const WINDOW_LEN: usize = 64 * 1024;

/// Compresses like Kafka's clients: independent blocks of 64 KiB, without block or content checksums.
pub(super) fn compress(
    input: &[u8],
    level: Option<i32>,
    out: &mut Vec<u8>,
    header: Lz4Header,
) -> io::Result<()> {
    let start = out.len();
    match level.filter(|level| *level != FAST_LEVEL) {
        Some(level) => compress_high(input, level, out)?,
        None => {
            let info = FrameInfo::new().block_size(BlockSize::Max64KB);
            let mut encoder = FrameEncoder::with_frame_info(info, &mut *out);
            encoder.write_all(input)?;
            encoder.finish()?;
        }
    }
    if header == Lz4Header::Kafka08 {
        let frame = out.get_mut(start..).unwrap_or_default();
        set_checksum(frame, SHORT_CHECKSUM_AT, 0);
    }
    Ok(())
}

/// Writes a frame with LZ4 high compression, which `lz4_flex` does not support.
fn compress_high(input: &[u8], level: i32, out: &mut Vec<u8>) -> io::Result<()> {
    let start = out.len();
    out.extend_from_slice(&FRAME_MAGIC);
    out.extend_from_slice(&[FRAME_FLAGS, FRAME_BLOCK_SIZE, 0]);
    set_checksum(out.get_mut(start..).unwrap_or_default(), SHORT_CHECKSUM_AT, MAGIC_LEN);
    let mode = Some(lz4::block::CompressionMode::HIGHCOMPRESSION(level));
    let mut block = vec![0; lz4::block::compress_bound(BLOCK_LEN.min(input.len()))?];
    for plain in input.chunks(BLOCK_LEN) {
        let len = lz4::block::compress_to_buffer(plain, mode, false, &mut block)?;
        let (bytes, flag) = match block.get(..len) {
            Some(compressed) if len < plain.len() => (compressed, 0),
            _ => (plain, PLAIN_BLOCK),
        };
        let size = u32::try_from(bytes.len()).map_err(io::Error::other)? | flag;
        out.extend_from_slice(&size.to_le_bytes());
        out.extend_from_slice(bytes);
    }
    out.extend_from_slice(&END_MARK);
    Ok(())
}

/// The state of decoding a frame block by block.
///
/// Like Kafka, the decoder ignores anything after the first frame. It does not verify the content checksum,
/// because the batch has its own CRC.
#[derive(Debug)]
pub(super) struct Frame {
    /// Maximum decompressed size of a block, in bytes.
    block_len: usize,
    has_block_checksums: bool,
    /// The most recently decompressed bytes, if blocks may refer to earlier blocks.
    window: Option<Vec<u8>>,
}

impl Frame {
    /// Reads the frame's header.
    pub(super) fn begin(input: &mut &[u8], header: Lz4Header) -> io::Result<Self> {
        let at = checksum_at(input);
        let (descriptor, blocks) = input.split_at_checked(at + 1).ok_or_else(truncated)?;
        let &[m0, m1, m2, m3, flags, block_size, ..] = descriptor else { return Err(truncated()) };
        let block_len = match block_size {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err(io::Error::other("invalid block size in the LZ4 frame header")),
        };
        if [m0, m1, m2, m3] != FRAME_MAGIC || flags & FORMAT_FLAGS != FORMAT {
            return Err(io::Error::other("not an LZ4 frame, or the frame needs a dictionary"));
        }
        if header == Lz4Header::Standard && descriptor.get(at) != Some(&checksum(descriptor, at, MAGIC_LEN)) {
            return Err(io::Error::other("the LZ4 frame header has a wrong checksum"));
        }
        *input = blocks;
        let window = has_linked_blocks(descriptor).then(Vec::new);
        Ok(Self { block_len, has_block_checksums: flags & BLOCK_CHECKSUM_FLAG != 0, window })
    }

    /// Decompresses the next block into `piece` and returns its size, or 0 at the end of the frame.
    pub(super) fn read(&mut self, input: &mut &[u8], piece: &mut Vec<u8>) -> io::Result<usize> {
        loop {
            let (size, rest) = input.split_first_chunk().ok_or_else(truncated)?;
            let size = u32::from_le_bytes(*size);
            let len = usize::try_from(size & !PLAIN_BLOCK).map_err(io::Error::other)?;
            if len == 0 {
                return Ok(0);
            }
            let (block, mut rest) = rest.split_at_checked(len).ok_or_else(truncated)?;
            if self.has_block_checksums {
                let (stored, after) = rest.split_first_chunk().ok_or_else(truncated)?;
                if XxHash32::oneshot(0, block) != u32::from_le_bytes(*stored) {
                    return Err(io::Error::other("block checksum mismatch"));
                }
                rest = after;
            }
            *input = rest;
            let out = ensure_len(piece, self.block_len);
            let len = if size & PLAIN_BLOCK == 0 { self.decompress(block, out)? } else { copy(block, out)? };
            if let Some(window) = &mut self.window {
                window.extend_from_slice(out.get(..len).unwrap_or_default());
                let older = window.len().saturating_sub(WINDOW_LEN);
                window.drain(..older);
            }
            if len > 0 {
                return Ok(len);
            }
        }
    }

    fn decompress(&self, block: &[u8], out: &mut [u8]) -> io::Result<usize> {
        let most = i32::try_from(self.block_len).map_err(io::Error::other)?;
        match &self.window {
            None => lz4::block::decompress_to_buffer(block, Some(most), out),
            Some(window) => {
                lz4_flex::block::decompress_into_with_dict(block, out, window).map_err(io::Error::other)
            }
        }
    }
}

/// Copies an uncompressed block to `out`.
fn copy(block: &[u8], out: &mut [u8]) -> io::Result<usize> {
    let place = out.get_mut(..block.len()).ok_or_else(|| {
        io::Error::other("an LZ4 block is larger than the maximum size in its frame header")
    })?;
    place.copy_from_slice(block);
    Ok(block.len())
}

/// Returns whether the frame's blocks may refer to earlier blocks. Neither Kafka nor its Java clients can
/// read such a frame.
pub(crate) fn has_linked_blocks(frame: &[u8]) -> bool {
    frame.get(MAGIC_LEN).is_some_and(|flags| flags & INDEPENDENT_FLAG == 0)
}

/// Returns the position of the header checksum in `frame`.
fn checksum_at(frame: &[u8]) -> usize {
    let flags = frame.get(MAGIC_LEN).copied().unwrap_or_default();
    let content_size = if flags & CONTENT_SIZE_FLAG == 0 { 0 } else { 8 };
    let dictionary = if flags & DICTIONARY_FLAG == 0 { 0 } else { 4 };
    SHORT_CHECKSUM_AT + content_size + dictionary
}

/// Computes the header checksum over `frame[from..at]`, where `at` is the position of the checksum byte.
fn checksum(frame: &[u8], at: usize, from: usize) -> u8 {
    let [_, checksum, ..] = XxHash32::oneshot(0, frame.get(from..at).unwrap_or_default()).to_le_bytes();
    checksum
}

fn set_checksum(frame: &mut [u8], at: usize, from: usize) {
    let checksum = checksum(frame, at, from);
    if let Some(place) = frame.get_mut(at) {
        *place = checksum;
    }
}
