//! The state that all partitions of a broker share: the bucket, the cache, the quotas and the concurrency
//! limits.

use std::{
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use uuid::Uuid;

use super::{
    TierError,
    backup::NewestPoint,
    cache::{CachedChunk, Slots},
    copiers::UploadLimits,
    listing::MAX_LONG_LISTINGS,
    object::{self, Chunk, Index},
    origin::SharedSource,
    page_store::Paging,
    quota::Quota,
    run_blocking, to_u64,
};
use crate::{
    bucket::{Bucket, BucketError},
    catalog::Claim,
    layout::{self, ObjectId, PartitionFolder},
    manifest::{BORROWED_EPOCH, Manifest, OriginLocation, Segment},
};

/// Maximum number of concurrent manifest requests, which bounds the connections of a new leader of thousands
/// of partitions.
pub(super) const MAX_MANIFEST_REQUESTS: usize = 64;
/// Maximum number of saves that read from the disk without a copier.
const MAX_SAVE_READS: usize = 2;
/// Limits of the index cache: its size in bytes and its number of entries.
const INDEX_CACHE_LIMITS: (u64, usize) = (4 << 20, 2048);
/// Maximum number of cached chunks. Each is an open file.
const MAX_CHUNKS: usize = 2048;

/// The resource limits of a broker's tiered storage.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of concurrent segment uploads.
    pub copiers: usize,
    /// Maximum number of concurrent chunk reads, which bounds the memory for reads however many consumers
    /// there are.
    pub readers: usize,
    /// Directories for cache files. The first one that accepts a file is used.
    pub cache_dirs: Vec<PathBuf>,
}

/// Counters for one kind of operation.
#[derive(Debug, Default)]
pub struct Transfers {
    /// Number of segment uploads, deletions or range reads.
    pub requests: AtomicU64,
    /// Number of segment uploads, deletions or range reads that failed.
    pub errors: AtomicU64,
    /// Bytes transferred by successful operations.
    pub bytes: AtomicU64,
    /// Time spent waiting for the quota, in milliseconds.
    pub throttled_ms: AtomicU64,
}

/// The tiered storage counters of a broker.
#[derive(Debug, Default)]
pub struct Counters {
    /// Uploads to the bucket.
    pub copy: Transfers,
    /// Reads from the bucket.
    pub fetch: Transfers,
    /// Deletions of objects.
    pub delete: Transfers,
}

impl Transfers {
    pub(super) fn count<T, E>(&self, result: &Result<T, E>, bytes: impl FnOnce(&T) -> u64) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        match result {
            Ok(done) => self.bytes.fetch_add(bytes(done), Ordering::Relaxed),
            Err(_) => self.errors.fetch_add(1, Ordering::Relaxed),
        };
    }

    pub(super) fn count_wait(&self, waited: Duration) {
        self.throttled_ms.fetch_add(u64::try_from(waited.as_millis()).unwrap_or(0), Ordering::Relaxed);
    }
}

/// A broker's tiered storage.
pub struct Archive {
    pub(super) bucket: Bucket,
    pub(super) limits: Limits,
    /// Other clusters' buckets, by URL.
    origins: Mutex<Vec<(String, Bucket)>>,
    pub(super) source: SharedSource,
    pub(super) newest: NewestPoint,
    pub(super) manifests: Semaphore,
    pub(super) paging: Paging,
    pub(super) long_listings: Arc<Semaphore>,
    pub(super) uploads: UploadLimits,
    /// Number of partitions that may use the reserved copiers.
    pub(super) priority_count: AtomicUsize,
    /// Has one permit, which all other uploads share while any partition has priority.
    pub(super) backlog_turn: Semaphore,
    /// Limits the reads that saves do without a copier. A failing disk could otherwise block all threads of the
    /// bucket's runtime.
    pub(super) save_reads: Semaphore,
    pub(super) readers: Semaphore,
    /// Allows only one compaction of records in the bucket at a time, because each needs a large map of
    /// record keys in memory.
    pub(super) cleaner: Arc<Semaphore>,
    pub(super) copy_quota: Quota,
    pub(super) fetch_quota: Quota,
    pub(super) indexes: Slots<ObjectId, Index>,
    pub(super) chunks: Slots<(ObjectId, u64), CachedChunk>,
    /// Whether a partition leader that finds no manifest must also check that `cluster.json` exists under the
    /// bucket prefix. See [`Archive::require_claim`].
    requires_claim: AtomicBool,
    /// Signaled when a leader wants the control plane to update its record of whether a partition has records
    /// in the bucket.
    pub(super) proposals: Notify,
    /// Sorted sequence numbers of the retained restore points; empty until they are known.
    pub(super) retained: Mutex<Arc<[u64]>>,
    /// Incremented to make every partition check that its objects exist.
    pub(super) audit_round: AtomicU64,
    /// The last object that was found missing while its records were on disk, and when.
    pub(super) last_missing: Mutex<Option<(String, tokio::time::Instant)>>,
    /// The transfer counters.
    pub counters: Counters,
}

