//! Streaming decompression, one piece at a time. Each thread reuses its buffer and decoders, so a batch of
//! any size normally needs no allocation.

use std::cell::Cell;
use std::io;

use flate2::Decompress;
use zstd::zstd_safe::{DCtx, DParameter, ResetDirective, get_error_name, get_frame_content_size};

use super::gzip::Members;
use super::lz4::{Frame, Lz4Header};
use super::snappy::Blocks;
use super::zstd::Frames;
use crate::{Compression, RecordsError, memory::Claim};

/// Number of bytes to decompress at a time, for codecs that do not declare a block size.
const PIECE_LEN: usize = 64 * 1024;
/// Size of the largest buffer or Zstandard context that a thread keeps for reuse, in bytes. Equals LZ4's
/// largest block size.
const MAX_CACHED_BYTES: usize = 4 << 20;
/// A lower `MAX_CACHED_BYTES` for a process with a memory limit, because each of its many threads keeps its
/// own buffers.
const MAX_CACHED_BYTES_IF_LIMITED: usize = 256 << 10;
/// Base-2 logarithm of the largest accepted Zstandard window. `zstd -22` uses this size.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

thread_local! {
    static DECODER_CACHE: Cell<DecoderCache> = Cell::default();
}

/// The buffer and decoders that a thread reuses between batches.
#[derive(Default)]
struct DecoderCache {
    piece: Vec<u8>,
    inflate: Option<Decompress>,
    zstd: Option<DCtx<'static>>,
}

impl DecoderCache {
    /// Creates the Zstandard context if needed, and resets it for a new stream.
    fn begin_zstd(&mut self) -> Result<(), usize> {
        if self.zstd.is_none() {
            let mut context = DCtx::create();
            context.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))?;
            self.zstd = Some(context);
        }
        self.zstd.iter_mut().try_for_each(|context| context.reset(ResetDirective::SessionOnly).map(drop))
    }
}

/// An error from decompressing the next piece of a batch's records.
#[derive(Debug)]
pub(super) enum StreamError {
    /// The data declares or reaches a size above the limit.
    TooLarge,
    /// The data is not valid for the codec.
    Unreadable(io::Error),
    /// The data needs more memory than the process allows for one batch.
    BeyondMemory(RecordsError),
}

/// Selects what must fit in the per-batch memory limit while a batch is decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryCheck {
    /// No memory limit applies. Batches that are already in a log must be readable at any size, because a
    /// failure to read them would look like corruption.
    Unchecked,
    /// Only the memory that the decoder holds at any one time must fit in the per-batch memory limit.
    Decoder,
    /// Checks the total decompressed size against the per-batch memory limit. Used for batches whose records
    /// must later be in memory all at once.
    Whole,
}

impl MemoryCheck {
    /// Fails if the batch exceeds the per-batch memory limit, and otherwise waits until `held` bytes of
    /// memory are available. `held` is the memory that the decoder holds, and `total` is the number of bytes
    /// decompressed so far.
    fn claim(self, claim: &Claim, held: usize, total: usize) -> Result<(), StreamError> {
        let checked = match self {
            MemoryCheck::Unchecked => 0,
            MemoryCheck::Decoder => held,
            MemoryCheck::Whole => total,
        };
        claim.check(checked).map_err(StreamError::BeyondMemory)?;
        claim.wait_for(held);
        Ok(())
    }
}

impl From<io::Error> for StreamError {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error)
    }
}

/// Returns the error for truncated compressed data.
pub(super) fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "compressed data is truncated")
}

/// Codec-specific decoder state.
enum Decoder {
    Plain,
    Gzip(Members),
    Snappy(Blocks),
    Lz4(Frame),
    Zstd(Frames),
}

/// A streaming decompressor that holds one piece of the output at a time.
pub(crate) struct Decompressor<'a> {
    codec: Compression,
    decoder: Decoder,
    /// The input that remains to be decompressed.
    input: &'a [u8],
    /// If the input is not compressed, the slice of it that is currently returned as output.
    plain: &'a [u8],
    /// Length of the current piece of output, if the input is compressed.
    len: usize,
    /// Number of bytes that may still be decompressed before the output exceeds `limit`.
    left: usize,
    limit: usize,
    cache: DecoderCache,
    memory: MemoryCheck,
    claim: Claim,
}

impl<'a> Decompressor<'a> {
    /// Creates a decompressor that produces at most `limit` bytes. Call [`Decompressor::advance`] to get the first
    /// piece.
    ///
    /// # Errors
    /// Fails like [`Decompressor::advance`].
    pub(crate) fn new(
        codec: Compression,
        input: &'a [u8],
        limit: usize,
        lz4_header: Lz4Header,
    ) -> Result<Self, RecordsError> {
        let cache = DECODER_CACHE.try_with(Cell::take).unwrap_or_default();
        let (memory, claim) = (MemoryCheck::Unchecked, Claim::open());
        let mut pieces = Self {
            codec,
            decoder: Decoder::Plain,
            input,
            plain: &[],
            len: 0,
            left: limit,
            limit,
            cache,
            memory,
            claim,
        };
        pieces.decoder = pieces.begin(lz4_header).map_err(|stop| pieces.to_error(stop))?;
        Ok(pieces)
    }

