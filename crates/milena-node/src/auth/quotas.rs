//! Enforces client quotas (KIP-13, KIP-124, KIP-599). A client that exceeds a quota gets a response with a
//! throttle time, and the broker does not read from its connection for that time (KIP-219).

use std::{
    collections::HashMap,
    future::Future,
    hash::{BuildHasher as _, RandomState},
    pin::Pin,
    sync::{Arc, atomic::AtomicU64},
    task::{Context, Poll},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use milena_auth::{Principal, TokenBucket};
use milena_control::{
    cluster::Users,
    quotas::{Quota, limit},
};
use milena_net::Peer;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

/// Longest period of unused quota that a client can save up and spend in a burst. It corresponds to Kafka's
/// `quota.window.num` and `quota.window.size.seconds`.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum throttle time, even after a very large or expensive request.
const MAX_THROTTLE_TIME: Duration = Duration::from_secs(60);
/// Request percentage that corresponds to one full thread.
const PERCENT_PER_THREAD: f64 = 100.0;

/// Maximum number of token buckets kept for disconnected clients that are over their quota. Those with the
/// smallest excess are evicted first.
const MAX_INDEBTED_BUCKETS: usize = 20_000;

/// Token buckets, each shared by all connections that its quota applies to. A client that reconnects gets the
/// same bucket.
pub struct QuotaBuckets {
    begun: Instant,
    shared: Mutex<BucketMap>,
    /// Hashes a quota, user name and client id into the key of a token bucket. The names themselves are not
    /// stored, because they can be long.
    keys: RandomState,
    throttled_seconds: Counter<f64, AtomicU64>,
}

#[derive(Default)]
struct BucketMap {
    rates: HashMap<u64, Arc<Bucket>>,
    /// Number of token buckets at which unused buckets are next evicted.
    evict_at: usize,
}

#[derive(Debug)]
struct Bucket(Mutex<TokenBucket>);

/// The quota state of one connection. Its token buckets are looked up again when the KafkaUsers, the
/// principal or the client id change.
#[derive(Debug, Default)]
pub struct QuotaUsage {
    known: ArcSwapOption<ClientBuckets>,
    /// Time for which this connection still has to be throttled because it exceeded a quota.
    owed: Mutex<Duration>,
}

#[derive(Debug)]
struct ClientBuckets {
    users: Arc<Users>,
    principal: Arc<Principal>,
    client: String,
    rates: Vec<(Quota, Arc<Bucket>)>,
}

impl QuotaBuckets {
    /// Creates an empty set of token buckets. Throttle time is added to `throttled_seconds`.
    pub fn new(throttled_seconds: Counter<f64, AtomicU64>) -> QuotaBuckets {
        QuotaBuckets {
            begun: Instant::now(),
            shared: Mutex::default(),
            keys: RandomState::new(),
            throttled_seconds,
        }
    }

    fn find(&self, users: &Users, principal: &Principal, client: &str, quota: Quota) -> Option<Arc<Bucket>> {
        let limit = limit(users, principal.name(), client, quota)?;
        let user = limit.by_user.then(|| principal.name());
        let client = limit.by_client.then_some(client);
        // The limit is part of the key, so a changed quota starts with a fresh bucket.
        let key = self.keys.hash_one((quota, limit.value.to_bits(), user, client));
        Some(self.shared.lock().rate(key, limit.value, self.begun.elapsed()))
    }
}

impl BucketMap {
    fn rate(&mut self, key: u64, value: f64, now: Duration) -> Arc<Bucket> {
        if let Some(rate) = self.rates.get(&key) {
            return rate.clone();
        }
        if self.rates.len() >= self.evict_at {
            self.evict(now);
            self.evict_at = 2 * self.rates.len().max(32);
        }
        let rate = Arc::new(Bucket(Mutex::new(TokenBucket::new(value, WINDOW, now))));
        self.rates.insert(key, rate.clone());
        rate
    }

    /// Evicts token buckets that are unused and full, because a new bucket would be identical.
    fn evict(&mut self, now: Duration) {
        let mut owed = Vec::new();
        self.rates.retain(|key, rate| {
            let is_in_use = Arc::strong_count(rate) > 1;
            let until_full = if is_in_use { Duration::ZERO } else { rate.0.lock().until_full(now) };
            if !until_full.is_zero() {
                owed.push((until_full, *key));
            }
            is_in_use || !until_full.is_zero()
        });
        owed.sort_unstable();
        for (_, key) in owed.iter().take(owed.len().saturating_sub(MAX_INDEBTED_BUCKETS)) {
            self.rates.remove(key);
        }
    }
}

impl QuotaUsage {
    /// Returns the token buckets for this client id, or `None` if no quotas are configured.
    fn known(
        &self,
        rates: &QuotaBuckets,
        users: &Arc<Users>,
        peer: &Peer,
        client: &str,
    ) -> Option<Arc<ClientBuckets>> {
        let principal = peer.principal.load();
        if !users.has_quotas() {
            return None;
        }
        let is_current = |known: &Arc<ClientBuckets>| {
            Arc::ptr_eq(&known.users, users) && known.principal == *principal && known.client == client
        };
        if let Some(known) = self.known.load_full().filter(is_current) {
            return Some(known);
        }
        let find = |quota| Some((quota, rates.find(users, &principal, client, quota)?));
        let rates = Quota::ALL.into_iter().filter_map(find).collect();
        let known = ClientBuckets {
            users: users.clone(),
            principal: Arc::clone(&principal),
            client: client.to_owned(),
            rates,
        };
        let known = Arc::new(known);
        self.known.store(Some(known.clone()));
        Some(known)
    }

    /// Records usage and returns the throttle time, during which the connection is not read.
    pub fn spend(
        &self,
        rates: &QuotaBuckets,
        users: &Arc<Users>,
        peer: &Peer,
        client: &str,
        used: &[(Quota, f64)],
    ) -> Duration {
        let Some(known) = self.known(rates, users, peer, client) else { return Duration::ZERO };
        let now = rates.begun.elapsed();
        let waits =
            used.iter().filter_map(|(quota, amount)| Some(known.rate(*quota)?.0.lock().spend(*amount, now)));
        let wait = waits.max().unwrap_or_default().min(MAX_THROTTLE_TIME);
        if !wait.is_zero() {
            let mut owed = self.owed.lock();
            *owed = wait.max(*owed);
            rates.throttled_seconds.inc_by(wait.as_secs_f64());
        }
        wait
    }

    /// Returns the pending throttle time.
    pub fn owed(&self) -> Duration {
        *self.owed.lock()
    }

    /// Returns the pending throttle time, if any, and resets it.
    pub fn take_wait(&self) -> Option<Duration> {
        Some(std::mem::take(&mut *self.owed.lock())).filter(|owed| !owed.is_zero())
    }
}

impl ClientBuckets {
    fn rate(&self, quota: Quota) -> Option<&Bucket> {
        self.rates.iter().find(|(of, _)| *of == quota).map(|(_, rate)| &**rate)
    }
}

/// Converts thread time to the unit of the `request_percentage` quota.
pub fn percent_seconds(time: Duration) -> f64 {
    time.as_secs_f64() * PERCENT_PER_THREAD
}

/// A future that measures the thread time spent polling the inner future.
pub struct Timed<F> {
    inner: F,
    spent: Duration,
}

impl<F: Future + Unpin> Timed<F> {
    /// Wraps the future `inner`, with no time measured yet.
    pub fn new(inner: F) -> Timed<F> {
        Timed { inner, spent: Duration::ZERO }
    }
}

impl<F: Future + Unpin> Future for Timed<F> {
    type Output = (F::Output, Duration);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let begun = Instant::now();
        let polled = Pin::new(&mut self.inner).poll(context);
        self.spent += begun.elapsed();
        polled.map(|output| (output, self.spent))
    }
}

