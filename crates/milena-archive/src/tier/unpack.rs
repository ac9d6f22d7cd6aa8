//! Reads a partition's records from a chain of [packs](crate::pack).

use std::{collections::HashMap, fs::File, ops::Range, os::unix::fs::FileExt as _, path::PathBuf};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use milena_cluster_protocol::packs::{Chain, ChainId};
use milena_storage::AbortedTransaction;

use super::{
    TierError,
    cache::write_temporary,
    object::{self, Index},
    run_blocking, to_u64,
};
use crate::{
    bucket::{Bucket, BucketError},
    layout::PartitionFolder,
    pack::{self, Directory, Listing, Piece},
};

/// Size in bytes up to which a pack is downloaded whole, so that a restore needs one request for it and not
/// one per partition.
const SMALL_PACK_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 8 << 20 };
/// Maximum size of the file with one chain's downloaded packs, in bytes.
const MAX_FILE_BYTES: u64 = 512 << 20;
/// Maximum number of concurrent requests to open a chain, or to read one partition.
const CONCURRENCY: usize = 8;

/// The directories of a chain's packs.
pub(super) struct ChainReader {
    bucket: Bucket,
    id: ChainId,
    /// Each partition's pieces in offset order, with the numbers of their packs.
    pieces: HashMap<PartitionFolder, Vec<(u32, Piece)>>,
    /// An unnamed file with the downloaded packs.
    file: Option<File>,
    /// The position of each downloaded pack in `file`, by number.
    downloaded: HashMap<u32, u64>,
    /// Why a pack is unreadable. `pieces` then covers only the packs before it.
    pub(super) damage: Option<TierError>,
}

/// Records that were read from packs.
pub(super) struct Unpacked {
    pub(super) batches: Bytes,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The offset up to which no record is missing.
    pub(super) end: i64,
}

impl ChainReader {
    /// Reads the directories, and downloads the small packs to the first of `cache_dirs` that accepts a file.
    pub(super) async fn open(
        bucket: &Bucket,
        chain: &Chain,
        cache_dirs: &[PathBuf],
    ) -> Result<ChainReader, TierError> {
        let (id, listing) = (chain.id, Listing::read(bucket, &pack::folder_of(chain.id)).await?);
        let file = run_blocking(|| write_temporary(cache_dirs, &[])).ok();
        let (mut file_bytes, has_file) = (0, file.is_some());
        let reads = stream::iter(0..chain.packs).map(|number| {
            let size = listing.0.get(&(id, number)).copied();
            let downloads = |size: &u64| has_file && *size <= SMALL_PACK_BYTES && file_bytes < MAX_FILE_BYTES;
            let position = size.filter(downloads).map(|size| {
                file_bytes += size;
                file_bytes - size
            });
            async move {
                (
                    number,
                    position,
                    read_directory(bucket, pack::name_of(id, number), size, position.is_some()).await,
                )
            }
        });
        let mut reads = reads.buffered(CONCURRENCY);
        let (pieces, downloaded) = Default::default();
        let mut reader = ChainReader { bucket: bucket.clone(), id, pieces, file, downloaded, damage: None };
        while let Some((number, position, read)) = reads.next().await {
            match read {
                Ok((directory, bytes)) => run_blocking(|| reader.add(number, directory, position, &bytes)),
                Err(error @ TierError::Bucket(_)) => return Err(error),
                Err(error) => {
                    reader.damage = Some(error);
                    break;
                }
            }
        }
        Ok(reader)
    }

    fn add(&mut self, number: u32, directory: Directory, position: Option<u64>, bytes: &[u8]) {
        // If the disk is full, the pieces are read from the bucket.
        if let Some((file, position)) = self.file.as_ref().zip(position)
            && file.write_all_at(bytes, position).is_ok()
        {
            self.downloaded.insert(number, position);
        }
        for (folder, piece) in directory.pieces {
            let (pieces, start) = (self.pieces.entry(folder).or_default(), piece.offsets.start);
            pieces.truncate(pieces.partition_point(|(_, earlier)| earlier.offsets.start < start));
            if let Some((_, last)) = pieces.last_mut() {
                last.offsets.end = last.offsets.end.min(start);
            }
            pieces.push((number, piece));
        }
    }

    /// Returns the pieces with a partition's records within `offsets`, up to the first gap.
    fn select(&self, folder: PartitionFolder, offsets: &Range<i64>) -> Vec<(u32, Piece)> {
        let (mut selected, mut next) = (Vec::new(), offsets.start);
        for (number, piece) in self.pieces.get(&folder).into_iter().flatten() {
            let end = piece.offsets.end.min(offsets.end);
            if (piece.offsets.start..end).contains(&next) {
                selected.push((*number, Piece { offsets: next..end, ..*piece }));
                next = end;
            }
        }
        selected
    }

