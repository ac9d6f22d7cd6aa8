//! Estimates what each topic's writes cost per month, with direct replication and with replication through
//! object storage. Consumers are left out, because they read in their own zone either way.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::{Cluster, ConfigResource, Result, ZoneBytes, traffic::growth};

/// The read-only broker config that lists a [`TopicTraffic`] for each topic.
pub const TOPIC_TRAFFIC_CONFIG: &str = "milena.topic.traffic";
/// What a producer with small batches should change.
pub const SMALL_BATCH_ADVICE: &str = "With object-storage, a producer with 5 requests in flight sends about 12 batches per \
    second to a partition. For more throughput, set linger.ms=100, batch.size=1000000 and, in Java, max.request.size=16777216.";

/// 730 hours, as in cloud price lists.
const SECONDS_PER_MONTH: f64 = 730.0 * 3600.0;
const GIB: f64 = 1024.0 * 1024.0 * 1024.0;
/// Size at which brokers write an object without waiting, in bytes.
const OBJECT_BYTES: f64 = 8.0 * 1024.0 * 1024.0;
/// Average batch size below which a producer is reported, in bytes. It is twice Java's default `batch.size`.
const SMALL_BATCH_BYTES: i64 = 32 * 1024;

/// One broker's counters for a topic.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicTraffic {
    /// The topic's name.
    pub topic: String,
    /// Whether `milena.replication.transport=object-storage` is in effect.
    pub uses_bucket: bool,
    /// Where the replicas are. `None` for internal topics, which cannot use the bucket.
    pub placement: Option<Placement>,
    /// The time that the counters cover.
    pub elapsed_ms: i64,
    /// Bytes sent directly to other brokers.
    pub replicated: ZoneBytes,
    /// Bytes that brokers in other zones were asked to read from the bucket.
    pub through_bucket: i64,
    /// What each application produced.
    pub producers: BTreeMap<String, ProducerTraffic>,
}

/// How a topic is spread over the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Number of brokers with replicas of the topic.
    pub brokers: i64,
    /// The lowest number of zones in which a partition has replicas.
    pub zones_per_partition: i64,
    /// Number of zones in the cluster.
    pub zones: i64,
}

/// What an application produced to a topic.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct ProducerTraffic {
    /// Size of the batches.
    pub bytes: ZoneBytes,
    /// Number of batches.
    pub batches: i64,
}

/// A cloud provider's prices, in any one currency.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Prices {
    /// Price of 1 GiB that crosses zones.
    pub cross_zone: f64,
    /// Price of 1,000 PUT requests.
    pub put: f64,
    /// Price of 1,000 GET requests.
    pub get: f64,
}

/// The counters of all brokers, and the configuration that determines what the traffic costs.
#[derive(Clone, Debug)]
pub struct CostReport {
    /// The prices that estimates use.
    pub prices: Prices,
    linger_seconds: f64,
    /// The counters by topic and broker.
    topics: BTreeMap<String, BTreeMap<i32, TopicTraffic>>,
}

/// A topic's traffic, and its monthly cost if that traffic continues.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicCost {
    /// The topic's name.
    pub topic: String,
    /// The transport that is in effect.
    pub transport: &'static str,
    /// Bytes from producers.
    pub produced: ZoneBytes,
    /// Bytes sent directly between brokers.
    pub replicated: ZoneBytes,
    /// Bytes that reached brokers in other zones through the bucket.
    pub through_bucket: i64,
    /// Monthly cost with direct replication.
    pub monthly_cost_direct: f64,
    /// Monthly cost if this were the only `object-storage` topic. Further topics share its requests. `None` if
    /// the topic cannot use the bucket.
    pub monthly_cost_object_storage: Option<f64>,
    /// The average batch size in bytes of each application whose batches are too small for `object-storage`.
    pub small_batches: BTreeMap<String, i64>,
}

impl TopicTraffic {
    fn produced(&self) -> ZoneBytes {
        self.producers.values().fold(ZoneBytes::default(), |sum, producer| sum.plus(producer.bytes))
    }

    /// Returns the bytes that cross zones with direct replication.
    fn crossing_bytes(&self) -> i64 {
        self.produced().plus(self.replicated).across_zones.saturating_add(self.through_bucket)
    }

