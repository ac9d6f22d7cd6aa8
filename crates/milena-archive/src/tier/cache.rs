//! Caches recent reads from the bucket. Segment indexes are kept in memory. Chunks (the batches that one
//! request reads) are kept in files, from which they are sent like local records.

use std::{
    collections::{HashMap, VecDeque},
    fs::{self, File},
    hash::Hash,
    io::{self, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use milena_records::{Batches, HEADER_LEN};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{TierError, to_u64};

/// Number of entries that the cache may hold even if they exceed its capacity. Otherwise a small cache could
/// evict a value before the reader that requested it has read it.
const MIN_ENTRIES: usize = 4;
/// Time after which an unread prefetched entry counts as abandoned.
const PREFETCH_EXPIRY: Duration = Duration::from_secs(30);
/// Time after which an unused entry is evicted.
const IDLE: Duration = Duration::from_secs(600);
/// Maximum bytes of entries that were loaded once and read to their end.
///
/// Most old records are read only once. If they are evicted quickly, the kernel never writes them to disk,
/// and they displace neither recent records from the page cache nor other entries from this cache.
const MAX_READ_ONCE_BYTES: u64 = 64 << 20;
/// Maximum size in bytes of a group of small batches that share one entry in a cached chunk's in-memory
/// index.
const INDEX_INTERVAL_BYTES: usize = 16 << 10;

/// An LRU cache of values that are loaded asynchronously.
pub(super) struct Slots<K, V> {
    state: Mutex<State<K, V>>,
    most: usize,
}

struct State<K, V> {
    slots: HashMap<K, Slot<V>>,
    capacity: u64,
    /// Total bytes and number of the loaded entries.
    loaded: (u64, usize),
    /// A counter that increases with each use of an entry. It orders the entries for LRU eviction.
    clock: u64,
    /// Keys that were recently evicted early because they had been read only once. If such a key is loaded
    /// again, it counts as in demand and is not evicted early a second time.
    evicted_early: VecDeque<K>,
}

/// How much of a cache entry has been read: nothing (`Unread`), a part (`Begun`), or everything up to its end
/// (`Passed`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unread,
    Begun,
    Passed,
}

enum Slot<V> {
    Loading { bytes: u64 },
    Loaded { value: Arc<V>, bytes: u64, used: (u64, Instant), progress: Progress, is_in_demand: bool },
    Failed(TierError),
}

/// The result of a cache lookup.
pub(super) enum Lookup<V> {
    /// The value is cached. The flag is true if no reader has looked it up before.
    Here(Arc<V>, bool),
    /// The caller must load the value, and then call [`Slots::put`] or [`Slots::remove`].
    ToLoad,
    Loading,
    Failed(TierError),
}

impl<K: Copy + Eq + Hash, V> Slots<K, V> {
    pub(super) fn new(capacity: u64, most: usize) -> Slots<K, V> {
        let state = State {
            slots: HashMap::new(),
            capacity,
            loaded: (0, 0),
            clock: 0,
            evicted_early: VecDeque::new(),
        };
        Slots { state: Mutex::new(state), most }
    }

    pub(super) fn set_capacity(&self, capacity: u64) {
        self.state.lock().capacity = capacity;
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().loaded.0
    }

    /// Looks up the value of `key` for a reader that needs it now. If the key has no entry, marks it as
    /// loading, with an expected size of `bytes`.
    pub(super) fn find(&self, key: K, bytes: u64) -> Lookup<V> {
        let state = &mut *self.state.lock();
        state.clock += 1;
        match state.slots.get_mut(&key) {
            Some(Slot::Loaded { value, used, progress, .. }) => {
                *used = (state.clock, Instant::now());
                Lookup::Here(value.clone(), std::mem::replace(progress, Progress::Begun) == Progress::Unread)
            }
            Some(Slot::Loading { .. }) => Lookup::Loading,
            Some(Slot::Failed(error)) => Lookup::Failed(error.clone()),
            None => {
                state.slots.insert(key, Slot::Loading { bytes });
                Lookup::ToLoad
            }
        }
    }

    /// Returns the value of `key` if it is cached. Unlike [`Slots::find`], obliges the caller to nothing.
    pub(super) fn get(&self, key: K) -> Option<Arc<V>> {
        let state = &mut *self.state.lock();
        let Slot::Loaded { value, used, .. } = state.slots.get_mut(&key)? else { return None };
        state.clock += 1;
        *used = (state.clock, Instant::now());
        Some(value.clone())
    }

    /// Records that a reader has read the cached value of `key` to its end, so that it may be evicted early.
    pub(super) fn note_read_to_end(&self, key: K) {
        if let Some(Slot::Loaded { progress, .. }) = self.state.lock().slots.get_mut(&key) {
            *progress = Progress::Passed;
        }
    }

    /// Returns whether the caller should prefetch the value of `key`, and if so marks it as loading.
    ///
    /// Returns false if `most_loading` loads are in flight. Also returns false if unread entries would fill
    /// more than half of the cache, because readers would then evict each other's prefetched entries.
    pub(super) fn load_ahead(&self, key: K, bytes: u64, most_loading: usize) -> bool {
        let mut state = self.state.lock();
        if state.slots.contains_key(&key) || state.slots.len() - state.loaded.1 >= most_loading {
            return false;
        }
        let now = Instant::now();
        let waiting = state.slots.values().map(|slot| match slot {
            Slot::Loading { bytes } => *bytes,
            Slot::Loaded { bytes, used, progress: Progress::Unread, .. }
                if now - used.1 < PREFETCH_EXPIRY =>
            {
                *bytes
            }
            _ => 0,
        });
        let has_room = waiting.sum::<u64>() + bytes <= state.capacity / 2;
        if has_room {
            state.slots.insert(key, Slot::Loading { bytes });
        }
        has_room
    }

    /// Inserts a value, and evicts the least recently used entries as needed.
    pub(super) fn put(&self, key: K, value: V, bytes: u64) {
        // Drop evicted entries only after the lock is released. Dropping an entry can close a cache file, and
        // the kernel then takes time to free the file's pages.
        let mut gone = Vec::new();
        let mut state = self.state.lock();
        gone.push(state.take(&key));
        let is_in_demand = state.evicted_early.contains(&key);
        while let Some(passed) = state.read_once_victim() {
            gone.push(state.take(&passed));
            state.evicted_early.truncate(self.most);
            state.evicted_early.push_front(passed);
        }
        while state.loaded.1 >= MIN_ENTRIES
            && (state.loaded.0 + bytes > state.capacity || state.loaded.1 >= self.most)
        {
            let used = state.slots.iter().filter_map(|(key, slot)| match slot {
                Slot::Loaded { used, .. } => Some((*key, used.0)),
                _ => None,
            });
            let Some((oldest, _)) = used.min_by_key(|(_, used)| *used) else { break };
            gone.push(state.take(&oldest));
        }
        state.clock += 1;
        let used = (state.clock, Instant::now());
        let (value, progress) = (Arc::new(value), Progress::Unread);
        state.slots.insert(key, Slot::Loaded { value, bytes, used, progress, is_in_demand });
        state.loaded = (state.loaded.0 + bytes, state.loaded.1 + 1);
    }

    /// Stores an error, which readers get until the key is removed.
    pub(super) fn put_failure(&self, key: K, error: TierError) {
        let mut state = self.state.lock();
        state.take(&key);
        state.slots.insert(key, Slot::Failed(error));
    }

    pub(super) fn remove(&self, key: K) {
        self.state.lock().take(&key);
    }

    pub(super) fn close_idle(&self) {
        self.close_unused_for(IDLE);
    }

    /// Evicts the entries that have not been used for `time`.
    pub(super) fn close_unused_for(&self, time: Duration) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let is_idle = |slot: &Slot<V>| matches!(slot, Slot::Loaded { used, .. } if now - used.1 >= time);
        let idle: Vec<K> =
            state.slots.iter().filter(|(_, slot)| is_idle(slot)).map(|(key, _)| *key).collect();
        let gone: Vec<_> = idle.iter().map(|key| state.take(key)).collect();
        drop(state);
        if !gone.is_empty() {
            super::run_blocking(|| drop(gone));
        }
    }
}

