//! Builds the first manifest of a partition that is restored or copied from another cluster.
//!
//! The manifest refers to that cluster's segments in place. No manifest names a pack, so the partition's
//! packed records are first copied to a segment in this cluster's prefix.

use std::{collections::BTreeMap, sync::Arc};

use milena_cluster_protocol::packs::{Chain, ChainId};
use tokio::sync::{Mutex, OnceCell, Semaphore};

use super::{
    Archive, Keeper, Origin, PageStore, TierError, load_limit::LoadTicket, object::with_leader_epoch,
    unpack::ChainReader, upload::Writer,
};
use crate::{
    bucket::Bucket,
    catalog::{History, RestorePoint},
    layout::PartitionFolder,
    manifest::{BORROWED_EPOCH, Manifest, OriginLocation, Segment},
};

/// Maximum size of the packed records that a broker copies at a time, in bytes.
const MAX_COPYING_BYTES: u32 = 16 << 20;

/// The restore point from which a broker's partitions are being restored. They share one copy.
#[derive(Default)]
pub(super) struct SharedSource(Mutex<Option<(SourceKey, Arc<Source>)>>);

/// The origin's URL and [`Origin::moment_ms`].
type SourceKey = (String, Option<i64>);

/// A consistent restore point, if there is one, with the readers of its packs.
pub(super) struct Source {
    pub(super) point: Option<RestorePoint>,
    chains: BTreeMap<ChainId, OnceCell<ChainReader>>,
    /// Has one permit per byte of [`MAX_COPYING_BYTES`].
    memory: Semaphore,
}

impl Source {
    pub(super) fn new(point: Option<RestorePoint>) -> Source {
        let chains = point.iter().flat_map(|point| &point.records.chains);
        let chains = chains.map(|chain| (chain.id, OnceCell::new())).collect();
        Source { point, chains, memory: Semaphore::new(MAX_COPYING_BYTES as usize) }
    }

    /// Returns whether this is the restore point `point`, and none of its packs was found unreadable.
    pub(super) fn is_intact(&self, point: Option<&RestorePoint>) -> bool {
        self.point.as_ref().map(|own| own.time_ms) == point.map(|point| point.time_ms)
            && self.chains.values().filter_map(OnceCell::get).all(|reader| reader.damage.is_none())
    }

    /// Returns the reader of one of the restore point's chains in `bucket`.
    pub(super) async fn open_chain(
        &self,
        bucket: &Bucket,
        chain: &Chain,
        archive: &Archive,
    ) -> Result<Option<&ChainReader>, TierError> {
        let Some(reader) = self.chains.get(&chain.id) else { return Ok(None) };
        reader
            .get_or_try_init(|| ChainReader::open(bucket, chain, &archive.limits.cache_dirs))
            .await
            .map(Some)
    }
}

impl SharedSource {
    async fn get(&self, origin: &Origin) -> Result<Arc<Source>, TierError> {
        let (key, mut shared) =
            ((origin.bucket.location().to_string(), origin.moment_ms), self.0.lock().await);
        if let Some((_, source)) = shared.as_ref().filter(|(known, _)| *known == key) {
            return Ok(source.clone());
        }
        let point = RestorePoint::newest_consistent(&origin.bucket, origin.moment_ms).await?;
        Ok(shared.insert((key, Arc::new(Source::new(point)))).1.clone())
    }

    /// Frees the memory and the downloaded packs, unless a partition is being restored.
    pub(super) fn close_idle(&self) {
        if let Ok(mut shared) = self.0.try_lock() {
            shared.take_if(|(_, source)| Arc::strong_count(source) == 1);
        }
    }
}