    fn subtract(&mut self, earlier: &TopicTraffic) {
        self.replicated = self.replicated.combine(earlier.replicated, growth);
        self.through_bucket = growth(self.through_bucket, earlier.through_bucket);
        for (application, now) in &mut self.producers {
            let before = earlier.producers.get(application).copied().unwrap_or_default();
            (now.bytes, now.batches) =
                (now.bytes.combine(before.bytes, growth), growth(now.batches, before.batches));
        }
    }
}

impl CostReport {
    /// Returns the increase since `earlier`, which was fetched `elapsed_ms` ago.
    #[must_use]
    pub fn since(mut self, earlier: &CostReport, elapsed_ms: i64) -> CostReport {
        for (broker, traffic) in self.topics.values_mut().flatten() {
            if let Some(before) = earlier.topics.get(&traffic.topic).and_then(|brokers| brokers.get(broker)) {
                traffic.subtract(before);
            }
            traffic.elapsed_ms = elapsed_ms;
        }
        self
    }

    /// Returns an estimate for each topic with traffic, the most expensive first.
    pub fn estimates(&self) -> Vec<TopicCost> {
        let mut costs: Vec<_> = self.topics.values().filter_map(|brokers| self.estimate(brokers)).collect();
        costs.retain(|cost| cost.produced.plus(cost.replicated).total() > 0 || cost.through_bucket > 0);
        costs.sort_by(|one, other| other.monthly_cost_direct.total_cmp(&one.monthly_cost_direct));
        costs
    }

    fn estimate(&self, brokers: &BTreeMap<i32, TopicTraffic>) -> Option<TopicCost> {
        let first = brokers.values().next()?;
        // Brokers have run for different times, so each broker's rate is computed first.
        let per_second = |count: fn(&TopicTraffic) -> i64| {
            brokers.values().map(|one| float(count(one)) * 1000.0 / float(one.elapsed_ms.max(1))).sum::<f64>()
        };
        let sum = |bytes: fn(&TopicTraffic) -> ZoneBytes| {
            brokers.values().map(bytes).fold(ZoneBytes::default(), ZoneBytes::plus)
        };
        let bytes = per_second(|one| one.produced().total());
        let batches = per_second(|one| {
            one.producers.values().map(|producer| producer.batches).fold(0, i64::saturating_add)
        });
        let placement = first.placement.filter(|placement| placement.zones_per_partition > 1);
        Some(TopicCost {
            topic: first.topic.clone(),
            transport: if first.uses_bucket { "object-storage" } else { "direct" },
            produced: sum(TopicTraffic::produced),
            replicated: sum(|one| one.replicated),
            through_bucket: brokers.values().map(|one| one.through_bucket).fold(0, i64::saturating_add),
            monthly_cost_direct: self.cross_zone_cost(per_second(TopicTraffic::crossing_bytes)),
            monthly_cost_object_storage: placement
                .map(|placement| self.bucket_cost(placement, bytes, batches)),
            small_batches: placement.map(|_| small_batches(brokers.values())).unwrap_or_default(),
        })
    }

    fn cross_zone_cost(&self, bytes_per_second: f64) -> f64 {
        bytes_per_second * SECONDS_PER_MONTH / GIB * self.prices.cross_zone
    }

    /// Returns the monthly cost of `bytes` and `batches` per second, from producers in all zones.
    fn bucket_cost(&self, placement: Placement, bytes: f64, batches: f64) -> f64 {
        let zones = float(placement.zones.max(1));
        let objects = (float(placement.brokers) / self.linger_seconds).min(batches).max(bytes / OBJECT_BYTES);
        let per_object = (self.prices.put + (zones - 1.0) * self.prices.get) / 1000.0;
        let without_replica_in_zone = bytes * (1.0 - float(placement.zones_per_partition) / zones);
        objects * SECONDS_PER_MONTH * per_object + self.cross_zone_cost(without_replica_in_zone)
    }
}

fn small_batches<'a>(brokers: impl Iterator<Item = &'a TopicTraffic>) -> BTreeMap<String, i64> {
    let mut sums: BTreeMap<&String, (i64, i64)> = BTreeMap::new();
    for (application, producer) in brokers.flat_map(|one| &one.producers) {
        let sum = sums.entry(application).or_default();
        *sum = (sum.0.saturating_add(producer.bytes.total()), sum.1.saturating_add(producer.batches));
    }
    let averages = sums
        .into_iter()
        .filter_map(|(name, (bytes, batches))| Some((name.clone(), bytes.checked_div(batches)?)));
    averages.filter(|(_, average)| *average < SMALL_BATCH_BYTES).collect()
}

