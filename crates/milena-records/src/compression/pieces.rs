//! What compressed bytes hold, piece by piece, in memory that the thread keeps for the next batch: one of any size takes
//! none of its own.

use std::cell::Cell;
use std::io;

use flate2::Decompress;
use zstd::zstd_safe::{DCtx, DParameter, ResetDirective, get_error_name, get_frame_content_size};

use super::gzip::Members;
use super::lz4::{Frame, Lz4Header};
use super::snappy::Blocks;
use super::zstd::Frames;
use crate::{Compression, RecordsError, memory::Claim};

/// Bytes of a piece, where the data does not say how long its blocks are.
const PIECE_LEN: usize = 64 * 1024;
/// The largest buffer that a thread keeps: LZ4's largest block. Zstandard's context is held to the same.
const MOST_KEPT: usize = 4 << 20;
/// The same in a process with a memory limit, which may have many threads.
const MOST_KEPT_IF_LIMITED: usize = 256 << 10;
/// The largest window of a zstd frame that is taken, as a power of two: what `zstd -22` writes.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

thread_local! {
    static KEPT: Cell<Kept> = Cell::default();
}

/// What decoders need, and a thread has for the next batch.
#[derive(Default)]
struct Kept {
    piece: Vec<u8>,
    inflate: Option<Decompress>,
    zstd: Option<DCtx<'static>>,
}

impl Kept {
    /// A context for Zstandard that remembers nothing.
    fn begin_zstd(&mut self) -> Result<(), usize> {
        if self.zstd.is_none() {
            let mut context = DCtx::create();
            context.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))?;
            self.zstd = Some(context);
        }
        self.zstd.iter_mut().try_for_each(|context| context.reset(ResetDirective::SessionOnly).map(drop))
    }
}

/// Why there is no further piece.
#[derive(Debug)]
pub(super) enum Stop {
    /// The data says itself that it holds more than it may.
    TooLarge,
    /// It is not what the codec writes.
    Unreadable(io::Error),
    /// The process has too little memory for it.
    BeyondMemory(RecordsError),
}

/// What has to fit the memory that one batch may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    /// Nothing: what a log holds is read whatever it takes, for a refusal would look like damage.
    Unchecked,
    /// What the decoder holds at a time.
    Decoder,
    /// All that is decompressed, which will be needed at once later on.
    Whole,
}

impl Memory {
    /// Waits until the decoder may hold `held` bytes, of `total` that it has decompressed.
    fn claim(self, claim: &Claim, held: usize, total: usize) -> Result<(), Stop> {
        let checked = match self {
            Memory::Unchecked => 0,
            Memory::Decoder => held,
            Memory::Whole => total,
        };
        claim.check(checked).map_err(Stop::BeyondMemory)?;
        claim.wait_for(held);
        Ok(())
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error)
    }
}

/// The data ends where it must not.
pub(super) fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the data ends too early")
}

/// What the codec has come to.
enum Decoder {
    Plain,
    Gzip(Members),
    Snappy(Blocks),
    Lz4(Frame),
    Zstd(Frames),
}

/// The bytes that `input` holds, of which one piece is there at a time.
pub(crate) struct Pieces<'a> {
    codec: Compression,
    decoder: Decoder,
    /// What has not been decompressed yet.
    input: &'a [u8],
    /// The piece, where nothing is compressed.
    plain: &'a [u8],
    /// Its length, where something is.
    len: usize,
    /// How much more there may be.
    left: usize,
    limit: usize,
    kept: Kept,
    memory: Memory,
    claim: Claim,
}

impl<'a> Pieces<'a> {
    /// Begins with no piece. `input` may hold `limit` bytes.
    ///
    /// # Errors
    /// As [`Pieces::advance`].
    pub(crate) fn new(
        codec: Compression,
        input: &'a [u8],
        limit: usize,
        lz4_header: Lz4Header,
    ) -> Result<Self, RecordsError> {
        let kept = KEPT.try_with(Cell::take).unwrap_or_default();
        let (memory, claim) = (Memory::Unchecked, Claim::open());
        let mut pieces = Self {
            codec,
            decoder: Decoder::Plain,
            input,
            plain: &[],
            len: 0,
            left: limit,
            limit,
            kept,
            memory,
            claim,
        };
        pieces.decoder = pieces.begin(lz4_header).map_err(|stop| pieces.refusal(stop))?;
        Ok(pieces)
    }

