//! Serves tiered records to consumers. A fetch never blocks here: it gets what is cached, and is woken when
//! more is loaded.

use std::{
    hash::Hash,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use milena_storage::FileSlice;
use tokio::time::sleep;
use tracing::{debug, error};

use super::{
    Archive, ArchivedLog, TierError,
    archive::Object,
    cache::{CachedChunk, Lookup, Slots},
    object::{Chunk, Index},
    run_blocking, to_u64,
};
use crate::{
    buffers,
    manifest::{Manifest, Segment},
    pages::{PageRef, Step},
    threads,
};

/// Number of chunks prefetched for a sequential reader.
const PREFETCH_CHUNKS: usize = 8;
/// Delay before a failed download from the bucket is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay before a corrupt object is read again.
const DAMAGE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The [`FileSlice`] truncation counter for all cache files. It stays 0, because cache files are never
/// truncated.
static NEVER_TRUNCATED: LazyLock<Arc<AtomicU64>> = LazyLock::new(Arc::default);

/// The parameters of a read from the bucket.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// The offset at which the read starts.
    pub offset: i64,
    /// The offset before which the read stops.
    pub up_to: i64,
    /// Maximum total size of the returned batches, in bytes.
    pub max_bytes: usize,
    /// Whether the first batch is returned even if it exceeds `max_bytes`.
    pub whole_batch: bool,
}

/// The result of a read from the bucket.
#[derive(Debug)]
pub enum Located {
    /// The batches, and the producer id and first offset of each aborted transaction that overlaps them.
    Records(FileSlice, Vec<(i64, i64)>),
    /// No records yet: the batches are still being downloaded, or none is within the request's offset and
    /// size limits.
    Later,
    /// The bucket has no record at or after the offset.
    Beyond,
}

impl ArchivedLog {
    /// Locates whole batches, starting with the first that ends after the requested offset. Also returns whether
    /// one of them may have no record at or after that offset.
    ///
    /// # Errors
    /// An object is missing or damaged, or the cache cannot be used.
    pub fn locate(
        self: &Arc<Self>,
        manifest: &Manifest,
        wanted: ReadRequest,
    ) -> Result<(Located, bool), TierError> {
        const LATER: (Located, bool) = (Located::Later, false);
        let mut next = wanted.offset;
        loop {
            let Poll::Ready(found) = self.find_segment(manifest, next)? else { return Ok(LATER) };
            let Some(segment) = &found else { return Ok((Located::Beyond, false)) };
            next = segment.end;
            if segment.start >= wanted.up_to {
                return Ok(LATER);
            }
            let object = self.archive.object(self.folder, manifest, segment)?;
            let Some(index) = self.find_index(&object)? else { return Ok(LATER) };
            let Some((chunk, later)) = object.chunks(&index, wanted.offset).split_first() else { continue };
            let cached = match self.archive.chunks.find((segment.id, chunk.position), chunk.bytes.into()) {
                Lookup::Here(cached, is_first_read) => {
                    if is_first_read {
                        self.load_ahead(manifest, &object, later);
                    }
                    cached
                }
                Lookup::Failed(error) => return Err(error),
                Lookup::Loading => return Ok(LATER),
                Lookup::ToLoad => {
                    self.load_chunk(object, *chunk);
                    return Ok(LATER);
                }
            };
            let offsets = wanted.offset.max(segment.start)..wanted.up_to.min(segment.end);
            let span =
                cached.locate(offsets.clone(), wanted.max_bytes, wanted.whole_batch).map_err(cache_failed)?;
            let span = match span {
                Some(span) if !span.bytes.is_empty() => span,
                // This segment has no records from the requested offset on, because compaction removed them.
                // Try the next segment.
                None if segment.end <= wanted.up_to => continue,
                _ => return Ok(LATER),
            };
            if span.end >= chunk.end {
                self.archive.chunks.note_read_to_end((segment.id, chunk.position));
            }
            let among = index
                .aborted
                .iter()
                .filter(|one| one.last_offset >= offsets.start && one.first_offset < span.end);
            let slice = FileSlice {
                file: cached.file.clone(),
                position: to_u64(span.bytes.start),
                len: span.bytes.len(),
                first_batch_base_offset: offsets.start,
                next_offset: span.end,
                changes: NEVER_TRUNCATED.clone(),
                seen: 0,
            };
            let aborted = among.map(|one| (one.producer_id, one.first_offset)).collect();
            return Ok((Located::Records(slice, aborted), span.may_have_empty));
        }
    }

    /// Returns the first segment that ends above `offset`, unless one of its pages is still being loaded.
    fn find_segment(
        self: &Arc<Self>,
        manifest: &Manifest,
        offset: i64,
    ) -> Result<Poll<Option<Segment>>, TierError> {
        let mut step = Step::toward(offset, &manifest.segments, &manifest.pages);
        loop {
            let page = match step {
                Step::Done(segment) => return Ok(Poll::Ready(segment)),
                Step::Descend(page) => page,
            };
            match self.archive.paging.cache.find(page.id, page.size) {
                Lookup::Here(page, _) => step = Step::toward(offset, &page.segments, &page.pages),
                Lookup::Failed(error) => return Err(error),
                Lookup::Loading => return Ok(Poll::Pending),
                Lookup::ToLoad => {
                    self.load_page(page);
                    return Ok(Poll::Pending);
                }
            }
        }
    }

    fn load_page(self: &Arc<Self>, page: PageRef) {
        let log = self.clone();
        threads::spawn(async move {
            let loaded = log.pages().download(&page).await.map(|page| (to_u64(page.memory()), page));
            log.store_loaded(&log.archive.paging.cache, page.id, &page.as_segment(), loaded).await;
        });
    }

