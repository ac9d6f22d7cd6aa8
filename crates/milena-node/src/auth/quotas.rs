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
use milena_auth::{Principal, SampledRate, TokenBucket};
use milena_control::{
    cluster::Users,
    quotas::{Quota, limit},
};
use milena_net::Peer;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::metrics::{Metrics, ThrottledClients};

/// Longest throttle time that a response can report.
const MAX_THROTTLE_TIME: Duration = Duration::from_millis(i32::MAX.unsigned_abs() as u64);
/// Request percentage that corresponds to one full thread.
const PERCENT_PER_THREAD: f64 = 100.0;

/// Maximum number of meters kept for disconnected clients. Those whose usage expires first are evicted first.
const MAX_UNUSED_METERS: usize = 20_000;

/// The usage of all clients. A meter is shared by all connections that its quota applies to, and outlasts
/// reconnects and changes of the limit.
pub struct QuotaBuckets {
    begun: Instant,
    shared: Mutex<Meters>,
    /// Hashes a quota, user name and client id into the key of a meter. The names themselves are not stored,
    /// because they can be long.
    keys: RandomState,
    throttled_seconds: Counter<f64, AtomicU64>,
    throttled_clients: Arc<ThrottledClients>,
}

#[derive(Default)]
struct Meters {
    by_key: HashMap<u64, Arc<Mutex<Meter>>>,
    /// Number of meters at which unused meters are next evicted.
    evict_at: usize,
}

/// The recent usage of one quota.
#[derive(Debug)]
enum Meter {
    Bytes(SampledRate),
    Time(SampledRate),
    Mutations(TokenBucket),
}

/// One quota of a client, and its usage.
#[derive(Clone, Debug)]
pub struct ClientQuota {
    quota: Quota,
    limit: f64,
    key: u64,
    meter: Arc<Mutex<Meter>>,
    begun: Instant,
}

/// The quota state of one connection. Its quotas are looked up again when the KafkaUsers, the principal or
/// the client id change.
#[derive(Debug, Default)]
pub struct QuotaUsage {
    known: ArcSwapOption<ClientQuotas>,
    /// Time for which this connection still has to be throttled because it exceeded a quota.
    owed: Mutex<Duration>,
}

#[derive(Debug)]
struct ClientQuotas {
    users: Arc<Users>,
    principal: Arc<Principal>,
    client: String,
    quotas: Vec<ClientQuota>,
}

impl QuotaBuckets {
    /// Creates an empty set of meters. Throttle time is reported in total and by client.
    pub(crate) fn new(metrics: &Metrics) -> QuotaBuckets {
        QuotaBuckets {
            begun: Instant::now(),
            shared: Mutex::default(),
            keys: RandomState::new(),
            throttled_seconds: metrics.throttled_seconds.clone(),
            throttled_clients: metrics.throttled_clients.clone(),
        }
    }

    /// Returns a quota with the limit of `own`, for the requests that this broker serves in place of `leader`.
    pub fn of_leader(&self, own: &ClientQuota, leader: i32) -> ClientQuota {
        self.open(own.quota, own.limit, self.keys.hash_one((own.key, leader)))
    }

    fn find(&self, users: &Users, principal: &Principal, client: &str, quota: Quota) -> Option<ClientQuota> {
        let limit = limit(users, principal.name(), client, quota)?;
        let user = limit.by_user.then(|| principal.name());
        let client = limit.by_client.then_some(client);
        Some(self.open(quota, limit.value, self.keys.hash_one((quota, user, client))))
    }

    fn open(&self, quota: Quota, limit: f64, key: u64) -> ClientQuota {
        let now = self.begun.elapsed();
        let mut meters = self.shared.lock();
        if meters.by_key.len() >= meters.evict_at {
            meters.evict(now);
        }
        let new = || Arc::new(Mutex::new(Meter::new(quota, limit, now)));
        let meter = meters.by_key.entry(key).or_insert_with(new).clone();
        if let Meter::Mutations(bucket) = &mut *meter.lock() {
            bucket.set_rate(limit, SampledRate::LIFETIME);
        }
        ClientQuota { quota, limit, key, meter, begun: self.begun }
    }
}

impl Meters {
    /// Evicts meters that no connection uses and whose usage has expired.
    fn evict(&mut self, now: Duration) {
        let mut unused = Vec::new();
        self.by_key.retain(|key, meter| {
            let is_in_use = Arc::strong_count(meter) > 1;
            let until_reset = if is_in_use { Duration::ZERO } else { meter.lock().until_reset(now) };
            if !until_reset.is_zero() {
                unused.push((until_reset, *key));
            }
            is_in_use || !until_reset.is_zero()
        });
        unused.sort_unstable();
        for (_, key) in unused.iter().take(unused.len().saturating_sub(MAX_UNUSED_METERS)) {
            self.by_key.remove(key);
        }
        self.evict_at = 2 * self.by_key.len().max(32);
    }
}

impl Meter {
    fn new(quota: Quota, limit: f64, now: Duration) -> Meter {
        match quota {
            Quota::ProducerByteRate | Quota::ConsumerByteRate => Meter::Bytes(SampledRate::default()),
            Quota::RequestPercentage => Meter::Time(SampledRate::default()),
            Quota::ControllerMutationRate => {
                Meter::Mutations(TokenBucket::new(limit, SampledRate::LIFETIME, now))
            }
        }
    }

