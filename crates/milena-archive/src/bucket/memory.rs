//! The in-memory backend, for tests.

use std::{collections::BTreeMap, future::ready, ops::Range, time::SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    BucketError, Entry, Version, millis,
    store::{Condition, Page, Part, Store, StoreFuture},
};

#[derive(Default)]
pub(super) struct Memory(Mutex<State>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    uploads: BTreeMap<String, BTreeMap<usize, Vec<u8>>>,
    /// The counter for version and upload IDs.
    count: u64,
}

struct Object {
    bytes: Bytes,
    version: Version,
    modified_ms: i64,
}

impl State {
    fn next_id(&mut self) -> String {
        self.count += 1;
        self.count.to_string()
    }

    fn insert(&mut self, key: &str, bytes: Vec<u8>) -> Version {
        let version = Version::tagged(self.next_id());
        let object =
            Object { bytes: bytes.into(), version: version.clone(), modified_ms: millis(SystemTime::now()) };
        self.objects.insert(key.to_owned(), object);
        version
    }
}

impl Memory {
    fn with<'a, T: Send + 'a>(
        &self,
        act: impl FnOnce(&mut State) -> Result<T, BucketError>,
    ) -> StoreFuture<'a, T> {
        Box::pin(ready(act(&mut self.0.lock())))
    }
}

impl Store for Memory {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, (Bytes, Version)> {
        self.with(|state| {
            let object = state.objects.get(key).ok_or(BucketError::NotFound)?;
            Ok((object.bytes.clone(), object.version.clone()))
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.with(|state| {
            let bytes = &state.objects.get(key).ok_or(BucketError::NotFound)?.bytes;
            let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
            Ok(bytes.slice(within(range.start)..within(range.end)))
        })
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: &'a [Bytes],
        condition: Condition<'a>,
    ) -> StoreFuture<'a, Version> {
        self.with(|state| {
            condition.check(state.objects.get(key).map(|object| &object.version))?;
            Ok(state.insert(key, pieces.concat()))
        })
    }

    fn begin_upload<'a>(&'a self, _: &'a str) -> StoreFuture<'a, String> {
        self.with(|state| {
            let id = state.next_id();
            state.uploads.insert(id.clone(), BTreeMap::new());
            Ok(id)
        })
    }

    fn put_part<'a>(&'a self, Part { id, index, pieces, .. }: Part<'a>) -> StoreFuture<'a, String> {
        self.with(|state| {
            state.uploads.get_mut(id).ok_or(BucketError::NotFound)?.insert(index, pieces.concat());
            Ok(index.to_string())
        })
    }

    fn finish_upload<'a>(&'a self, key: &'a str, id: &'a str, _: &'a [String]) -> StoreFuture<'a, ()> {
        self.with(|state| {
            let parts = state.uploads.remove(id).ok_or(BucketError::NotFound)?;
            state.insert(key, parts.into_values().collect::<Vec<_>>().concat());
            Ok(())
        })
    }

    fn abort_upload<'a>(&'a self, _: &'a str, id: &'a str) -> StoreFuture<'a, ()> {
        self.with(|state| state.uploads.remove(id).map(drop).ok_or(BucketError::NotFound))
    }

    fn list<'a>(&'a self, start: &'a str, deep: bool, _: Option<&'a str>) -> StoreFuture<'a, Page> {
        self.with(|state| {
            let mut page = Page::default();
            for (key, object) in &state.objects {
                let Some(rest) = key.strip_prefix(start) else { continue };
                match rest.split_once('/').filter(|_| !deep) {
                    Some((folder, _)) => page.folders.push(format!("{start}{folder}")),
                    None => page.entries.push(Entry {
                        name: key.clone(),
                        size: object.bytes.len() as u64,
                        modified_ms: object.modified_ms,
                    }),
                }
            }
            Ok(page)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.with(|state| state.objects.remove(key).map(drop).ok_or(BucketError::NotFound))
    }
}
