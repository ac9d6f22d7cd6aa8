//! A lock-free histogram. The histogram in `prometheus-client` takes a lock, which all connections would
//! contend for.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, TypedMetric},
};

/// Upper bounds of the histogram's buckets, in microseconds. They cover durations from as short as a write to
/// the page cache to as long as a group rebalance.
const BOUNDS_MICROS: [u32; 13] = [
    30, 100, 300, 1_000, 3_000, 10_000, 30_000, 100_000, 300_000, 1_000_000, 3_000_000, 10_000_000,
    30_000_000,
];

/// A histogram of durations. Clones share the same buckets.
#[derive(Clone, Debug, Default)]
pub struct TimeHistogram(Arc<Buckets>);

#[derive(Debug, Default)]
struct Buckets {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_nanos: AtomicU64,
}

impl TimeHistogram {
    /// Records a duration, at the cost of 2 atomic additions.
    #[inline]
    pub fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.iter().take_while(|bound| u64::from(**bound) * 1000 < nanos).count();
        if let Some(count) = self.0.counts.get(bucket) {
            count.fetch_add(1, Relaxed);
        }
        self.0.sum_nanos.fetch_add(nanos, Relaxed);
    }
}

impl TypedMetric for TimeHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for TimeHistogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let bounds = BOUNDS_MICROS.iter().map(|micros| f64::from(*micros) / 1e6).chain([f64::MAX]);
        let buckets: Vec<(f64, u64)> =
            bounds.zip(self.0.counts.iter().map(|count| count.load(Relaxed))).collect();
        let sum = Duration::from_nanos(self.0.sum_nanos.load(Relaxed)).as_secs_f64();
        encoder.encode_histogram::<NoLabelSet>(
            sum,
            buckets.iter().map(|(_, count)| count).sum(),
            &buckets,
            None,
        )
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn bucket_bounds_are_inclusive() {
        let (histogram, mut registry, mut text) =
            (TimeHistogram::default(), Registry::default(), String::new());
        registry.register("t", "", histogram.clone());
        [1, 499, 60_000].into_iter().for_each(|ms| histogram.observe(Duration::from_millis(ms)));
        encode(&mut text, &registry).unwrap();
        for (bound, count) in [("0.0003", 0), ("0.001", 1), ("0.3", 1), ("1.0", 2), ("30.0", 2), ("+Inf", 3)]
        {
            assert!(text.contains(&format!("t_bucket{{le=\"{bound}\"}} {count}\n")), "{bound}: {text}");
        }
        assert!(text.contains("t_sum 60.5\n") && text.contains("t_count 3\n"), "{text}");
    }
}