    /// Returns the index of an object, or `None` while it is being loaded.
    fn find_index(self: &Arc<Self>, object: &Object) -> Result<Option<Arc<Index>>, TierError> {
        match self.archive.indexes.find(object.segment.id, object.segment.index_bytes.into()) {
            Lookup::Here(index, _) => return Ok(Some(index)),
            Lookup::Failed(error) => return Err(error),
            Lookup::Loading => {}
            Lookup::ToLoad => {
                let (log, object) = (self.clone(), object.clone());
                threads::spawn(async move {
                    let read = async {
                        let _turn = log.archive.manifests.acquire().await;
                        log.archive.read_index(&object).await.map(|index| (index.memory(), index))
                    };
                    log.store_loaded(&log.archive.indexes, object.segment.id, &object.segment, read.await)
                        .await;
                });
            }
        }
        Ok(None)
    }

    /// Prefetches the data that a sequential reader needs next: first the remaining `chunks` of its current
    /// `object`, then the chunks of the next segments.
    fn load_ahead(self: &Arc<Self>, manifest: &Manifest, object: &Object, chunks: &[Chunk]) {
        let most_loading = self.archive.limits.readers.saturating_mul(2);
        let load = |object: &Object, chunks: &[Chunk], most: usize| {
            for chunk in chunks.iter().take(most) {
                let key = (object.segment.id, chunk.position);
                if self.archive.chunks.load_ahead(key, chunk.bytes.into(), most_loading) {
                    self.load_chunk(object.clone(), *chunk);
                }
            }
            most.saturating_sub(chunks.len())
        };
        let mut left = load(object, chunks, PREFETCH_CHUNKS);
        // Prefetch segment indexes further ahead than record data, because a segment's records can only be
        // prefetched once its index is loaded.
        let mut indexes = left + PREFETCH_CHUNKS / 2;
        let mut next = object.segment.end;
        while let Ok(Poll::Ready(Some(segment))) = self.find_segment(manifest, next) {
            next = segment.end;
            let Ok(object) = self.archive.object(self.folder, manifest, &segment) else { return };
            if let Ok(Some(index)) = self.find_index(&object) {
                left = load(&object, object.chunks(&index, 0), left);
            }
            let chunks = usize::try_from(segment.bytes).unwrap_or(usize::MAX).div_ceil(super::CHUNK_BYTES);
            indexes = indexes.saturating_sub(chunks.max(1));
            if indexes == 0 {
                return;
            }
        }
    }

    fn load_chunk(self: &Arc<Self>, object: Object, chunk: Chunk) {
        let log = self.clone();
        threads::spawn(async move {
            let loaded = log.archive.cache_chunk(&object, &chunk).await;
            let loaded = loaded.map(|cached| (u64::from(chunk.bytes), cached));
            log.store_loaded(
                &log.archive.chunks,
                (object.segment.id, chunk.position),
                &object.segment,
                loaded,
            )
            .await;
        });
    }

    /// Caches the result of a download from `segment`, and wakes the fetches that wait for it.
    ///
    /// A failed download is retried after a delay. During the delay, fetches keep waiting if the error is
    /// transient, and fail with the error if it is not.
    async fn store_loaded<K: Copy + Eq + Hash, V>(
        &self,
        slots: &Slots<K, V>,
        key: K,
        segment: &Segment,
        loaded: Result<(u64, V), TierError>,
    ) {
        match loaded {
            Ok((bytes, value)) => run_blocking(|| slots.put(key, value, bytes)),
            Err(error) if self.note_missing(segment, &error) || matches!(error, TierError::Bucket(_)) => {
                debug!(partition = %self.folder, %error, "failed to read tiered records; retrying");
                sleep(RETRY_DELAY).await;
                slots.remove(key);
            }
            Err(error) => {
                error!(partition = %self.folder, %error, "DAMAGE: tiered records are unreadable and cannot be served");
                if error.is_unreadable() {
                    self.audit.suspect(segment.start);
                }
                slots.put_failure(key, error);
                self.wake_readers();
                sleep(DAMAGE_RETRY_DELAY).await;
                slots.remove(key);
            }
        }
        self.wake_readers();
    }

    /// Handles a segment that has disappeared from the cluster that this cluster was restored or copied from.
    /// If `error` reports that case, wakes the partition's tiering task, which reloads that cluster's
    /// manifest, and returns true.
    pub(super) fn note_missing(&self, segment: &Segment, error: &TierError) -> bool {
        let is_gone = matches!(error, TierError::Missing(_)) && segment.origin.is_some();
        if is_gone {
            self.misses_borrowed.store(true, Ordering::Release);
            self.wake_keeper();
        }
        is_gone
    }
}

impl Archive {
    async fn cache_chunk(&self, object: &Object, chunk: &Chunk) -> Result<CachedChunk, TierError> {
        let _turn = self.readers.acquire().await;
        self.counters.fetch.count_wait(self.fetch_quota.take(chunk.bytes.into()).await);
        let batches = self.read_chunk(object, chunk).await?;
        let write = || CachedChunk::write(&self.limits.cache_dirs, &batches);
        let written = run_blocking(write).or_else(|_| {
            // The write may have failed because the disk is full. Empty the on-disk cache of downloaded
            // chunks, and try again.
            self.chunks.close_unused_for(Duration::ZERO);
            run_blocking(write)
        });
        buffers::give_back(batches, self.limits.readers.saturating_mul(super::CHUNK_BYTES));
        written.map_err(cache_failed)
    }
}

fn cache_failed(error: std::io::Error) -> TierError {
    TierError::Local(format!("cannot use the tiered storage cache in the data directory: {error}"))
}
