//! The name and format of a pack: one object with the newest records of many partitions, which only restore
//! points refer to (safety rule 23). All numbers are big-endian.
//!
//! ```text
//! packs/<sequence number of the chain>-<broker>/<number>.pack
//!
//! pieces      for each partition: batches and their index, as in a segment object
//! directory   for each piece: topic ID u128, partition i32, first offset i64, end offset i64,
//!             bytes of the batches u32, bytes of the index u32
//! trailer     bytes of the directory u32, CRC-32C of the directory u32, "MILPACK1"
//! ```

use std::{collections::BTreeMap, ops::Range};

use bytes::{Buf, BufMut, TryGetError};
use milena_cluster_protocol::packs::{Chain, ChainId};
use milena_records::crc32c;
use uuid::Uuid;

use crate::{
    bucket::{Bucket, BucketError},
    layout::PartitionFolder,
};

/// The folder of all packs.
pub(crate) const FOLDER: &str = "packs";
/// Size of the trailer, in bytes.
pub(crate) const TRAILER_BYTES: u64 = 16;
/// The last bytes of a pack. The digit is the format version.
const MAGIC: &[u8; 8] = b"MILPACK1";

/// One partition's records in a pack. They replace any records from `offsets.start` on in the chain's earlier
/// packs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub offsets: Range<i64>,
    /// Position of the first batch in the pack.
    pub position: u64,
    pub batch_bytes: u32,
    pub index_bytes: u32,
}

impl Piece {
    /// Returns the byte range of the batches and the index.
    pub(crate) fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(u64::from(self.batch_bytes) + u64::from(self.index_bytes))
    }
}

/// The list of a pack's pieces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    pub(crate) pieces: Vec<(PartitionFolder, Piece)>,
}

impl Directory {
    /// Adds a piece that directly follows the previous one.
    pub fn push(&mut self, folder: PartitionFolder, offsets: Range<i64>, batch_bytes: u32, index_bytes: u32) {
        self.pieces.push((folder, Piece { offsets, position: self.position(), batch_bytes, index_bytes }));
    }

    /// Returns the position of the directory in its pack.
    pub(crate) fn position(&self) -> u64 {
        self.pieces.last().map_or(0, |(_, last)| last.range().end)
    }

    /// Encodes the directory and the trailer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (folder, piece) in &self.pieces {
            out.put_u128(folder.topic_id.as_u128());
            out.put_i32(folder.partition);
            out.put_i64(piece.offsets.start);
            out.put_i64(piece.offsets.end);
            out.put_u32(piece.batch_bytes);
            out.put_u32(piece.index_bytes);
        }
        let crc = crc32c(&out);
        out.put_u32(u32::try_from(out.len()).unwrap_or(u32::MAX));
        out.put_u32(crc);
        out.put_slice(MAGIC);
        out
    }

    /// Returns the size of the directory and the trailer, given the last bytes of a pack.
    pub(crate) fn encoded_bytes(suffix: &[u8]) -> Result<u64, String> {
        split_trailer(suffix).map(|(_, bytes, _)| u64::from(bytes) + TRAILER_BYTES)
    }

    /// Parses the last bytes of a pack, which must include the whole directory.
    ///
    /// # Errors
    /// The reason why the bytes do not end in a valid directory.
    pub fn decode(suffix: &[u8]) -> Result<Directory, String> {
        let (rest, bytes, crc) = split_trailer(suffix)?;
        let start = usize::try_from(bytes).ok().and_then(|bytes| rest.len().checked_sub(bytes));
        let content = start.and_then(|start| rest.get(start..)).filter(|content| crc32c(content) == crc);
        Directory::read(content.ok_or("its directory has a wrong checksum")?)
            .map_err(|_| "its directory is truncated".to_owned())
    }

    fn read(mut bytes: &[u8]) -> Result<Directory, TryGetError> {
        let mut directory = Directory::default();
        while bytes.has_remaining() {
            let topic_id = Uuid::from_u128(bytes.try_get_u128()?);
            let folder = PartitionFolder { topic_id, partition: bytes.try_get_i32()? };
            let offsets = bytes.try_get_i64()?..bytes.try_get_i64()?;
            directory.push(folder, offsets, bytes.try_get_u32()?, bytes.try_get_u32()?);
        }
        Ok(directory)
    }
}

/// Returns the bytes before the trailer, and the directory's size and checksum.
fn split_trailer(suffix: &[u8]) -> Result<(&[u8], u32, u32), String> {
    let split = || {
        let (rest, crc) = suffix.strip_suffix(MAGIC)?.split_last_chunk()?;
        let (rest, bytes) = rest.split_last_chunk()?;
        Some((rest, u32::from_be_bytes(*bytes), u32::from_be_bytes(*crc)))
    };
    split().ok_or_else(|| "it is truncated, or its format needs a later release of Milena".to_owned())
}

/// Returns the folder with a chain's packs.
pub(crate) fn folder_of((sequence, broker): ChainId) -> String {
    format!("{FOLDER}/{sequence}-{broker}")
}

/// Returns the object name of a pack.
pub(crate) fn name_of(chain: ChainId, number: u32) -> String {
    format!("{}/{number}.pack", folder_of(chain))
}

fn parse_name(name: &str) -> Option<(ChainId, u32)> {
    let (chain, number) =
        name.strip_prefix(FOLDER)?.strip_prefix('/')?.strip_suffix(".pack")?.split_once('/')?;
    let (sequence, broker) = chain.split_once('-')?;
    Some(((sequence.parse().ok()?, broker.parse().ok()?), number.parse().ok()?))
}

/// The size in bytes of each pack in a bucket, by chain and number.
#[derive(Default)]
pub(crate) struct Listing(pub BTreeMap<(ChainId, u32), u64>);

impl Listing {
    pub(crate) async fn read(bucket: &Bucket, folder: &str) -> Result<Listing, BucketError> {
        let entries = bucket.list(folder).await?;
        Ok(Listing(entries.iter().filter_map(|entry| Some((parse_name(&entry.name)?, entry.size))).collect()))
    }

    /// Returns whether none of a chain's packs is missing or truncated.
    pub(crate) fn has_all(&self, chain: &Chain) -> bool {
        let sizes = self.0.range((chain.id, 0)..(chain.id, chain.packs)).map(|(_, size)| *size);
        sizes.fold(0, u64::saturating_add) == chain.bytes
    }
}