    /// Sets what must fit in the per-batch memory limit. This has no effect if the process has no memory
    /// limit.
    pub(crate) fn within_memory(mut self, memory: MemoryCheck) -> Self {
        self.memory = memory;
        self
    }

    fn begin(&mut self, lz4_header: Lz4Header) -> Result<Decoder, StreamError> {
        Ok(match self.codec {
            Compression::None => Decoder::Plain,
            Compression::Gzip => Decoder::Gzip(Members::default()),
            Compression::Snappy => Decoder::Snappy(Blocks::begin(self.input)),
            Compression::Lz4 => Decoder::Lz4(Frame::begin(&mut self.input, lz4_header)?),
            Compression::Zstd => {
                let said = get_frame_content_size(self.input).ok().flatten();
                if said.is_some_and(|len| usize::try_from(len).is_ok_and(|len| len > self.limit)) {
                    return Err(StreamError::TooLarge);
                }
                self.cache.begin_zstd().map_err(|code| io::Error::other(get_error_name(code)))?;
                Decoder::Zstd(Frames::default())
            }
        })
    }

    fn to_error(&self, stop: StreamError) -> RecordsError {
        let codec = self.codec;
        match stop {
            StreamError::TooLarge => RecordsError::DecompressedTooLarge { codec, limit: self.limit },
            StreamError::Unreadable(error) => RecordsError::Decompress { codec, reason: error.to_string() },
            StreamError::BeyondMemory(error) => error,
        }
    }

    /// Returns the piece of output that was decompressed last.
    pub(crate) fn piece(&self) -> &[u8] {
        match self.decoder {
            Decoder::Plain => self.plain,
            _ => self.cache.piece.get(..self.len).unwrap_or_default(),
        }
    }

    /// Replaces the current piece with the next one. Returns `false` at the end of the data.
    ///
    /// # Errors
    /// Returns [`RecordsError::Decompress`] for invalid data, and [`RecordsError::DecompressedTooLarge`] if
    /// the output exceeds the limit.
    pub(crate) fn advance(&mut self) -> Result<bool, RecordsError> {
        let len = self.read().map_err(|stop| self.to_error(stop))?;
        self.left = self.left.checked_sub(len).ok_or_else(|| self.to_error(StreamError::TooLarge))?;
        self.len = len;
        if self.claim.is_limited() && self.codec != Compression::None {
            let total = self.limit - self.left;
            self.memory
                .claim(&self.claim, self.held_bytes(total), total)
                .map_err(|stop| self.to_error(stop))?;
        }
        Ok(len > 0)
    }

    /// Returns the memory that the decoder holds after `total` bytes of output. Zstandard's window uses
    /// memory only as it fills.
    fn held_bytes(&self, total: usize) -> usize {
        match (&self.decoder, &self.cache.zstd) {
            (Decoder::Zstd(_), Some(context)) => context.sizeof().min(total),
            _ => self.len,
        }
    }

    fn read(&mut self) -> Result<usize, StreamError> {
        let DecoderCache { piece, inflate, zstd } = &mut self.cache;
        let input = &mut self.input;
        Ok(match &mut self.decoder {
            Decoder::Plain => {
                self.plain = std::mem::take(input);
                self.plain.len()
            }
            Decoder::Gzip(members) => {
                let inflate = inflate.get_or_insert_with(|| Decompress::new(false));
                members.read(inflate, input, ensure_len(piece, PIECE_LEN))?
            }
            Decoder::Snappy(blocks) => {
                blocks.read(input, piece, self.left, |len| self.memory.claim(&self.claim, len, len))?
            }
            Decoder::Lz4(frame) => frame.read(input, piece)?,
            Decoder::Zstd(frames) => match zstd {
                Some(context) => frames.read(context, input, ensure_len(piece, PIECE_LEN))?,
                None => 0,
            },
        })
    }
}

impl Drop for Decompressor<'_> {
    fn drop(&mut self) {
        let mut cache = std::mem::take(&mut self.cache);
        let most = if self.claim.is_limited() { MAX_CACHED_BYTES_IF_LIMITED } else { MAX_CACHED_BYTES };
        if cache.piece.len() > most {
            cache.piece = Vec::new();
        }
        cache.zstd = cache.zstd.filter(|context| context.sizeof() <= most);
        // Ignore the error: the thread-local cache is unavailable only while the thread is exiting.
        let _ = DECODER_CACHE.try_with(|place| place.set(cache));
    }
}

/// Grows `piece` to at least `len` bytes and returns it. Its contents are unspecified.
pub(super) fn ensure_len(piece: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if piece.len() < len {
        // Allocate instead of resizing, because new zeroed pages cost nothing until they are written.
        *piece = vec![0; len];
    }
    piece
}
