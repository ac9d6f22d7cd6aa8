//! The cache of fetch sessions (KIP-227) and its eviction policy.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use rand::Rng;
use tokio::sync::Semaphore;

use super::{PreviousFetch, Session};

/// Number of shards, each with its own lock.
const SHARDS: usize = 8;

/// Threshold for evicting fetch sessions, in milliseconds. A session that is this old can be evicted by a
/// larger session. A session that has been idle this long can be evicted by any session. This is Kafka's
/// `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
const EVICTION_MS: i64 = 120_000;

/// Size limits of the cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheLimits {
    /// Maximum number of sessions (`max.incremental.fetch.session.cache.slots`).
    pub sessions: usize,
    /// Maximum number of partitions in all sessions (`milena.fetch.session.cache.partitions`).
    pub partitions: usize,
}

/// Sessions by ID.
type Sessions = HashMap<i32, Arc<CachedSession>>;

/// A broker's fetch sessions.
#[derive(Debug)]
pub struct SessionCache {
    shards: Vec<Shard>,
    limits: CacheLimits,
    partitions: AtomicUsize,
    evictions: Counter,
    /// One permit for each partition that connections may keep between full fetches.
    full_fetch_budget: Arc<Semaphore>,
}

#[derive(Debug)]
struct Shard {
    capacity: usize,
    sessions: Mutex<Sessions>,
}

/// A session in the cache.
#[derive(Debug)]
pub(crate) struct CachedSession {
    /// The session ID.
    pub id: i32,
    /// Whether the session identifies topics by ID.
    pub by_topic_id: bool,
    created_ms: i64,
    used_ms: AtomicI64,
    size: AtomicUsize,
    state: Mutex<State>,
}

/// The mutable state of a cached session.
#[derive(Debug)]
pub(crate) struct State {
    /// The session epoch that the client's next fetch request must carry.
    pub epoch: i32,
    /// The session's partitions.
    pub session: Session,
}

impl CachedSession {
    /// Locks the session's state.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Returns the next epoch. It wraps to 1, because 0 and -1 mean creating and closing a session.
pub(crate) fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

impl SessionCache {
    /// Creates an empty cache that counts evictions in `evictions`.
    pub(crate) fn new(limits: CacheLimits, evictions: Counter) -> SessionCache {
        let shards = SHARDS.min(limits.sessions);
        let capacity =
            |shard: usize| limits.sessions / shards + usize::from(shard < limits.sessions % shards);
        let shards = (0..shards)
            .map(|shard| Shard { capacity: capacity(shard), sessions: Mutex::default() })
            .collect();
        let full_fetch_budget = Arc::new(Semaphore::new(limits.partitions.min(Semaphore::MAX_PERMITS)));
        SessionCache { shards, limits, partitions: AtomicUsize::new(0), evictions, full_fetch_budget }
    }

    /// Returns the number of sessions and their total number of partitions.
    pub(crate) fn size(&self) -> (usize, usize) {
        let sessions = self.shards.iter().map(|shard| shard.sessions.lock().len()).sum();
        (sessions, self.partitions.load(Ordering::Relaxed))
    }

    /// Returns the session with this ID.
    pub(crate) fn get(&self, id: i32) -> Option<Arc<CachedSession>> {
        self.shard(id)?.sessions.lock().get(&id).cloned()
    }

    /// Removes a session, if it exists.
    pub(crate) fn remove(&self, id: i32) {
        if let Some(shard) = self.shard(id) {
            let mut sessions = shard.sessions.lock();
            if let Some(kept) = sessions.remove(&id) {
                self.forget(&kept);
            }
        }
    }

    /// Records a session's use and its new size. Returns false if the session was already removed, or is
    /// removed now because it exceeds the cache's partition limit.
    pub(crate) fn touch(&self, kept: &Arc<CachedSession>, size: usize, now_ms: i64) -> bool {
        let Some(shard) = self.shard(kept.id) else { return false };
        let mut sessions = shard.sessions.lock();
        if !sessions.get(&kept.id).is_some_and(|known| Arc::ptr_eq(known, kept)) {
            return false;
        }
        kept.used_ms.store(now_ms, Ordering::Relaxed);
        let before = kept.size.swap(size, Ordering::Relaxed);
        self.partitions.fetch_sub(before, Ordering::Relaxed);
        let others = self.partitions.fetch_add(size, Ordering::Relaxed);
        let fits = size <= before || others.saturating_add(size) <= self.limits.partitions;
        if !fits && let Some(kept) = sessions.remove(&kept.id) {
            self.forget(&kept);
        }
        fits
    }

