//! A short-lived cache for the results of admin requests.

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::Mutex;

/// Minimum lifetime of a cached value.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(900);
/// Maximum lifetime of a cached value. A value that took longer to load is cached for longer, so without this
/// limit a response that was slowed by a failover would be cached for minutes.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// Lifetime of a cached value, as a multiple of the time it took to load. Slow requests are thus repeated
/// less often, which bounds the CPU cost of an open web console.
const LIFETIME_PER_LOAD_TIME: u32 = 20;

/// A cached value. Concurrent callers share one load.
pub(crate) struct Cached<T>(Mutex<Option<CachedResponse<T>>>);

struct CachedResponse<T> {
    value: Arc<T>,
    until: Instant,
}

impl<T> Default for Cached<T> {
    fn default() -> Cached<T> {
        Cached(Mutex::new(None))
    }
}

impl<T> Cached<T> {
    /// Returns the cached value, and reloads it first if it has expired.
    pub(crate) async fn get<E, F: Future<Output = Result<T, E>>>(
        &self,
        load: impl FnOnce() -> F,
    ) -> Result<Arc<T>, E> {
        let mut known = self.0.lock().await;
        if let Some(known) = known.as_ref().filter(|known| Instant::now() < known.until) {
            return Ok(known.value.clone());
        }
        let begun = Instant::now();
        let value = Arc::new(load().await?);
        let until = Instant::now()
            + (begun.elapsed() * LIFETIME_PER_LOAD_TIME).clamp(MIN_REFRESH_INTERVAL, MAX_REFRESH_INTERVAL);
        *known = Some(CachedResponse { value: value.clone(), until });
        Ok(value)
    }

    /// Invalidates the cached value.
    pub(crate) async fn forget(&self) {
        *self.0.lock().await = None;
    }
}
