//! The interface of a storage backend: single requests by full key, without timeouts or retries.

use std::ops::Range;

use bytes::Bytes;
use futures::{TryFutureExt as _, future::BoxFuture};

use super::{BucketError, Entry, Version};

/// The outcome of one request.
pub(super) type StoreFuture<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

/// The precondition for writing an object: none, that it does not exist, or that it has a given version.
#[derive(Clone, Copy)]
pub(super) enum Condition<'a> {
    Always,
    Absent,
    Is(&'a Version),
}

impl Condition<'_> {
    /// Checks the precondition against the object's current version, which is `None` if it does not exist.
    pub(super) fn check(self, there: Option<&Version>) -> Result<(), BucketError> {
        let holds = match self {
            Condition::Always => true,
            Condition::Absent => there.is_none(),
            Condition::Is(version) => there == Some(version),
        };
        if holds { Ok(()) } else { Err(BucketError::LostRace) }
    }
}

/// A part of an upload.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub key: &'a str,
    /// The upload ID.
    pub id: &'a str,
    pub index: usize,
    pub pieces: &'a [Bytes],
}

/// One page of a listing, with full keys.
#[derive(Default)]
pub(super) struct Page {
    pub entries: Vec<Entry>,
    /// The folders, without a trailing slash.
    pub folders: Vec<String>,
    /// The continuation token for the next page.
    pub next: Option<String>,
}

/// The result of [`Store::get_if_small`].
pub(super) enum Download {
    Done(Bytes, Version),
    /// The size of an object that was not downloaded, in bytes.
    Skipped(u64),
}

pub(super) trait Store: Send + Sync {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, (Bytes, Version)>;

    /// Like [`Store::get`], but skips an object above `max_bytes`. The backends for tests never skip.
    fn get_if_small<'a>(&'a self, key: &'a str, _max_bytes: u64) -> StoreFuture<'a, Download> {
        Box::pin(self.get(key).map_ok(|(bytes, version)| Download::Done(bytes, version)))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes>;

    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: &'a [Bytes],
        condition: Condition<'a>,
    ) -> StoreFuture<'a, Version>;

    /// Starts a multipart upload and returns its ID.
    fn begin_upload<'a>(&'a self, key: &'a str) -> StoreFuture<'a, String>;

    /// Uploads a part and returns its ID. All parts except the last have the same size.
    fn put_part<'a>(&'a self, part: Part<'a>) -> StoreFuture<'a, String>;

    fn finish_upload<'a>(&'a self, key: &'a str, id: &'a str, parts: &'a [String]) -> StoreFuture<'a, ()>;

    fn abort_upload<'a>(&'a self, key: &'a str, id: &'a str) -> StoreFuture<'a, ()>;

    /// Lists the keys below `start`, which is empty or ends with a slash. The listing is recursive if `deep`
    /// is set.
    fn list<'a>(&'a self, start: &'a str, deep: bool, page: Option<&'a str>) -> StoreFuture<'a, Page>;

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()>;
}
