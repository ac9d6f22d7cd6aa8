//! What was asked of a bucket, and whether it works.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::SystemTime,
};

use parking_lot::Mutex;

use super::BucketError;

/// Kinds of requests, as price lists have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads an object, or a range of it.
    Get,
    /// Writes an object, or is a step of an upload.
    Put,
    /// Reads a page of a list.
    List,
    /// Deletes an object, or gives an upload up.
    Delete,
}

impl Request {
    /// Every kind, with its name in metrics.
    pub const ALL: [(Request, &str); 4] =
        [(Request::Get, "get"), (Request::Put, "put"), (Request::List, "list"), (Request::Delete, "delete")];
}

/// Counts from the start of the process on. Each attempt is a request.
#[derive(Debug, Default)]
pub struct Counters {
    requests: [AtomicU64; 4],
    errors: [AtomicU64; 4],
    read: AtomicU64,
    written: AtomicU64,
}

impl Counters {
    /// Requests of a kind.
    pub fn requests(&self, kind: Request) -> u64 {
        self.requests.get(kind as usize).map_or(0, |count| count.load(Relaxed))
    }

    /// Those that were denied, failed or took too long.
    pub fn errors(&self, kind: Request) -> u64 {
        self.errors.get(kind as usize).map_or(0, |count| count.load(Relaxed))
    }

    /// Bytes that came from the bucket.
    pub fn bytes_read(&self) -> u64 {
        self.read.load(Relaxed)
    }

    /// Bytes that it took.
    pub fn bytes_written(&self) -> u64 {
        self.written.load(Relaxed)
    }

    pub(super) fn count_request(&self, kind: Request, failed: bool) {
        if let Some(count) = self.requests.get(kind as usize) {
            count.fetch_add(1, Relaxed);
        }
        if failed {
            self.count_error(kind);
        }
    }

    pub(super) fn count_error(&self, kind: Request) {
        if let Some(count) = self.errors.get(kind as usize) {
            count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn count_read(&self, bytes: usize) {
        self.read.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_written(&self, bytes: u64) {
        self.written.fetch_add(bytes, Relaxed);
    }
}

/// Requests of some kind have failed, with all their repeats, and none of that kind has worked since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// When the first one failed.
    pub since: SystemTime,
    /// Why the last one did.
    pub error: BucketError,
}

/// By kind of request, for a policy may allow reads and deny writes.
#[derive(Default)]
pub(super) struct Health(Mutex<[Option<Trouble>; 4]>);

impl Health {
    pub(super) fn note(&self, kind: Request, failure: Option<&BucketError>) {
        let mut all = self.0.lock();
        if failure.is_none() {
            // The bucket answers again; requests of another kind may not come for hours.
            for trouble in all.iter_mut().filter(|_| kind == Request::Put) {
                trouble.take_if(|trouble| matches!(trouble.error, BucketError::Unavailable(_)));
            }
        }
        let Some(trouble) = all.get_mut(kind as usize) else { return };
        let since = trouble.as_ref().map_or_else(SystemTime::now, |trouble| trouble.since);
        *trouble = failure.map(|error| Trouble { since, error: error.clone() });
    }

    pub(super) fn trouble(&self) -> Option<Trouble> {
        self.0.lock().iter().flatten().min_by_key(|trouble| trouble.since).cloned()
    }
}
