//! What all partitions of a broker share: the bucket, the cache, the quotas, and how much goes on at a time.

use std::{
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use uuid::Uuid;

use super::{
    TierError, aside,
    cache::{CachedChunk, Slots},
    object::{self, Chunk, Index},
    quota::Quota,
    to_u64,
};
use crate::{
    bucket::{Bucket, BucketError},
    catalog::Claim,
    layout::{self, ObjectId, PartitionFolder},
    manifest::{BORROWED_EPOCH, Manifest, Place, Segment},
};

/// Manifests that are read or written at a time: a new leader of thousands of partitions opens no more connections.
const MANIFESTS: usize = 32;
/// Memory for indexes of objects, and how many are kept.
const INDEXES: (u64, usize) = (4 << 20, 2048);
/// Most chunks in the cache: each is an open file.
const MOST_CHUNKS: usize = 2048;

/// What a broker spends on its bucket.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Segments that are copied at a time.
    pub copiers: usize,
    /// Chunks that are read at a time: all the memory that readers take, however many they are.
    pub readers: usize,
    /// Where the files of the cache may be; the first directory that takes one.
    pub cache_dirs: Vec<PathBuf>,
}

/// What is counted of one kind of work.
#[derive(Debug, Default)]
pub struct Transfers {
    /// Segments that were copied or deleted; ranges that were read.
    pub requests: AtomicU64,
    /// Those that failed.
    pub errors: AtomicU64,
    /// Bytes of those that succeeded.
    pub bytes: AtomicU64,
    /// Milliseconds that they waited for their quota.
    pub throttled_ms: AtomicU64,
}

/// What a broker counts of tiered storage.
#[derive(Debug, Default)]
pub struct Counters {
    /// To the bucket.
    pub copy: Transfers,
    /// From the bucket.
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
    pub(super) manifests: Semaphore,
    pub(super) copiers: Semaphore,
    /// Its permits, taken or not.
    copier_count: Mutex<usize>,
    pub(super) readers: Semaphore,
    /// One cleaning at a time takes the memory for keys.
    pub(super) cleaner: Semaphore,
    pub(super) copy_quota: Quota,
    pub(super) fetch_quota: Quota,
    pub(super) indexes: Slots<ObjectId, Index>,
    pub(super) chunks: Slots<(ObjectId, u64), CachedChunk>,
    /// Whether the prefix is valid only while it holds the cluster's claim.
    requires_claim: AtomicBool,
    /// Signaled when a keeper proposes a remote state.
    pub(super) proposals: Notify,
    /// Sorted sequence numbers of the retained restore points; empty until they are known.
    pub(super) retained: Mutex<Arc<[u64]>>,
    /// What is counted.
    pub counters: Counters,
}

/// A segment, and where it lies.
#[derive(Clone)]
pub(super) struct Object {
    bucket: Bucket,
    name: String,
    pub(super) segment: Segment,
}

