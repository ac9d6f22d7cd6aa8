//! Limits the rate of new connections per broker and per IP address (KIP-612).

use std::{collections::HashMap, net::IpAddr, time::Duration};

use milena_auth::SampledRate;
use milena_config::BrokerConfig;
use milena_crds::configs::connection_rates;
use tokio::time::Instant;

/// What to do with a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Serve the connection after this pause, during which the listener accepts no others.
    ServeAfter(Duration),
    /// The address exceeds its quota. Close the connection after this time, which slows down reconnects.
    CloseAfter(Duration),
}

/// The recent connections of all client listeners.
pub(crate) struct ConnectionRates {
    started: Instant,
    total: SampledRate,
    by_address: HashMap<IpAddr, SampledRate>,
    /// Number of addresses at which those without recent connections are next removed.
    evict_at: usize,
}

impl Default for ConnectionRates {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            total: SampledRate::default(),
            by_address: HashMap::new(),
            evict_at: 0,
        }
    }
}

impl ConnectionRates {
    /// Decides about a connection, and counts it if it is served. `address` is `None` if a proxy hides it.
    pub(crate) fn admit(
        &mut self,
        config: &BrokerConfig,
        address: Option<IpAddr>,
        now: Instant,
    ) -> Admission {
        let now = now.saturating_duration_since(self.started);
        let delay = |rate: &mut SampledRate, limit: i32| {
            rate.throttle_time(f64::from(limit), 1.0, now).min(SampledRate::SAMPLE)
        };
        if let Some(address) = address
            && let Some(limit) = connection_rates::rate_of(&config.connection_rates_per_ip, address)
        {
            if self.by_address.len() >= self.evict_at {
                self.by_address.retain(|_, rate| !rate.until_empty(now).is_zero());
                self.evict_at = 2 * self.by_address.len();
            }
            let rate = self.by_address.entry(address.to_canonical()).or_default();
            let pause = delay(rate, limit);
            if !pause.is_zero() {
                return Admission::CloseAfter(pause);
            }
            rate.record(1.0, now);
        }
        let pause = delay(&mut self.total, config.max_connection_rate);
        self.total.record(1.0, now);
        Admission::ServeAfter(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::{Admission::*, *};

    #[test]
    fn only_served_connections_count_toward_the_rates() {
        let set = [(connection_rates::CONFIG, "*=1,192.0.2.1=2"), ("max.connection.creation.rate", "4")];
        let values =
            milena_config::Values::new(set.map(|(key, value)| (key.to_owned(), value.into())).into());
        let (config, mut rates) = (BrokerConfig::new(values.unwrap()), ConnectionRates::default());
        let start = rates.started;
        let mut connect =
            |ip: &str, seconds| rates.admit(&config, ip.parse().ok(), start + Duration::from_secs(seconds));
        for (ip, burst, delay_ms) in
            [("::ffff:192.0.2.1", 20, 500), ("192.0.2.2", 10, 1000), ("::1", 10, 1000)]
        {
            (0..burst).for_each(|_| assert_eq!(connect(ip, 0), ServeAfter(Duration::ZERO)));
            (0..5).for_each(|_| assert_eq!(connect(ip, 0), CloseAfter(Duration::from_millis(delay_ms))));
        }
        for delay_ms in [250, 500, 750, 1000, 1000] {
            assert_eq!(connect("hidden", 0), ServeAfter(Duration::from_millis(delay_ms)));
        }
        assert_eq!(connect("::1", 11), ServeAfter(Duration::ZERO));
    }
}
