//! A lock-free histogram. The histogram in `prometheus-client` takes a lock, which all connections would
//! contend for. The buckets are sharded by thread, so that cores do not contend for cache lines either.

use std::{
    fmt,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    thread::available_parallelism,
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

/// Maximum number of shards per histogram.
const MAX_SHARDS: usize = 64;

/// Number of shards per histogram: one for each CPU.
static SHARDS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, usize::from).min(MAX_SHARDS));
static NEXT_THREAD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// This thread's number, which selects its shard.
    static THREAD: usize = NEXT_THREAD.fetch_add(1, Relaxed);
}

/// A histogram of durations. Clones share the same buckets.
#[derive(Clone, Debug)]
pub struct TimeHistogram(Arc<[Buckets]>);

/// One shard. It is aligned to 128 bytes, because CPUs fetch cache lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Buckets {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_nanos: AtomicU64,
}

impl Default for TimeHistogram {
    fn default() -> TimeHistogram {
        TimeHistogram::with_shards(*SHARDS)
    }
}

impl TimeHistogram {
    fn with_shards(shards: usize) -> TimeHistogram {
        TimeHistogram((0..shards).map(|_| Buckets::default()).collect())
    }

    /// Records a duration, at the cost of 2 atomic additions.
    #[inline]
    pub fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.iter().take_while(|bound| u64::from(**bound) * 1000 < nanos).count();
        let index = THREAD.with(|thread| thread.checked_rem(self.0.len()));
        let Some(shard) = index.and_then(|index| self.0.get(index)) else { return };
        if let Some(count) = shard.counts.get(bucket) {
            count.fetch_add(1, Relaxed);
        }
        shard.sum_nanos.fetch_add(nanos, Relaxed);
    }
}

impl TypedMetric for TimeHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for TimeHistogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let bounds = BOUNDS_MICROS.iter().map(|micros| f64::from(*micros) / 1e6).chain([f64::MAX]);
        let mut buckets: Vec<(f64, u64)> = bounds.map(|bound| (bound, 0)).collect();
        let mut sum = 0.0;
        for shard in self.0.iter() {
            for ((_, total), count) in buckets.iter_mut().zip(&shard.counts) {
                *total += count.load(Relaxed);
            }
            sum += Duration::from_nanos(shard.sum_nanos.load(Relaxed)).as_secs_f64();
        }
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
    fn threads_write_to_separate_shards_that_are_summed() {
        let (histogram, mut registry, mut text) =
            (TimeHistogram::with_shards(MAX_SHARDS), Registry::default(), String::new());
        registry.register("t", "", histogram.clone());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| histogram.observe(Duration::from_millis(500)));
            }
        });
        assert_eq!(histogram.0.iter().filter(|shard| shard.sum_nanos.load(Relaxed) > 0).count(), 4);
        encode(&mut text, &registry).unwrap();
        assert!(text.contains("t_sum 2.0\n") && text.contains("t_count 4\n"), "{text}");
    }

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