    /// Moves a session into the cache after its first request, and returns its ID. If the cache is full, leaves
    /// `session` unchanged and returns 0.
    pub(crate) fn admit(&self, session: &mut Session, by_topic_id: bool, now_ms: i64) -> i32 {
        let size = session.len();
        if self.partitions.load(Ordering::Relaxed).saturating_add(size) > self.limits.partitions {
            self.evict_idle(now_ms);
        }
        let total = self.partitions.fetch_add(size, Ordering::Relaxed).saturating_add(size);
        let room = (total <= self.limits.partitions).then(|| self.make_room(size, now_ms)).flatten();
        let Some((shard, mut sessions)) = room else {
            self.partitions.fetch_sub(size, Ordering::Relaxed);
            return 0;
        };
        let id = self.free_id(shard, &sessions);
        let session = std::mem::take(session).into_incremental();
        let kept = CachedSession {
            id,
            by_topic_id,
            created_ms: now_ms,
            used_ms: AtomicI64::new(now_ms),
            size: AtomicUsize::new(size),
            state: Mutex::new(State { epoch: 1, session }),
        };
        sessions.insert(id, Arc::new(kept));
        id
    }

    /// Lets a connection keep the session of its full fetch, within the capacity that incremental sessions leave.
    /// They have priority: if they need that capacity later, the connection releases it after its next fetch.
    pub(crate) fn retain_for(&self, connection: &PreviousFetch, session: Session) {
        connection.retain(session, &self.full_fetch_budget, self.partitions.load(Ordering::Relaxed));
    }

    /// Evicts all idle sessions. A client that crashes does not close its session.
    fn evict_idle(&self, now_ms: i64) {
        for shard in &self.shards {
            let mut sessions = shard.sessions.lock();
            for (_, idle) in
                sessions.extract_if(|_, kept| now_ms.saturating_sub(kept.age().used_ms) > EVICTION_MS)
            {
                self.forget(&idle);
                self.evictions.inc();
            }
        }
    }

    /// Locks a cache shard that has room for another session, evicting a session if necessary.
    fn make_room(&self, size: usize, now_ms: i64) -> Option<(usize, MutexGuard<'_, Sessions>)> {
        let first = rand::rng().random_range(0..self.shards.len().max(1));
        for shard in (first..self.shards.len()).chain(0..first) {
            let Some(Shard { capacity, sessions }) = self.shards.get(shard) else { continue };
            let mut sessions = sessions.lock();
            if sessions.len() < *capacity {
                return Some((shard, sessions));
            }
            let ages: Vec<Age> = sessions.values().map(|kept| kept.age()).collect();
            if let Some(kept) = evictable(&ages, size, now_ms).and_then(|id| sessions.remove(&id)) {
                self.forget(&kept);
                self.evictions.inc();
                return Some((shard, sessions));
            }
        }
        None
    }

    fn free_id(&self, shard: usize, sessions: &Sessions) -> i32 {
        let count = i32::try_from(self.shards.len()).unwrap_or(i32::MAX);
        loop {
            let any = rand::rng().random_range(1..i32::MAX / count);
            let id = any * count + i32::try_from(shard).unwrap_or(0);
            if !sessions.contains_key(&id) {
                return id;
            }
        }
    }

    fn forget(&self, kept: &CachedSession) {
        self.partitions.fetch_sub(kept.size.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    fn shard(&self, id: i32) -> Option<&Shard> {
        self.shards.get(usize::try_from(id).ok()?.checked_rem(self.shards.len())?)
    }
}

/// The properties of a session that decide its eviction.
#[derive(Clone, Copy, Debug)]
struct Age {
    size: usize,
    id: i32,
    created_ms: i64,
    used_ms: i64,
}

impl CachedSession {
    fn age(&self) -> Age {
        Age {
            size: self.size.load(Ordering::Relaxed),
            id: self.id,
            created_ms: self.created_ms,
            used_ms: self.used_ms.load(Ordering::Relaxed),
        }
    }
}

/// Chooses the session to evict for a new one of `size` partitions, as Kafka does for consumers. The first
/// choice is the least recently used session if it has been idle for [`EVICTION_MS`]. The second is the
/// smallest session of at least that age, if it is smaller than the new one.
fn evictable(ages: &[Age], size: usize, now_ms: i64) -> Option<i32> {
    let is_long = |since: i64| now_ms.saturating_sub(since) > EVICTION_MS;
    let idle = ages.iter().min_by_key(|age| (age.used_ms, age.id))?;
    if is_long(idle.used_ms) {
        return Some(idle.id);
    }
    let least = ages.iter().filter(|age| is_long(age.created_ms)).min_by_key(|age| (age.size, age.id))?;
    (size > least.size).then_some(least.id)
}

#[cfg(test)]
mod tests;