    /// Refuses what does not fit, in a process with a memory limit.
    pub(crate) fn within_memory(mut self, memory: Memory) -> Self {
        self.memory = memory;
        self
    }

    fn begin(&mut self, lz4_header: Lz4Header) -> Result<Decoder, Stop> {
        Ok(match self.codec {
            Compression::None => Decoder::Plain,
            Compression::Gzip => Decoder::Gzip(Members::default()),
            Compression::Snappy => Decoder::Snappy(Blocks::begin(self.input)),
            Compression::Lz4 => Decoder::Lz4(Frame::begin(&mut self.input, lz4_header)?),
            Compression::Zstd => {
                let said = get_frame_content_size(self.input).ok().flatten();
                if said.is_some_and(|len| usize::try_from(len).is_ok_and(|len| len > self.limit)) {
                    return Err(Stop::TooLarge);
                }
                self.kept.begin_zstd().map_err(|code| io::Error::other(get_error_name(code)))?;
                Decoder::Zstd(Frames::default())
            }
        })
    }

    fn refusal(&self, stop: Stop) -> RecordsError {
        let codec = self.codec;
        match stop {
            Stop::TooLarge => RecordsError::DecompressedTooLarge { codec, limit: self.limit },
            Stop::Unreadable(error) => RecordsError::Decompress { codec, reason: error.to_string() },
            Stop::BeyondMemory(error) => error,
        }
    }

    /// The piece that is there.
    pub(crate) fn piece(&self) -> &[u8] {
        match self.decoder {
            Decoder::Plain => self.plain,
            _ => self.kept.piece.get(..self.len).unwrap_or_default(),
        }
    }

    /// Has the next piece in place of the last one; false at the end.
    ///
    /// # Errors
    /// [`RecordsError::Decompress`] for what the codec cannot read, [`RecordsError::DecompressedTooLarge`] beyond the
    /// limit.
    pub(crate) fn advance(&mut self) -> Result<bool, RecordsError> {
        let len = self.read().map_err(|stop| self.refusal(stop))?;
        self.left = self.left.checked_sub(len).ok_or_else(|| self.refusal(Stop::TooLarge))?;
        self.len = len;
        if self.claim.is_limited() && self.codec != Compression::None {
            let total = self.limit - self.left;
            self.memory
                .claim(&self.claim, self.held_bytes(total), total)
                .map_err(|stop| self.refusal(stop))?;
        }
        Ok(len > 0)
    }

    /// What the decoder holds after `total` bytes. Zstandard's window takes memory as it fills.
    fn held_bytes(&self, total: usize) -> usize {
        match (&self.decoder, &self.kept.zstd) {
            (Decoder::Zstd(_), Some(context)) => context.sizeof().min(total),
            _ => self.len,
        }
    }

    fn read(&mut self) -> Result<usize, Stop> {
        let Kept { piece, inflate, zstd } = &mut self.kept;
        let input = &mut self.input;
        Ok(match &mut self.decoder {
            Decoder::Plain => {
                self.plain = std::mem::take(input);
                self.plain.len()
            }
            Decoder::Gzip(members) => {
                let inflate = inflate.get_or_insert_with(|| Decompress::new(false));
                members.read(inflate, input, room(piece, PIECE_LEN))?
            }
            Decoder::Snappy(blocks) => {
                blocks.read(input, piece, self.left, |len| self.memory.claim(&self.claim, len, len))?
            }
            Decoder::Lz4(frame) => frame.read(input, piece)?,
            Decoder::Zstd(frames) => match zstd {
                Some(context) => frames.read(context, input, room(piece, PIECE_LEN))?,
                None => 0,
            },
        })
    }
}

impl Drop for Pieces<'_> {
    fn drop(&mut self) {
        let mut kept = std::mem::take(&mut self.kept);
        let most = if self.claim.is_limited() { MOST_KEPT_IF_LIMITED } else { MOST_KEPT };
        if kept.piece.len() > most {
            kept.piece = Vec::new();
        }
        kept.zstd = kept.zstd.filter(|context| context.sizeof() <= most);
        // A thread that ends keeps nothing.
        let _ = KEPT.try_with(|place| place.set(kept));
    }
}

/// A buffer of at least `len` bytes, of any content.
pub(super) fn room(piece: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if piece.len() < len {
        // Fresh memory costs nothing until it is written to.
        *piece = vec![0; len];
    }
    piece
}