/// A segment, with the bucket and object name from which it is read.
#[derive(Clone)]
pub(super) struct Object {
    bucket: Bucket,
    name: String,
    pub(super) segment: Segment,
}

impl Archive {
    /// Creates an archive with an empty cache and no rate limits. Concurrent segment uploads share buffers of
    /// `upload_bytes`, but one upload can always run.
    pub fn new(bucket: Bucket, limits: Limits, upload_bytes: usize) -> Arc<Archive> {
        let permits = |count: usize| Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS));
        Arc::new(Archive {
            bucket,
            origins: Mutex::default(),
            source: SharedSource::default(),
            newest: NewestPoint::default(),
            manifests: permits(MAX_MANIFEST_REQUESTS),
            paging: Paging::new(),
            long_listings: Arc::new(permits(MAX_LONG_LISTINGS)),
            uploads: UploadLimits::new(limits.copiers, upload_bytes),
            priority_count: AtomicUsize::new(0),
            backlog_turn: permits(1),
            save_reads: permits(MAX_SAVE_READS),
            readers: permits(limits.readers),
            cleaner: Arc::new(permits(1)),
            copy_quota: Quota::unlimited(),
            fetch_quota: Quota::unlimited(),
            indexes: Slots::new(INDEX_CACHE_LIMITS.0, INDEX_CACHE_LIMITS.1),
            chunks: Slots::new(0, MAX_CHUNKS),
            requires_claim: AtomicBool::new(false),
            proposals: Notify::new(),
            retained: Mutex::default(),
            audit_round: AtomicU64::new(0),
            last_missing: Mutex::default(),
            counters: Counters::default(),
            limits,
        })
    }

    /// Makes leaders check that `cluster.json` exists under the cluster's bucket prefix before they conclude
    /// that a partition has no manifest. A wrong endpoint or an unmounted volume would otherwise look like an
    /// empty bucket.
    pub fn require_claim(&self) {
        self.requires_claim.store(true, Ordering::Relaxed);
    }

    /// Checks that this cluster owns its bucket prefix, and that `cluster.json` can be read there right now.
    /// The periodic check of that file is not enough, because a `file://` volume may have been unmounted
    /// since.
    pub(super) async fn verify_prefix(&self) -> Result<(), TierError> {
        self.bucket.pass_gate().await?;
        if self.requires_claim.load(Ordering::Relaxed) && Claim::read(&self.bucket).await?.is_none() {
            let url = self.bucket.location();
            let reason = format!(
                "{url} has no cluster.json; check the endpoint, or for a file:// URL that the volume is mounted"
            );
            return Err(BucketError::Unavailable(reason).into());
        }
        Ok(())
    }

    /// Waits until a partition leader wants the control plane to update the partition's remote state, which
    /// says whether the partition has records in the bucket.
    pub async fn until_proposal(&self) {
        self.proposals.notified().await;
    }

    /// Sets the rate limits for uploads and for consumer reads, in bytes per second.
    pub fn set_rates(&self, copy: u64, fetch: u64) {
        self.copy_quota.set_rate(copy);
        self.fetch_quota.set_rate(fetch);
    }

    /// Sets the capacity of the disk cache, in bytes.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.chunks.set_capacity(bytes);
    }

    /// Returns the size of the disk cache, in bytes.
    pub fn cached_bytes(&self) -> u64 {
        self.chunks.bytes()
    }

    /// Evicts cache entries that have not been read recently.
    pub fn close_idle(&self) {
        self.indexes.close_idle();
        self.chunks.close_idle();
        self.paging.cache.close_idle();
        self.source.close_idle();
        self.newest.close_idle();
        crate::buffers::release_if_idle();
    }

    /// Returns the topics that have objects in the bucket.
    ///
    /// # Errors
    /// The bucket request failed.
    pub async fn topics(&self) -> Result<Vec<Uuid>, TierError> {
        Ok(self.bucket.folders(layout::TOPICS).await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Deletes all of a topic's objects from the bucket, and returns their number. Call this only after the
    /// control plane has recorded the topic's deletion (safety rule 12).
    ///
    /// # Errors
    /// A bucket request failed. Some objects may remain.
    pub async fn delete_topic(&self, topic_id: Uuid) -> Result<usize, TierError> {
        let mut found = self.bucket.list(&layout::topic_folder(topic_id)).await?;
        // Confirm ownership of the bucket prefix before deleting anything. A clone or restored backup of this
        // cluster may still have the topic, and would find its objects missing. Such a cluster must therefore
        // not be able to take the prefix over afterward (safety rule 22).
        self.bucket.confirm_owner().await?;
        // Delete the manifests first, so that none lists a missing object.
        found.sort_by_key(|entry| !entry.name.ends_with(".json"));
        for entry in &found {
            self.delete(&entry.name).await?;
        }
        Ok(found.len())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), TierError> {
        let deleted = self.bucket.delete(name).await;
        self.counters.delete.count(&deleted, |_| 0);
        Ok(deleted?)
    }

    /// Registers the bucket of the cluster that this cluster was restored or copied from, so that reads reuse
    /// this bucket client instead of opening a new one. Returns the bucket's URL.
    pub(super) fn add_origin(&self, bucket: &Bucket) -> String {
        let (url, mut origins) = (bucket.location().to_string(), self.origins.lock());
        if origins.iter().all(|(known, _)| *known != url) {
            origins.push((url.clone(), bucket.read_only()));
        }
        url
    }

    /// Returns a read-only client for another cluster's bucket (safety rule 21).
    pub(super) fn bucket_at(&self, place: &OriginLocation) -> Result<Bucket, TierError> {
        if let Some((_, bucket)) = self.origins.lock().iter().find(|(url, _)| *url == place.url) {
            return Ok(bucket.clone());
        }
        let refused =
            |reason: String| TierError::Local(format!("origin {} cannot be opened: {reason}", place.url));
        let location =
            place.url.parse::<crate::bucket::Location>().map_err(|error| refused(error.to_string()))?;
        let bucket = self.bucket.at(&location).map_err(refused)?.read_only();
        self.origins.lock().push((place.url.clone(), bucket.clone()));
        Ok(bucket)
    }

    /// Returns the bucket and object name of a segment that `manifest` lists. The object is normally in
    /// `folder` of this cluster's bucket. If the segment was restored or copied from another cluster, the
    /// object is in that cluster's bucket.
    pub(super) fn object(
        &self,
        folder: PartitionFolder,
        manifest: &Manifest,
        segment: &Segment,
    ) -> Result<Object, TierError> {
        let (bucket, folder) = match segment.origin.and_then(|at| manifest.origins.get(usize::from(at))) {
            Some(place) => (self.bucket_at(place)?, PartitionFolder { topic_id: place.topic_id, ..folder }),
            None => (self.bucket.clone(), folder),
        };
        Ok(Object { bucket, name: folder.segment(segment.id), segment: *segment })
    }

    async fn read_range(&self, object: &Object, range: Range<u64>) -> Result<Bytes, TierError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let wanted = range.end - range.start;
        let read = match object.bucket.get_range(&object.name, range).await {
            Ok(bytes) if to_u64(bytes.len()) == wanted => Ok(bytes),
            Ok(_) => Err(object.damaged("it is shorter than the manifest says")),
            Err(BucketError::NotFound) => Err(TierError::Missing(object.name.clone())),
            Err(error) => Err(error.into()),
        };
        self.counters.fetch.count(&read, |_| wanted);
        read
    }

    pub(super) async fn read_index(&self, object: &Object) -> Result<Index, TierError> {
        let bytes = self.read_range(object, object::index_range(&object.segment)).await?;
        Index::decode(&bytes, object.segment.bytes).map_err(|reason| object.damaged(reason))
    }

    /// Reads the producer snapshot at the end of a segment. Returns an empty snapshot for a segment that
    /// another cluster wrote, because this cluster may assign the same producer IDs to different producers.
    pub(super) async fn read_producers(&self, object: &Object) -> Result<Bytes, TierError> {
        match object.segment.origin {
            Some(_) => Ok(Bytes::new()),
            None => self.read_range(object, object::producers_range(&object.segment)).await,
        }
    }

    /// Reads and verifies the batches of one chunk of a segment. Batches from another cluster get the leader
    /// epoch [`BORROWED_EPOCH`].
    pub(super) async fn read_chunk(&self, object: &Object, chunk: &Chunk) -> Result<Bytes, TierError> {
        let bytes = self.read_range(object, chunk.range()).await?;
        run_blocking(|| {
            object::verify(&bytes, chunk).map_err(|reason| object.damaged(reason))?;
            Ok(match object.segment.origin {
                Some(_) => object::with_leader_epoch(bytes, BORROWED_EPOCH),
                None => bytes,
            })
        })
    }

    /// Reads a chunk of a segment, and drops the batches that are below offset `start` or outside the
    /// segment's offset range.
    pub(super) async fn read_served(
        &self,
        object: &Object,
        chunk: &Chunk,
        start: i64,
    ) -> Result<Bytes, TierError> {
        let bytes = self.read_chunk(object, chunk).await?;
        let served = start.max(object.segment.start)..object.segment.end;
        Ok(bytes.slice(object::batches_within(&bytes, &served)))
    }
}

impl Object {
    pub(super) fn damaged(&self, reason: impl ToString) -> TierError {
        TierError::Damaged { name: self.name.clone(), reason: reason.to_string() }
    }

    /// Returns the chunks in `index` that have records of this segment at or after `offset`. A chunk is a run
    /// of whole batches that one request reads.
    pub(super) fn chunks<'a>(&self, index: &'a Index, offset: i64) -> &'a [Chunk] {
        let chunks = index.chunks_from(offset.max(self.segment.start));
        let before_end = chunks.partition_point(|chunk| chunk.end < self.segment.end);
        chunks.get(..=before_end).unwrap_or(chunks)
    }
}