impl Archive {
    /// With an empty cache and no limit to its rates.
    pub fn new(bucket: Bucket, limits: Limits) -> Arc<Archive> {
        let permits = |count: usize| Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS));
        Arc::new(Archive {
            bucket,
            origins: Mutex::default(),
            manifests: permits(MANIFESTS),
            copiers: permits(limits.copiers),
            copier_count: Mutex::new(limits.copiers.clamp(1, Semaphore::MAX_PERMITS)),
            readers: permits(limits.readers),
            cleaner: permits(1),
            copy_quota: Quota::unlimited(),
            fetch_quota: Quota::unlimited(),
            indexes: Slots::new(INDEXES.0, INDEXES.1),
            chunks: Slots::new(0, MOST_CHUNKS),
            requires_claim: AtomicBool::new(false),
            proposals: Notify::new(),
            retained: Mutex::default(),
            counters: Counters::default(),
            limits,
        })
    }

    /// Makes keepers check for the cluster's claim before they conclude that a partition has no manifest.
    pub fn require_claim(&self) {
        self.requires_claim.store(true, Ordering::Relaxed);
    }

    /// Checks that the prefix is this cluster's, and that its objects are visible right now. A volume can be unmounted
    /// between two of the periodic checks of the claim.
    pub(super) async fn verify_prefix(&self) -> Result<(), TierError> {
        self.bucket.pass_gate().await?;
        if self.requires_claim.load(Ordering::Relaxed) && Claim::read(&self.bucket).await?.is_none() {
            let url = self.bucket.location();
            let reason =
                format!("{url} has no cluster.json; check the endpoint, and that its volume is mounted");
            return Err(BucketError::Unavailable(reason).into());
        }
        Ok(())
    }

    /// Waits until a keeper has proposed a remote state.
    pub async fn until_proposal(&self) {
        self.proposals.notified().await;
    }

    /// From now on so many bytes a second go to the bucket, and come from it for consumers.
    pub fn set_rates(&self, copy: u64, fetch: u64) {
        self.copy_quota.set_rate(copy);
        self.fetch_quota.set_rate(fetch);
    }

    /// From now on so many segments are copied at a time. Those under way end first.
    pub fn set_copiers(self: &Arc<Self>, count: usize) {
        let count = count.clamp(1, Semaphore::MAX_PERMITS);
        let before = std::mem::replace(&mut *self.copier_count.lock(), count);
        self.copiers.add_permits(count.saturating_sub(before));
        let too_many = before.saturating_sub(count);
        // Those that are taken are waited for in line with the copies: under load none is ever free.
        for _ in self.copiers.forget_permits(too_many)..too_many {
            let archive = self.clone();
            crate::threads::spawn(async move {
                archive.copiers.acquire().await.into_iter().for_each(SemaphorePermit::forget);
            });
        }
    }

    /// From now on the cache takes so many bytes of the disk.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.chunks.set_capacity(bytes);
    }

    /// Bytes of the disk that the cache takes.
    pub fn cached_bytes(&self) -> u64 {
        self.chunks.bytes()
    }

    /// Gives back what was not read for a while.
    pub fn close_idle(&self) {
        self.indexes.close_idle();
        self.chunks.close_idle();
        crate::buffers::release();
    }

    /// The topics that have objects.
    ///
    /// # Errors
    /// The bucket refuses or does not answer.
    pub async fn topics(&self) -> Result<Vec<Uuid>, TierError> {
        Ok(self.bucket.folders(layout::TOPICS).await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Deletes all objects of a topic whose deletion is recorded (rule 12), and answers how many there were.
    ///
    /// # Errors
    /// The bucket refuses or does not answer; some objects may be left.
    pub async fn delete_topic(&self, topic_id: Uuid) -> Result<usize, TierError> {
        let mut found = self.bucket.list(&layout::topic_folder(topic_id)).await?;
        // A copy of this cluster that does not know of the deletion must not take the prefix afterwards (rule 22).
        self.bucket.confirm_owner().await?;
        // Manifests first: none names an object that is gone.
        found.sort_by_key(|entry| entry.name.ends_with(".segment"));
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

    /// Notes the bucket of an origin, which need not be opened by its URL then.
    pub(super) fn add_origin(&self, bucket: &Bucket) -> String {
        let (url, mut origins) = (bucket.location().to_string(), self.origins.lock());
        if origins.iter().all(|(known, _)| *known != url) {
            origins.push((url.clone(), bucket.read_only()));
        }
        url
    }

    /// Another cluster's bucket, for reading alone (rule 21).
    pub(super) fn bucket_at(&self, place: &Place) -> Result<Bucket, TierError> {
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

    /// Where a segment of the manifest of `folder` lies.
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

    /// The producers at the end of a segment. Those of an origin are none of this cluster, which gives out the same ids.
    pub(super) async fn read_producers(&self, object: &Object) -> Result<Bytes, TierError> {
        match object.segment.origin {
            Some(_) => Ok(Bytes::new()),
            None => self.read_range(object, object::producers_range(&object.segment)).await,
        }
    }

    /// The batches of a chunk, verified, as they are served.
    pub(super) async fn read_chunk(&self, object: &Object, chunk: &Chunk) -> Result<Bytes, TierError> {
        let bytes = self.read_range(object, chunk.range()).await?;
        aside(|| {
            object::verify(&bytes, chunk).map_err(|reason| object.damaged(reason))?;
            Ok(match object.segment.origin {
                Some(_) => object::with_leader_epoch(bytes, BORROWED_EPOCH),
                None => bytes,
            })
        })
    }

    /// Those batches of a chunk that the manifest has from this object.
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

    /// The chunks of its index with records that the manifest has, from `offset` on.
    pub(super) fn chunks<'a>(&self, index: &'a Index, offset: i64) -> &'a [Chunk] {
        let chunks = index.chunks_from(offset.max(self.segment.start));
        let before_end = chunks.partition_point(|chunk| chunk.end < self.segment.end);
        chunks.get(..=before_end).unwrap_or(chunks)
    }
}