impl<K: Copy + Eq + Hash, V> State<K, V> {
    /// Returns the cache entry to evict early: the least recently used of the entries that were read only
    /// once. Returns `None` unless those entries together exceed `MAX_READ_ONCE_BYTES`.
    fn read_once_victim(&self) -> Option<K> {
        let passed = self.slots.iter().filter_map(|(key, slot)| match slot {
            Slot::Loaded { bytes, used, progress: Progress::Passed, is_in_demand: false, .. } => {
                Some((*key, *bytes, used.0))
            }
            _ => None,
        });
        let are_too_many = passed.clone().map(|(_, bytes, _)| bytes).sum::<u64>() > MAX_READ_ONCE_BYTES;
        are_too_many.then(|| passed.min_by_key(|(_, _, used)| *used))?.map(|(key, ..)| key)
    }

    fn take(&mut self, key: &K) -> Option<Slot<V>> {
        let slot = self.slots.remove(key)?;
        if let Slot::Loaded { bytes, .. } = &slot {
            self.loaded = (self.loaded.0 - bytes, self.loaded.1 - 1);
        }
        Some(slot)
    }
}

/// Record batches that were read from the bucket and verified. Their file is unlinked, so its space is freed
/// even if the process crashes.
pub(super) struct CachedChunk {
    pub(super) file: Arc<File>,
    runs: Vec<Run>,
    has_empty_batches: bool,
}

