//! Request counters and the health of a bucket.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::SystemTime,
};

use parking_lot::Mutex;

use super::BucketError;

/// The kinds of requests, as cloud providers bill them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads an object, or a range of it.
    Get,
    /// Writes an object, or is a step of an upload.
    Put,
    /// Reads one page of a listing.
    List,
    /// Deletes an object or aborts an upload.
    Delete,
}

impl Request {
    /// Every kind, with its name in metrics.
    pub const ALL: [(Request, &str); 4] =
        [(Request::Get, "get"), (Request::Put, "put"), (Request::List, "list"), (Request::Delete, "delete")];

    /// Returns the name that metrics and logs use.
    pub(super) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name)
    }
}

/// Counts of bucket requests, errors and bytes since the process started. Each retry counts as a request.
#[derive(Debug, Default)]
pub struct Counters {
    requests: [AtomicU64; 4],
    errors: [AtomicU64; 4],
    read: AtomicU64,
    written: AtomicU64,
}

impl Counters {
    /// Returns the number of requests of a kind.
    pub fn requests(&self, kind: Request) -> u64 {
        self.requests.get(kind as usize).map_or(0, |count| count.load(Relaxed))
    }

    /// Returns the number of requests of a kind that were denied, failed or timed out.
    pub fn errors(&self, kind: Request) -> u64 {
        self.errors.get(kind as usize).map_or(0, |count| count.load(Relaxed))
    }

    /// Returns the bytes read from the bucket.
    pub fn bytes_read(&self) -> u64 {
        self.read.load(Relaxed)
    }

    /// Returns the bytes written to the bucket.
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

/// An ongoing failure: a request failed after all retries, and no request of its kind has succeeded since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketFailure {
    /// The time of the first failure.
    pub since: SystemTime,
    /// The most recent error.
    pub error: BucketError,
}

/// The ongoing failures by kind of request, because a bucket policy may allow reads and deny writes.
#[derive(Default)]
pub(super) struct Health(Mutex<[Option<BucketFailure>; 4]>);

impl Health {
    pub(super) fn note(&self, kind: Request, failure: Option<&BucketError>) {
        let mut all = self.0.lock();
        if failure.is_none() {
            // A successful write also clears the transient failures of reads, listings and deletions.
            // Otherwise such a failure would be reported until the next request of its kind, which may be
            // hours away.
            for trouble in all.iter_mut().filter(|_| kind == Request::Put) {
                trouble.take_if(|trouble| matches!(trouble.error, BucketError::Unavailable(_)));
            }
        }
        let Some(trouble) = all.get_mut(kind as usize) else { return };
        let since = trouble.as_ref().map_or_else(SystemTime::now, |trouble| trouble.since);
        *trouble = failure.map(|error| BucketFailure { since, error: error.clone() });
    }

    pub(super) fn is_failing(&self, kind: Request) -> bool {
        self.0.lock().get(kind as usize).is_some_and(Option::is_some)
    }

    pub(super) fn trouble(&self) -> Option<BucketFailure> {
        self.0.lock().iter().flatten().min_by_key(|trouble| trouble.since).cloned()
    }
}
