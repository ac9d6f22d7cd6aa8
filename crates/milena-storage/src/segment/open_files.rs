//! Limits the number of segment files that the process keeps open.
//!
//! Above the limit, the file that was opened first is closed, and its next use reopens it. Files are ordered
//! by opening and not by last use, so that appends and reads of an open file take no shared lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Once, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;

use super::handle::Handle;

/// Maximum number of files that one call tries to evict. It bounds the work if all files are in use.
const MAX_EVICTION_ATTEMPTS: usize = 32;

/// The open segment files of this process. Brokers in one process share them, as they share its descriptors.
pub(crate) static OPEN_FILES: OpenFiles = OpenFiles::new(usize::MAX);

/// Sets how many segment files all logs of this process keep open together. By default there is no limit.
/// A file that is in use stays open even above the limit.
pub fn limit_open_files(limit: usize) {
    OPEN_FILES.limit.store(limit, Ordering::Relaxed);
}

/// The eviction queue of open segment files.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    limit: AtomicUsize,
    /// Length of the queue, readable without its lock.
    len: AtomicUsize,
    /// No handle is locked or dropped while this lock is held.
    queue: Mutex<Queue>,
    warning: Once,
}

#[derive(Debug)]
struct Queue {
    handles: BTreeMap<u64, Weak<Handle>>,
    next_key: u64,
}

/// A file's place in the eviction queue, which is removed on drop.
#[derive(Debug)]
pub(super) struct Entry {
    files: &'static OpenFiles,
    key: u64,
}

impl OpenFiles {
    const fn new(limit: usize) -> OpenFiles {
        OpenFiles {
            limit: AtomicUsize::new(limit),
            len: AtomicUsize::new(0),
            queue: Mutex::new(Queue { handles: BTreeMap::new(), next_key: 0 }),
            warning: Once::new(),
        }
    }

    /// Adds the open file of `handle` to the back of the queue.
    pub(super) fn add(&'static self, handle: &Arc<Handle>) -> Entry {
        self.change(|queue| {
            let key = queue.next_key;
            queue.next_key = key.wrapping_add(1);
            queue.handles.insert(key, Arc::downgrade(handle));
            Entry { files: self, key }
        })
    }

    /// Closes files until the limit is met. Returns `false` if that failed because too many are in use.
    pub(crate) fn evict_excess(&self) -> bool {
        let limit = self.limit.load(Ordering::Relaxed);
        for _ in 0..MAX_EVICTION_ATTEMPTS {
            if self.len.load(Ordering::Relaxed) <= limit {
                return true;
            }
            self.warning.call_once(|| {
                tracing::warn!(
                    limit,
                    "more log files are in use than may stay open; closing and reopening them, which is slower \
                     (raise ulimit -n or LimitNOFILE)"
                );
            });
            let oldest = self.change(|queue| queue.handles.pop_first());
            if let Some(handle) = oldest.and_then(|(_, handle)| handle.upgrade()) {
                handle.evict();
            }
        }
        false
    }

    fn change<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        let result = change(&mut queue);
        self.len.store(queue.handles.len(), Ordering::Relaxed);
        result
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.files.change(|queue| queue.handles.remove(&self.key));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    fn open(handle: &Arc<Handle>) -> Arc<File> {
        handle.get_or_open(|| Ok(tempfile::tempfile().unwrap())).unwrap()
    }

    #[test]
    fn oldest_files_are_closed_above_the_limit() {
        static FILES: OpenFiles = OpenFiles::new(2);
        let handles = [(); 4].map(|()| Handle::new(&FILES));
        let files = handles.each_ref().map(|handle| Arc::downgrade(&open(handle)));
        assert_eq!(files.each_ref().map(Weak::strong_count), [0, 0, 1, 1]);
        assert_eq!(
            handles.each_ref().map(|handle| handle.evicted_at().is_some()),
            [true, true, false, false]
        );
        drop(handles);
        assert!(FILES.queue.lock().handles.is_empty());
    }

    #[test]
    fn files_in_use_are_closed_only_after_their_release() {
        static FILES: OpenFiles = OpenFiles::new(1);
        let handles = [(); 3].map(|()| Handle::new(&FILES));
        let in_use = handles.each_ref().map(open);
        assert!(!FILES.evict_excess());
        let files = in_use.map(|file| Arc::downgrade(&file));
        assert!(FILES.evict_excess());
        assert_eq!(files.iter().map(Weak::strong_count).sum::<usize>(), 1);
    }

    #[test]
    fn using_an_open_file_does_not_lock_the_queue() {
        static FILES: OpenFiles = OpenFiles::new(1);
        let handle = Handle::new(&FILES);
        let file = open(&handle);
        let _queue = FILES.queue.lock();
        assert!(Arc::ptr_eq(&file, &open(&handle)) && FILES.evict_excess());
    }

    #[test]
    fn concurrent_use_keeps_every_open_file_in_the_queue() {
        static FILES: OpenFiles = OpenFiles::new(3);
        let handles = [(); 8].map(|()| Handle::new(&FILES));
        std::thread::scope(|scope| {
            for step in 1..4 {
                let handles = handles.iter().cycle().step_by(step).take(500);
                scope.spawn(move || handles.for_each(|handle| drop(open(handle))));
            }
        });
        assert!(FILES.evict_excess());
        let queued = FILES.len.load(Ordering::Relaxed);
        let evicted = std::iter::from_fn(|| FILES.change(|queue| queue.handles.pop_first()));
        assert_eq!(evicted.map(|(_, handle)| handle.upgrade().unwrap().evict()).count(), queued);
        for handle in &handles {
            let closed = crate::StorageError::Closed { path: "sample".into() };
            assert!(handle.get_or_open(|| Err(closed)).is_err(), "a file outside the queue is open");
        }
    }
}
