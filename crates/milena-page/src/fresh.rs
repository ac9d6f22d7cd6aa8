//! What was asked of the cluster a moment ago, for all that need it now.

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::Mutex;

/// Nothing is asked anew before that.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(900);
/// An answer that waited for a failover is not to stand for minutes.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// What took long is asked so much more seldom: a page that is open all day takes a small part of a processor.
const REFRESH_REST_FACTOR: u32 = 20;

/// One thing that is known of the cluster. A request that comes while it is being asked waits for that answer.
pub struct Fresh<T>(Mutex<Option<CachedAnswer<T>>>);

struct CachedAnswer<T> {
    told: Arc<T>,
    until: Instant,
}

impl<T> Default for Fresh<T> {
    fn default() -> Fresh<T> {
        Fresh(Mutex::new(None))
    }
}

impl<T> Fresh<T> {
    /// What is known, asked anew where that is old.
    pub async fn get<E, F: Future<Output = Result<T, E>>>(
        &self,
        ask: impl FnOnce() -> F,
    ) -> Result<Arc<T>, E> {
        let mut known = self.0.lock().await;
        if let Some(known) = known.as_ref().filter(|known| Instant::now() < known.until) {
            return Ok(known.told.clone());
        }
        let begun = Instant::now();
        let told = Arc::new(ask().await?);
        let until = Instant::now()
            + (begun.elapsed() * REFRESH_REST_FACTOR).clamp(MIN_REFRESH_INTERVAL, MAX_REFRESH_INTERVAL);
        *known = Some(CachedAnswer { told: told.clone(), until });
        Ok(told)
    }

    /// Forgets it: it was changed.
    pub async fn forget(&self) {
        *self.0.lock().await = None;
    }
}