/// Former name of [`QuotaUsage`].
#[deprecated(note = "renamed to `QuotaUsage`")]
pub type Spending = QuotaUsage;

/// Former name of [`QuotaBuckets`].
#[deprecated(note = "renamed to `QuotaBuckets`")]
pub type Rates = QuotaBuckets;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(5);

    #[test]
    fn quota_debt_survives_reconnect() {
        let mut shared = BucketMap::default();
        let spend = |shared: &mut BucketMap, key, amount, now| {
            shared.rate(key, 100.0, now).0.lock().spend(amount, now)
        };
        assert_eq!(spend(&mut shared, 0, 3000.0, NOW), Duration::from_secs(20));
        // Many other clients connect briefly and stay within their quota. Their token buckets must be
        // evicted, but not that of the client that exceeded its quota.
        for key in 1..100_000 {
            spend(&mut shared, key, 1.0, NOW + Duration::from_micros(50 * key));
        }
        assert!(shared.rates.len() < 1000, "{}", shared.rates.len());
        assert_eq!(spend(&mut shared, 0, 0.0, 2 * NOW), Duration::from_secs(15));
    }

    #[test]
    fn indebted_buckets_are_bounded() {
        let mut shared = BucketMap::default();
        let in_use = shared.rate(0, 100.0, NOW);
        for key in 1..200_000 {
            shared.rate(key, 100.0, NOW).0.lock().spend(if key == 1 { 9000.0 } else { 1500.0 }, NOW);
        }
        assert!(shared.rates.len() <= 2 * MAX_INDEBTED_BUCKETS + 2, "{}", shared.rates.len());
        assert_eq!(shared.rate(1, 100.0, NOW).0.lock().wait_at(NOW), Duration::from_secs(80));
        assert!(Arc::ptr_eq(&in_use, &shared.rate(0, 100.0, NOW)));
    }
}