    /// Returns the number of bytes that [`ChainReader::read`] reads.
    pub(super) fn bytes(&self, folder: PartitionFolder, offsets: &Range<i64>) -> u32 {
        self.select(folder, offsets).iter().map(|(_, piece)| piece.batch_bytes).fold(0, u32::saturating_add)
    }

    /// Reads and verifies a partition's records within `offsets`, up to the first that the packs lack.
    pub(super) async fn read(
        &self,
        folder: PartitionFolder,
        offsets: &Range<i64>,
    ) -> Result<Unpacked, TierError> {
        let selected = self.select(folder, offsets);
        let end = selected.last().map_or(offsets.start, |(_, last)| last.offsets.end);
        let mut reads = stream::iter(selected)
            .map(|(number, piece)| self.read_piece(number, piece))
            .buffered(CONCURRENCY);
        let (mut batches, mut aborted) = (Vec::new(), Vec::new());
        while let Some((more, index)) = reads.try_next().await? {
            batches.extend_from_slice(&more);
            aborted.extend(index.aborted);
        }
        aborted.sort_by_key(|one| one.last_offset);
        aborted.dedup_by_key(|one| one.last_offset);
        Ok(Unpacked { batches: batches.into(), aborted, end })
    }

    /// Returns a partition's batches within `offsets` up to the first unreadable piece, and why it is unreadable.
    pub(super) async fn read_intact(
        &self,
        folder: PartitionFolder,
        offsets: &Range<i64>,
    ) -> (Bytes, Result<(), TierError>) {
        let reads =
            stream::iter(self.select(folder, offsets)).map(|(number, piece)| self.read_piece(number, piece));
        let (mut reads, mut batches) = (reads.buffered(CONCURRENCY), Vec::new());
        while let Some(read) = reads.next().await {
            match read {
                Ok((more, _)) => batches.extend_from_slice(&more),
                Err(error) => return (batches.into(), Err(error)),
            }
        }
        (batches.into(), self.damage.clone().map_or(Ok(()), Err))
    }

    async fn read_piece(&self, number: u32, piece: Piece) -> Result<(Bytes, Index), TierError> {
        let name = pack::name_of(self.id, number);
        let bytes = match self.read_downloaded(number, &piece) {
            Some(bytes) => bytes,
            None => read_range(&self.bucket, &name, piece.range()).await?,
        };
        run_blocking(|| decode_piece(&bytes, &piece)).map_err(|reason| TierError::Damaged { name, reason })
    }

    fn read_downloaded(&self, number: u32, piece: &Piece) -> Option<Bytes> {
        let (file, position, range) = (self.file.as_ref()?, self.downloaded.get(&number)?, piece.range());
        let mut bytes = vec![0; usize::try_from(range.end - range.start).ok()?];
        run_blocking(|| file.read_exact_at(&mut bytes, position + range.start)).ok()?;
        Some(bytes.into())
    }
}

/// Verifies a piece, and returns its batches within `piece.offsets` and its index.
fn decode_piece(bytes: &Bytes, piece: &Piece) -> Result<(Bytes, Index), String> {
    fn split(bytes: &[u8], at: u32) -> Result<(&[u8], &[u8]), &'static str> {
        usize::try_from(at).ok().and_then(|at| bytes.split_at_checked(at)).ok_or("it is truncated")
    }
    let (batches, index) = split(bytes, piece.batch_bytes)?;
    let (index, mut rest) = (Index::decode(index, to_u64(batches.len()))?, batches);
    for chunk in &index.chunks {
        let (first, later) = split(rest, chunk.bytes)?;
        object::verify(first, chunk)?;
        rest = later;
    }
    Ok((bytes.slice(object::batches_within(batches, &piece.offsets)), index))
}

/// Returns the directory of a pack whose listed size is `size`, and the bytes that were read.
async fn read_directory(
    bucket: &Bucket,
    name: String,
    size: Option<u64>,
    reads_whole: bool,
) -> Result<(Directory, Bytes), TierError> {
    let size = size.ok_or_else(|| TierError::Missing(name.clone()))?;
    let damaged = |reason| TierError::Damaged { name: name.clone(), reason };
    let read_last = |bytes: u64| read_range(bucket, &name, size.saturating_sub(bytes)..size);
    let mut bytes = read_last(if reads_whole { size } else { pack::TRAILER_BYTES }).await?;
    let encoded_bytes = Directory::encoded_bytes(&bytes).map_err(damaged)?;
    if !reads_whole {
        bytes = read_last(encoded_bytes).await?;
    }
    let directory = Directory::decode(&bytes).map_err(damaged)?;
    if directory.position().saturating_add(encoded_bytes) != size {
        return Err(damaged("its directory does not match its size".to_owned()));
    }
    Ok((directory, bytes))
}

async fn read_range(bucket: &Bucket, name: &str, range: Range<u64>) -> Result<Bytes, TierError> {
    match bucket.get_range(name, range).await {
        Err(BucketError::NotFound) => Err(TierError::Missing(name.to_owned())),
        read => Ok(read?),
    }
}
