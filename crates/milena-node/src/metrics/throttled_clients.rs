//! Counts throttle time by user and client ID. Clients choose their IDs, so the number of series is limited.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};

use super::{OTHERS, accounts::truncate_name, escape_label};

/// Number of series beyond which new client IDs are counted as [`OTHERS`].
const MAX_CLIENT_SERIES: usize = 200;
/// Number of series beyond which new users are counted as [`OTHERS`] too.
const MAX_USER_SERIES: usize = 300;
/// Time after the end of a client's last delay at which its series is removed.
const IDLE_TIME: Duration = Duration::from_secs(15 * 60);

/// The throttle time of recently throttled clients, by user and client ID.
#[derive(Debug, Default)]
pub(crate) struct ThrottledClients(Mutex<BTreeMap<[String; 2], Series>>);

#[derive(Debug)]
struct Series {
    seconds: f64,
    expires: Instant,
}

impl ThrottledClients {
    /// Adds a delay that begins at `now`.
    pub(crate) fn record(&self, user: &str, client: &str, delay: Duration, now: Instant) {
        let labels = |names: [&str; 2]| names.map(|name| truncate_name(name).to_owned());
        let mut key = labels([user, client]);
        let mut all = self.0.lock();
        for (limit, fallback) in [(MAX_CLIENT_SERIES, [user, OTHERS]), (MAX_USER_SERIES, [OTHERS, OTHERS])] {
            if all.len() >= limit && !all.contains_key(&key) {
                key = labels(fallback);
            }
        }
        let series = all.entry(key).or_insert(Series { seconds: 0.0, expires: now });
        series.seconds += delay.as_secs_f64();
        // A client can disconnect during a delay of days, which must not occupy a series for that long.
        series.expires = series.expires.max(now + delay.min(IDLE_TIME) + IDLE_TIME);
    }

    /// Returns all series, and then removes the expired ones.
    fn collect(&self, now: Instant) -> BTreeMap<[String; 2], f64> {
        let mut all = self.0.lock();
        let values = all.iter().map(|(key, series)| (key.clone(), series.seconds)).collect();
        all.retain(|_, series| series.expires > now);
        values
    }
}

impl Collector for ThrottledClients {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Seconds that clients had to wait because of their quotas, by user and client ID.";
        let mut family =
            encoder.encode_descriptor("client_throttled_seconds", help, None, MetricType::Counter)?;
        let mut values = self.collect(Instant::now());
        // With this series, a PromQL sum returns 0 instead of no data.
        values.entry([OTHERS; 2].map(str::to_owned)).or_default();
        for (key, seconds) in values {
            let [user, client] = key.map(|name| escape_label(&name));
            let labels = [("user", user.as_str()), ("client_id", client.as_str())];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&seconds, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_limited_and_expire() {
        let (clients, now, second) = (ThrottledClients::default(), Instant::now(), Duration::from_secs(1));
        (0..1000).for_each(|id| clients.record("alice", &id.to_string(), second, now));
        (0..1000).for_each(|id| clients.record(&id.to_string(), "app", second, now));
        let values = clients.collect(now + 2 * IDLE_TIME);
        assert_eq!(values.len(), MAX_USER_SERIES + 1);
        assert_eq!(values.values().sum::<f64>(), 2000.0);
        assert_eq!(values[&["alice", OTHERS].map(str::to_owned)], 800.0);
        clients.record("bob", "app", second, now);
        assert_eq!(clients.collect(now), BTreeMap::from([(["bob", "app"].map(str::to_owned), 1.0)]));
    }
}
