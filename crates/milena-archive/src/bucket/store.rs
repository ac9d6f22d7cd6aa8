//! What a kind of object storage has to do: single requests, by whole keys, without deadlines or repeats.

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{BucketError, Entry, Version};

/// The outcome of one request.
pub(super) type Answer<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

/// When a write is carried out.
#[derive(Clone, Copy)]
pub(super) enum Condition<'a> {
    Always,
    Absent,
    Is(&'a Version),
}

impl Condition<'_> {
    /// Whether it holds for an object of that version, or for none.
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
    /// Of the upload.
    pub id: &'a str,
    pub index: usize,
    pub pieces: &'a [Bytes],
}

/// A part of a list, with whole keys.
#[derive(Default)]
pub(super) struct Page {
    pub entries: Vec<Entry>,
    /// Without a slash at the end.
    pub folders: Vec<String>,
    /// Asks for the next page.
    pub next: Option<String>,
}

pub(super) trait Store: Send + Sync {
    fn get<'a>(&'a self, key: &'a str) -> Answer<'a, (Bytes, Version)>;

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> Answer<'a, Bytes>;

    fn put<'a>(&'a self, key: &'a str, pieces: &'a [Bytes], condition: Condition<'a>) -> Answer<'a, Version>;

    /// Answers with the id of the upload.
    fn begin_upload<'a>(&'a self, key: &'a str) -> Answer<'a, String>;

    /// Answers with the id of the part. All parts but the last have the same size.
    fn put_part<'a>(&'a self, part: Part<'a>) -> Answer<'a, String>;

    fn finish_upload<'a>(&'a self, key: &'a str, id: &'a str, parts: &'a [String]) -> Answer<'a, ()>;

    fn abort_upload<'a>(&'a self, key: &'a str, id: &'a str) -> Answer<'a, ()>;

    /// `start` is empty or ends with a slash. `deep`: all objects below it, else what is right in it.
    fn list<'a>(&'a self, start: &'a str, deep: bool, page: Option<&'a str>) -> Answer<'a, Page>;

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()>;
}