    /// Returns the throttle time if `extra` were added to the recorded usage.
    fn throttle_time(&mut self, limit: f64, extra: f64, now: Duration) -> Duration {
        match self {
            Meter::Bytes(rate) => rate.throttle_time(limit, extra, now),
            // This quota also delays heartbeats, so one slow request must not cause a long pause (KIP-124).
            Meter::Time(rate) => rate.throttle_time(limit, extra, now).min(SampledRate::SAMPLE),
            Meter::Mutations(bucket) => bucket.clone().spend(extra, now),
        }
    }

    /// Returns the time until this meter equals a new one.
    fn until_reset(&mut self, now: Duration) -> Duration {
        match self {
            Meter::Bytes(rate) | Meter::Time(rate) => rate.until_empty(now),
            Meter::Mutations(bucket) => bucket.until_full(now),
        }
    }
}

impl ClientQuota {
    /// Returns the amount that an idle client can use at once without being throttled.
    pub fn burst(&self) -> f64 {
        self.limit * SampledRate::MIN_WINDOW.as_secs_f64()
    }

    /// Records usage and returns the throttle time.
    pub fn record(&self, amount: f64) -> Duration {
        let (mut meter, now) = (self.meter.lock(), self.begun.elapsed());
        match &mut *meter {
            Meter::Bytes(rate) | Meter::Time(rate) => rate.record(amount, now),
            Meter::Mutations(bucket) => return bucket.spend(amount, now),
        }
        meter.throttle_time(self.limit, 0.0, now)
    }

    /// Returns how long the client must wait before it may use `amount`. Records nothing.
    ///
    /// An amount above the burst counts as the burst. Otherwise a consumer could never read a larger batch.
    pub fn delay_before(&self, amount: f64) -> Duration {
        let (mut meter, now) = (self.meter.lock(), self.begun.elapsed());
        meter.throttle_time(self.limit, amount.min(self.burst()), now).min(meter.until_reset(now))
    }
}

impl QuotaUsage {
    /// Returns the quota of this type that applies to the connection and client id, if any.
    pub fn quota(
        &self,
        rates: &QuotaBuckets,
        users: &Arc<Users>,
        peer: &Peer,
        client: &str,
        quota: Quota,
    ) -> Option<ClientQuota> {
        let principal = peer.principal.load();
        let is_current = |known: &Arc<ClientQuotas>| {
            Arc::ptr_eq(&known.users, users) && known.principal == *principal && known.client == client
        };
        let known = self.known.load_full().filter(is_current).unwrap_or_else(|| {
            let find = |quota| rates.find(users, &principal, client, quota);
            let known = Arc::new(ClientQuotas {
                users: users.clone(),
                principal: Arc::clone(&principal),
                client: client.to_owned(),
                quotas: Quota::ALL.into_iter().filter_map(find).collect(),
            });
            self.known.store(Some(known.clone()));
            known
        });
        known.quotas.iter().find(|known| known.quota == quota).cloned()
    }

    /// Stops reading the connection for at least `time` after the current request. Returns that time as a
    /// response reports it, in whole milliseconds.
    pub fn throttle(&self, rates: &QuotaBuckets, time: Duration) -> Duration {
        let time = time.min(MAX_THROTTLE_TIME);
        let time = Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000);
        let mut owed = self.owed.lock();
        if time > *owed {
            rates.throttled_seconds.inc_by((time - *owed).as_secs_f64());
            if let Some(known) = self.known.load_full() {
                let now = Instant::now().into_std();
                rates.throttled_clients.record(known.principal.name(), &known.client, time - *owed, now);
            }
            *owed = time;
        }
        time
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

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn usage_outlasts_reconnects_and_limit_changes() {
        for (quota, burst) in [(Quota::ProducerByteRate, 10), (Quota::ControllerMutationRate, 11)] {
            let rates = QuotaBuckets::new(&Metrics::new(std::iter::empty()));
            assert_eq!(rates.open(quota, 100.0, 0).record(30_000.0), (300 - burst) * SECOND);
            (1..1000).for_each(|key| drop(rates.open(quota, 100.0, key)));
            assert!(rates.shared.lock().by_key.len() <= 64);
            let raised = rates.open(quota, 200.0, 0);
            assert!((140..145).contains(&raised.record(0.0).as_secs()));
            assert_eq!(rates.of_leader(&raised, 1).record(1.0), Duration::ZERO);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn consumer_waits_no_longer_than_its_usage_counts() {
        let quota =
            QuotaBuckets::new(&Metrics::new(std::iter::empty())).open(Quota::ConsumerByteRate, 100.0, 0);
        assert_eq!(quota.record(1000.0), Duration::ZERO);
        for delay in [10, 1, 0] {
            assert_eq!(quota.delay_before(5000.0), delay * SECOND);
            advance(delay * SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unused_meters_are_bounded() {
        let rates = QuotaBuckets::new(&Metrics::new(std::iter::empty()));
        let open = |key| rates.open(Quota::ControllerMutationRate, 100.0, key);
        let in_use = open(0);
        for key in 1..100_000 {
            open(key).record(if key == 1 { 9100.0 } else { 1500.0 });
        }
        assert!(rates.shared.lock().by_key.len() <= 2 * MAX_UNUSED_METERS + 2);
        assert_eq!(open(1).delay_before(0.0), 80 * SECOND);
        assert!(Arc::ptr_eq(&in_use.meter, &open(0).meter));
    }
}