impl Keeper {
    /// Returns the first manifest, or `None` if the origin has nothing of this partition.
    pub(super) async fn first_manifest(
        &self,
        origin: &Origin,
        ticket: &mut LoadTicket,
    ) -> Result<Option<Manifest>, TierError> {
        let archive = &self.log.archive;
        let place = OriginLocation { url: archive.add_origin(&origin.bucket), topic_id: origin.topic_id };
        let folder = PartitionFolder { topic_id: origin.topic_id, ..self.log.folder };
        let source = archive.source.get(origin).await?;
        let tail =
            source.point.as_ref().and_then(|point| point.records.tail_of(folder)).map(|(_, tail)| tail);
        let store = PageStore::uncached(&origin.bucket, folder);
        let mut manifest = if let Some(sequence) = origin.sequence {
            let (mut history, _) = History::read_head(&origin.bucket, folder).await?;
            if !ticket.try_admit(history.loaded_len()) {
                return Err(TierError::Changed);
            }
            history.load_surviving(store).await?;
            let found = source.point.as_ref().and_then(|point| point.catalog.sequence);
            let is_listed = (found == Some(sequence) || (origin.moment_ms.is_none() && tail.is_none()))
                && tail.is_none_or(|tail| history.unchanged_since(sequence) == Some(tail.since));
            let contents = history.at(sequence).filter(|_| is_listed).ok_or_else(|| {
                TierError::Local(format!(
                    "{}/{} no longer lists this cluster's restore point; restore again from a restore point that \
                     `milena backup list` shows",
                    place.url,
                    folder.history()
                ))
            })?;
            Manifest::borrowed(&contents, &place, contents.end())
        } else {
            // Without a consistent cut, restore as much as the current manifest and the last packs have.
            let theirs = Manifest::read_head(&origin.bucket, folder).await?.map(|(theirs, _)| theirs);
            let Some(mut theirs) = theirs.or(tail.map(|tail| Manifest::empty(tail.start))) else {
                return Ok(None);
            };
            if !ticket.try_admit(theirs.segment_count()) {
                return Err(TierError::Changed);
            }
            store.load_surviving(&mut theirs).await?;
            Manifest::borrowed(&theirs, &place, theirs.end_at(origin.moment_ms.unwrap_or(i64::MAX)))
        };
        if let Some(segment) = self.copy_packed(origin, &source, folder, manifest.end()).await? {
            manifest.push(segment, &[(BORROWED_EPOCH, segment.start)]);
            manifest.restored.iter_mut().for_each(|restored| restored.end = segment.end);
        }
        Ok(Some(manifest))
    }

    /// Copies the packed records from offset `from` on to a new segment object.
    async fn copy_packed(
        &self,
        origin: &Origin,
        source: &Source,
        folder: PartitionFolder,
        from: i64,
    ) -> Result<Option<Segment>, TierError> {
        let Some(point) = &source.point else { return Ok(None) };
        let Some((chain, tail)) = point.records.tail_of(folder) else { return Ok(None) };
        let is_exact = origin.sequence.is_some();
        let offsets = if is_exact { from.max(tail.start) } else { from }..point.end_of(folder);
        if offsets.is_empty() {
            return Ok(None);
        }
        let Some(reader) = source.open_chain(&origin.bucket, chain, &self.log.archive).await? else {
            return Ok(None);
        };
        let _memory = source.memory.acquire_many(reader.bytes(folder, &offsets).min(MAX_COPYING_BYTES)).await;
        let unpacked = match reader.read(folder, &offsets).await {
            Ok(unpacked) if !is_exact || (unpacked.end == offsets.end && reader.damage.is_none()) => unpacked,
            Err(error @ TierError::Bucket(_)) => return Err(error),
            read => {
                let cause = read.err().or_else(|| reader.damage.clone());
                return Err(TierError::Local(format!(
                    "cannot read this cluster's restore point in {}: {}; restore again from an earlier restore point",
                    origin.bucket.location(),
                    cause.map_or_else(|| "its packs lack records".to_owned(), |cause| cause.to_string())
                )));
            }
        };
        if unpacked.end == offsets.start {
            return Ok(None);
        }
        let mut writer = Writer::new(&self.log, offsets.start, self.leader_epoch);
        (writer.index.aborted, writer.index.epochs) =
            (unpacked.aborted, vec![(BORROWED_EPOCH, offsets.start)]);
        writer.add(with_leader_epoch(unpacked.batches, BORROWED_EPOCH)).await?;
        writer.finish(unpacked.end, &[], point.time_ms).await.map(Some)
    }
}
