//! Decides how long the leader of a tiered partition keeps a segment open.
//!
//! A segment costs about 20 bucket requests during its life, whatever its size. While restore points save a
//! slow partition's records in packs, its segment therefore stays open until it is worth them.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use milena_archive::tier::MAX_PACKED_BYTES;
use milena_config::{BrokerConfig, TopicConfig};
use milena_crds::partition::PartitionKey;

/// Maximum time for which a slow partition's segment stays open, in milliseconds.
const MAX_OPEN_MS: i64 = 24 * 60 * 60 * 1000;
/// A slow partition's segment stays open for at most `1 / RETENTION_DIVISOR` of `retention.ms`, because its
/// first record expires only with its last.
const RETENTION_DIVISOR: i64 = 4;
/// Time by which a restore point may be late. It is shorter than the delay before the broker falls back to
/// inconsistent restore points, which rely on closed segments.
const RESTORE_POINT_GRACE: Duration = Duration::from_secs(5 * 60);

/// Returns whether slow partitions may keep their segments open for longer than `milena.remote.segment.ms`.
/// `packed_ago` is the age of the last restore point that used packs.
pub(super) fn may_postpone(broker: &BrokerConfig, packed_ago: Option<Duration>) -> bool {
    let is_set =
        broker.layers.sorted().iter().any(|layer| layer.config.contains_key("milena.remote.segment.ms"));
    !is_set && packed_ago.is_some_and(|age| age <= broker.backup_interval.saturating_add(RESTORE_POINT_GRACE))
}

/// Returns the time from a segment's first record until it closes. `slow_bytes` is the segment's size if the
/// partition is slow and [`may_postpone`] is true.
pub(super) fn open_time(
    broker: &BrokerConfig,
    topic: &TopicConfig,
    key: PartitionKey,
    slow_bytes: Option<u64>,
) -> Duration {
    let slow_ms = slow_bytes.map_or(0, |bytes| slow_open_ms(topic, key, bytes));
    let open_ms = broker.remote_segment_ms.max(slow_ms).min(topic.log.segment_ms);
    Duration::from_millis(u64::try_from(open_ms).unwrap_or(0))
}

fn slow_open_ms(TopicConfig { log, tier, .. }: &TopicConfig, key: PartitionKey, bytes: u64) -> i64 {
    let reaches = |limit: i64| u64::try_from(limit).is_ok_and(|limit| bytes >= limit);
    if bytes >= MAX_PACKED_BYTES || reaches(log.retention_bytes) || reaches(tier.local_retention_bytes) {
        return 0;
    }
    let by_retention =
        (log.cleanup_delete && log.retention_ms >= 0).then_some(log.retention_ms / RETENTION_DIVISOR);
    let by_compaction = log.cleanup_compact.then_some(log.max_compaction_lag_ms);
    let open_ms = by_retention.into_iter().chain(by_compaction).fold(MAX_OPEN_MS, i64::min);
    // Close up to an eighth earlier, so that partitions that began together do not all burden one restore point.
    let [spread, ..] = BuildHasherDefault::<DefaultHasher>::default().hash_one(key).to_le_bytes();
    open_ms - open_ms / 8 * i64::from(spread) / 256
}

#[cfg(test)]
mod tests {
    use milena_config::Values;
    use milena_crds::configs::Config;

    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Config {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
    }

    fn broker(pairs: &[(&str, &str)]) -> BrokerConfig {
        BrokerConfig::new(Values::new(config(pairs)).unwrap())
    }

    #[test]
    fn rolls_are_postponed_only_by_default_and_while_restore_points_succeed() {
        let ago = |minutes: u64| Some(Duration::from_secs(60 * minutes));
        assert_eq!([ago(1), ago(7), None].map(|age| may_postpone(&broker(&[]), age)), [true, false, false]);
        assert!(may_postpone(&broker(&[("milena.backup.interval.ms", "3600000")]), ago(60)));
        assert!(!may_postpone(&broker(&[("milena.remote.segment.ms", "600000")]), ago(1)));
    }

    #[test]
    fn slow_segment_closes_by_size_age_retention_or_compaction() {
        let broker = broker(&[]);
        for (pairs, slow_bytes, minutes) in [
            (&[][..], None, (10, 10)),
            (&[], Some(1000), (1260, 1440)),
            (&[], Some(MAX_PACKED_BYTES), (10, 10)),
            (&[("segment.ms", "3600000")], Some(1000), (60, 60)),
            (&[("retention.ms", "14400000")], Some(1000), (52, 60)),
            (&[("retention.ms", "1")], Some(1000), (10, 10)),
            (&[("retention.bytes", "1000")], Some(1000), (10, 10)),
            (&[("local.retention.bytes", "1000")], Some(1000), (10, 10)),
            (&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "3600000")], Some(1000), (52, 60)),
        ] {
            let topic = TopicConfig::resolve(&broker, &config(pairs));
            let keys = (0..5000).map(|partition| PartitionKey { topic_id: uuid::Uuid::nil(), partition });
            let times = keys.map(|key| open_time(&broker, &topic, key, slow_bytes).as_secs() / 60);
            assert_eq!(times.clone().min().zip(times.max()), Some(minutes), "{pairs:?}");
        }
    }
}