/// An entry in a cached chunk's in-memory index. It covers one batch, or several small adjacent batches.
#[derive(Clone, Copy)]
struct Run {
    position: usize,
    bytes: usize,
    /// The Kafka offset that follows the last batch of this index entry.
    end: i64,
    is_one_batch: bool,
    /// Whether compaction has removed records from the first batch.
    is_compacted: bool,
}

/// The location of consecutive batches in the file of a [`CachedChunk`].
pub(super) struct Span {
    pub(super) bytes: Range<usize>,
    /// The Kafka offset that follows the last batch in `bytes`.
    pub(super) end: i64,
    /// Whether one of the batches may have no record at the requested offsets.
    pub(super) may_have_empty: bool,
}

impl CachedChunk {
    /// Writes `batches`, which must be complete, to a new cache file. Tries the directories in `dirs` in
    /// order until a write succeeds.
    pub(super) fn write(dirs: &[PathBuf], batches: &[u8]) -> io::Result<CachedChunk> {
        let file = Arc::new(write_temporary(dirs, batches)?);
        let mut runs: Vec<Run> = Vec::new();
        let mut has_empty_batches = false;
        for batch in each_batch(batches, 0) {
            has_empty_batches |= batch.bytes == HEADER_LEN;
            match runs.last_mut() {
                Some(last) if last.bytes + batch.bytes <= INDEX_INTERVAL_BYTES => {
                    *last =
                        Run { bytes: last.bytes + batch.bytes, end: batch.end, is_one_batch: false, ..*last };
                }
                _ => runs.push(batch),
            }
        }
        Ok(CachedChunk { file, runs, has_empty_batches })
    }

