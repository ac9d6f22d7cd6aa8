//! Recent transport objects in memory, so that each is downloaded once for all of its partitions.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_archive::buffers;
use milena_replicas::TransportObject;
use parking_lot::Mutex;
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

use super::budget::{Budget, Reserved, with_guard};

/// Time for which an object stays if there is space. Replicas read it within milliseconds, unless they are
/// overloaded.
const LIFETIME: Duration = Duration::from_secs(8);
/// Interval between checks for expired objects.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to reserve memory while every cached object is in use.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The cache's limit divided by this number is set aside for the buffers of evicted objects.
const SPARE_DIVISOR: usize = 8;

/// A cache of transport objects with a memory limit.
pub struct Cache {
    /// The memory for objects that are cached or being downloaded.
    pub budget: Budget,
    spare_bytes: usize,
    entries: Mutex<HashMap<TransportObject, Entry>>,
}

struct Entry {
    /// Shared with each download and each reader of the object.
    content: Arc<OnceCell<Bytes>>,
    added_at: Instant,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.content) > 1
    }
}

/// Returns its buffer to the pool when it is dropped.
struct Recycled {
    bytes: Bytes,
    spare_bytes: usize,
}

impl AsRef<[u8]> for Recycled {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Recycled {
    fn drop(&mut self) {
        buffers::give_back(std::mem::take(&mut self.bytes), self.spare_bytes);
    }
}

impl Cache {
    /// Creates an empty cache.
    pub fn new(limit_bytes: usize) -> Cache {
        let spare_bytes = limit_bytes / SPARE_DIVISOR;
        Cache { budget: Budget::new(limit_bytes - spare_bytes), spare_bytes, entries: Mutex::default() }
    }

    /// Returns the same bytes, and pools their buffer for another object when their last slice is dropped.
    pub fn recycle_later(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Recycled { bytes, spare_bytes: self.spare_bytes })
    }

    /// Returns an object, and runs `load` if it is not cached. Concurrent callers share one load.
    pub async fn get_or_load<E>(
        &self,
        object: TransportObject,
        load: impl Future<Output = Result<Bytes, E>>,
    ) -> Result<Bytes, E> {
        let content = self.content(object);
        let bytes = content.get_or_try_init(|| load).await?.clone();
        Ok(with_guard(bytes, content))
    }

    /// Caches an object that this broker wrote, if there is space.
    pub fn insert(&self, object: TransportObject, bytes: Bytes) {
        if let Some(reserved) = self.try_reserve(buffers::capacity_for(bytes.len())) {
            // The entry is new, because nobody else knows the object yet.
            let _ = self.content(object).set(reserved.attach(bytes));
        }
    }

    fn content(&self, object: TransportObject) -> Arc<OnceCell<Bytes>> {
        let new = || Entry { content: Arc::default(), added_at: Instant::now() };
        self.entries.lock().entry(object).or_insert_with(new).content.clone()
    }

    /// Reserves memory, evicting the oldest objects if necessary. Objects are read in about the order in which
    /// they arrive, so the least recently used one may be the next to be read.
    pub async fn reserve(&self, bytes: usize) -> Reserved {
        loop {
            match self.try_reserve(bytes) {
                Some(reserved) => return reserved,
                None => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        loop {
            match self.budget.try_reserve(bytes) {
                Some(reserved) => return Some(reserved),
                None => drop(self.remove_oldest()?),
            }
        }
    }

    fn remove_oldest(&self) -> Option<Entry> {
        let mut entries = self.entries.lock();
        let unused = entries.iter().filter(|(_, entry)| !entry.is_in_use());
        let oldest = *unused.min_by_key(|(_, entry)| entry.added_at)?.0;
        entries.remove(&oldest)
    }

    /// Frees expired objects periodically. Never returns.
    pub async fn expire(&self) {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            let has_expired =
                |_: &_, entry: &mut Entry| !entry.is_in_use() && entry.added_at.elapsed() >= LIFETIME;
            // Collected, so that the memory is freed outside the lock.
            let _expired: Vec<_> = self.entries.lock().extract_if(has_expired).collect();
        }
    }
}