#[expect(clippy::cast_precision_loss, reason = "the results are estimates")]
fn float(number: i64) -> f64 {
    number as f64
}

impl Cluster {
    /// Returns the counters of all live brokers with the cluster's prices, or `None` if no broker has them.
    ///
    /// # Errors
    /// Fails if a broker does not respond, or the user may not describe broker configs.
    pub async fn cost_report(&self) -> Result<Option<CostReport>> {
        const CONFIGS: [&str; 4] = [
            "milena.price.cross.zone",
            "milena.price.bucket.put",
            "milena.price.bucket.get",
            "milena.replication.transport.linger.ms",
        ];
        let brokers: Vec<i32> = self.brokers().await?.iter().map(|broker| broker.id).collect();
        let query = |id: &i32| {
            self.json_lists::<TopicTraffic>(*id, vec![ConfigResource::Broker(*id)], TOPIC_TRAFFIC_CONFIG)
        };
        let (mut topics, mut supporting) = (BTreeMap::<_, BTreeMap<_, _>>::new(), None);
        for (id, lists) in brokers.iter().zip(try_join_all(brokers.iter().map(query)).await?) {
            supporting = supporting.or((!lists.is_empty()).then_some(ConfigResource::Broker(*id)));
            for traffic in lists.into_values().flatten() {
                topics.entry(traffic.topic.clone()).or_default().insert(*id, traffic);
            }
        }
        let Some(broker) = supporting else { return Ok(None) };
        let configs = self.settings(&[broker], Some(&CONFIGS)).await?;
        let number = |name| {
            configs
                .values()
                .flatten()
                .find(|config| config.name == name)?
                .value
                .as_ref()?
                .trim()
                .parse::<f64>()
                .ok()
        };
        let [Some(cross_zone), Some(put), Some(get), Some(linger_ms)] = CONFIGS.map(number) else {
            return Ok(None);
        };
        Ok(Some(CostReport {
            prices: Prices { cross_zone, put, get },
            linger_seconds: linger_ms / 1000.0,
            topics,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns 1 second of a topic with a leader, a producer and two followers in each of three zones.
    fn report(bytes: i64, batches: i64, uses_bucket: bool) -> CostReport {
        let split = |within_zone, across_zones| ZoneBytes { within_zone, across_zones, unknown: 0 };
        let (produced, replicated, through_bucket) = match uses_bucket {
            true => (split(bytes / 3, 0), split(0, 0), bytes * 8 / 9),
            false => (split(bytes / 9, bytes * 2 / 9), split(0, bytes * 2 / 3), 0),
        };
        let traffic = TopicTraffic {
            topic: "orders".to_owned(),
            uses_bucket,
            placement: Some(Placement { brokers: 3, zones_per_partition: 3, zones: 3 }),
            elapsed_ms: 1000,
            replicated,
            through_bucket,
            producers: [("shop".to_owned(), ProducerTraffic { bytes: produced, batches: batches / 3 })]
                .into(),
        };
        let topics = [("orders".to_owned(), (0..3).map(|id| (id, traffic.clone())).collect())].into();
        CostReport {
            prices: Prices { cross_zone: 0.02, put: 0.005, get: 0.0004 },
            linger_seconds: 0.25,
            topics,
        }
    }

    fn costs(report: &CostReport) -> String {
        let cost = report.estimates().remove(0);
        format!("{:.0} {:.0}", cost.monthly_cost_direct, cost.monthly_cost_object_storage.unwrap())
    }

    #[test]
    fn estimates_are_the_same_with_either_transport() {
        for uses_bucket in [false, true] {
            assert_eq!(costs(&report(100_000_000, 300, uses_bucket)), "13053 183");
            assert_eq!(costs(&report(1_000_000_000, 3000, uses_bucket)), "130534 1817");
            assert_eq!(costs(&report(90_000, 3, uses_bucket)), "12 46");
        }
    }

    #[test]
    fn sample_covers_only_the_increase() {
        let (earlier, later) = (report(900_000_000, 900, false), report(1_100_000_000, 1500, false));
        assert_eq!(costs(&later.since(&earlier, 2000)), "13053 183");
        assert!(earlier.clone().since(&earlier, 2000).estimates().is_empty());
    }

    #[test]
    fn producers_with_small_batches_are_named() {
        let named = |batches| report(9_000_000, batches, false).estimates().remove(0).small_batches;
        assert_eq!(named(900), [("shop".to_owned(), 10_000)].into());
        assert!(named(9).is_empty());
    }
}