    /// Locates whole batches within `offsets` and `max_bytes`, starting with the one that contains
    /// `offsets.start`.
    ///
    /// With `whole_batch`, the first batch may exceed `max_bytes`. Without it, the span is empty if the first
    /// batch is too large. Returns `None` if there is no batch.
    pub(super) fn locate(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        whole_batch: bool,
    ) -> io::Result<Option<Span>> {
        let holding = self.runs.partition_point(|run| run.end <= offsets.start);
        let first = self.batches_of(holding)?.into_iter().find(|batch| batch.end > offsets.start);
        let Some(first) = first.filter(|first| first.end <= offsets.end) else { return Ok(None) };
        let limit =
            first.position.saturating_add(if whole_batch { max_bytes.max(first.bytes) } else { max_bytes });
        let fits = |run: &Run| run.position + run.bytes <= limit && run.end <= offsets.end;
        let fitting = self.runs.partition_point(fits);
        let before = fitting.checked_sub(1).and_then(|at| self.runs.get(at)).copied();
        let last = self.batches_of(fitting)?.into_iter().take_while(fits).last().or(before);
        let may_have_empty = self.has_empty_batches || first.is_compacted;
        Ok(Some(match last.filter(|last| last.end >= first.end) {
            Some(last) => {
                Span { bytes: first.position..last.position + last.bytes, end: last.end, may_have_empty }
            }
            None => Span { bytes: 0..0, end: offsets.start, may_have_empty },
        }))
    }

    /// Expands the chunk's index entry `number`, which may cover several small batches, into one entry per
    /// batch.
    fn batches_of(&self, number: usize) -> io::Result<Vec<Run>> {
        let Some(run) = self.runs.get(number) else { return Ok(Vec::new()) };
        if run.is_one_batch {
            return Ok(vec![*run]);
        }
        let mut bytes = vec![0; run.bytes];
        self.file.read_exact_at(&mut bytes, to_u64(run.position))?;
        Ok(each_batch(&bytes, run.position).collect())
    }
}

fn each_batch(batches: &[u8], mut next: usize) -> impl Iterator<Item = Run> {
    Batches::new(batches).map_while(Result::ok).map(move |batch| {
        let (position, bytes) = (next, batch.bytes.len());
        next += bytes;
        let is_compacted = batch.header.record_count <= batch.header.last_offset_delta;
        Run { position, bytes, end: batch.header.next_offset(), is_one_batch: true, is_compacted }
    })
}

fn write_unnamed(path: PathBuf, bytes: &[u8]) -> io::Result<File> {
    let mut file = File::options().read(true).write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    file.write_all(bytes)?;
    Ok(file)
}

/// Writes an unnamed file in the first of `dirs` that accepts it.
pub(super) fn write_temporary(dirs: &[PathBuf], bytes: &[u8]) -> io::Result<File> {
    let mut written = Err(io::Error::other("no directory is configured for cache files"));
    for dir in dirs {
        written = write_unnamed(dir.join(format!("cache-{:016x}.tmp", rand::random::<u64>())), bytes);
        if written.is_ok() {
            break;
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = MAX_READ_ONCE_BYTES / 4;

    /// Simulates a reader that reads the value of each key to its end. Returns the number of cache misses.
    fn read_through(slots: &Slots<u32, ()>, keys: Range<u32>) -> usize {
        let mut loads = 0;
        for key in keys {
            while let Lookup::ToLoad = slots.find(key, BYTES) {
                slots.put(key, (), BYTES);
                loads += 1;
            }
            slots.note_read_to_end(key);
        }
        loads
    }

    #[test]
    fn read_once_entries_are_evicted_before_reread_entries() {
        let slots = Slots::new(30 * BYTES, 100);
        slots.put(1000, (), BYTES);
        assert_eq!(read_through(&slots, 0..20), 20);
        assert_eq!(slots.bytes(), MAX_READ_ONCE_BYTES + 2 * BYTES);
        assert_eq!(read_through(&slots, 16..20), 0, "a reader close behind finds all");
        assert_eq!(read_through(&slots, 0..10), 10);
        assert_eq!(read_through(&slots, 100..200), 100);
        assert_eq!(read_through(&slots, 0..10), 0, "a long read has pushed nothing out");
        assert!(matches!(slots.find(1000, BYTES), Lookup::Here(_, true)), "an unread entry is kept");
    }
}
