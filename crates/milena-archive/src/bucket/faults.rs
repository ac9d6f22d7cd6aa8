//! An in-memory bucket with seeded fault injection, for tests.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::{
    BucketError, Version,
    memory::Memory,
    store::{Condition, Page, Part, Store, StoreFuture},
};

/// Controls the faults of a bucket from [`super::Bucket::faulty`].
#[derive(Clone)]
pub struct Faults(Arc<Mutex<Plan>>);

struct Plan {
    random: StdRng,
    percent: u32,
    down: bool,
    hangs: bool,
    record_latency: Duration,
}

impl Faults {
    pub(super) fn new(seed: u64, percent: u32) -> Faults {
        Faults(Arc::new(Mutex::new(Plan {
            random: StdRng::seed_from_u64(seed),
            percent,
            down: false,
            hangs: false,
            record_latency: Duration::ZERO,
        })))
    }

    /// Sets the percentage of requests that fail. Half of those take effect and lose their response.
    pub fn set_percent(&self, percent: u32) {
        self.0.lock().percent = percent;
    }

    /// Sets whether every request fails.
    pub fn set_down(&self, down: bool) {
        self.0.lock().down = down;
    }

    /// Sets whether every request hangs.
    pub fn set_hanging(&self, hangs: bool) {
        self.0.lock().hangs = hangs;
    }

    /// Sets the time that it takes to write a segment, a tail, or a part of one.
    #[cfg(test)]
    pub fn set_record_latency(&self, latency: Duration) {
        self.0.lock().record_latency = latency;
    }

    fn delay<'a, T: Send + 'a>(&self, key: &str, response: StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        let latency = self.0.lock().record_latency;
        if latency.is_zero() || !(key.ends_with(".segment") || key.ends_with(".tail")) {
            return response;
        }
        Box::pin(async move {
            tokio::time::sleep(latency).await;
            response.await
        })
    }

    fn inject<'a, T: Send + 'a>(&self, request: impl FnOnce() -> StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        let mut plan = self.0.lock();
        if plan.hangs {
            return Box::pin(std::future::pending());
        }
        if !plan.down && plan.random.random_range(0..100) >= plan.percent {
            return request();
        }
        if !plan.down && plan.random.random() {
            // Simulate a lost response. The request still takes effect, because the in-memory store applies
            // it before returning the future.
            drop(request());
        }
        Box::pin(std::future::ready(Err(BucketError::Unavailable("503 Slow Down".to_owned()))))
    }
}

pub(super) struct Faulty {
    pub store: Memory,
    pub faults: Faults,
}

impl Store for Faulty {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, (Bytes, Version)> {
        self.faults.inject(|| self.store.get(key))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.faults.inject(|| self.store.get_range(key, range))
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: &'a [Bytes],
        condition: Condition<'a>,
    ) -> StoreFuture<'a, Version> {
        self.faults.delay(key, self.faults.inject(|| self.store.put(key, pieces, condition)))
    }

    fn begin_upload<'a>(&'a self, key: &'a str) -> StoreFuture<'a, String> {
        self.faults.inject(|| self.store.begin_upload(key))
    }

    fn put_part<'a>(&'a self, part: Part<'a>) -> StoreFuture<'a, String> {
        self.faults.delay(part.key, self.faults.inject(|| self.store.put_part(part)))
    }

    fn finish_upload<'a>(&'a self, key: &'a str, id: &'a str, parts: &'a [String]) -> StoreFuture<'a, ()> {
        self.faults.inject(|| self.store.finish_upload(key, id, parts))
    }

    fn abort_upload<'a>(&'a self, key: &'a str, id: &'a str) -> StoreFuture<'a, ()> {
        self.faults.inject(|| self.store.abort_upload(key, id))
    }

    fn list<'a>(&'a self, start: &'a str, deep: bool, page: Option<&'a str>) -> StoreFuture<'a, Page> {
        self.faults.inject(|| self.store.list(start, deep, page))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.faults.inject(|| self.store.delete(key))
    }
}
