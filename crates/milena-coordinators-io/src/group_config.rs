//! Derives the group coordinator's config from the broker config.

use std::time::Duration;

use milena_config::{BrokerConfig, ConsumerGroupConfig, ShareGroupConfig, StreamsGroupConfig};
use milena_coordinators::groups::{
    Config, Migration, Timeouts, consumer::assignor::Assignor, share, streams,
};
use milena_crds::configs;
use milena_node::memory::process_budgets;

/// Maximum memory of the idle groups that one partition of `__consumer_offsets` keeps, in bytes.
const MAX_IDLE_BYTES: usize = 2 << 20;

/// Returns the group coordinator's config.
pub(crate) fn of(config: &BrokerConfig) -> Config {
    Config {
        min_session_timeout_ms: int(config.group_min_session_timeout_ms),
        max_session_timeout_ms: int(config.group_max_session_timeout_ms),
        max_size: config.group_max_size,
        initial_rebalance_delay_ms: int(config.group_initial_rebalance_delay_ms),
        consumer_timeouts: Timeouts {
            session_ms: int(config.group_consumer_session_timeout_ms),
            heartbeat_interval_ms: int(config.group_consumer_heartbeat_interval_ms),
            assignment_interval_ms: int(config.group_consumer_assignment_interval_ms),
        },
        timeouts_by_group: config
            .layers
            .groups
            .iter()
            .map(|(id, own)| (id.clone(), timeouts(own, config)))
            .collect(),
        restart_grace_ms_by_group: config
            .layers
            .groups
            .iter()
            .map(|(id, own)| (id.clone(), ConsumerGroupConfig::resolve(config, own).restart_grace_ms))
            .filter(|(_, grace_ms)| *grace_ms > 0)
            .collect(),
        consumer_max_size: config.group_consumer_max_size,
        consumer_assignors: assignors(&config.group_consumer_assignors),
        // `by_name` cannot fail here, because config validation has already rejected unknown names.
        consumer_migration: Migration::by_name(&config.group_consumer_migration).unwrap_or(Migration::BOTH),
        consumer_regex_refresh_ms: config.group_consumer_regex_refresh_ms,
        share: share_settings(config),
        streams: streams_settings(config),
        offset_metadata_max_bytes: config.offset_metadata_max_bytes,
        offsets_retention_ms: config.offsets_retention_minutes.saturating_mul(60_000),
        max_idle_bytes: max_idle_bytes(config, process_budgets().state_bytes()),
        // Check for expired offsets at most once per second, because each check scans all groups.
        offsets_retention_check_interval_ms: millis(config.offsets_retention_check).max(1_000),
        offset_commit_timeout_ms: millis(config.offsets_commit_timeout),
    }
}

/// Returns the size up to which one partition keeps idle groups, or `None` if the user has chosen a retention.
/// All partitions together use at most half of `budget_bytes`, so that idle groups never lock out new ones.
fn max_idle_bytes(config: &BrokerConfig, budget_bytes: Option<usize>) -> Option<usize> {
    if config.values.all().contains_key("offsets.retention.minutes") {
        return None;
    }
    let partitions = usize::try_from(config.offsets_topic_partitions).unwrap_or(1).max(1);
    Some(budget_bytes.map_or(MAX_IDLE_BYTES, |bytes| MAX_IDLE_BYTES.min(bytes / 2 / partitions)))
}

fn streams_settings(config: &BrokerConfig) -> streams::Config {
    let resolve = |own: &configs::Config| {
        let group = StreamsGroupConfig::resolve(config, own);
        streams::GroupConfig {
            session_timeout_ms: group.session_timeout_ms,
            heartbeat_interval_ms: group.heartbeat_interval_ms,
            assignment_interval_ms: group.assignment_interval_ms,
            initial_delay_ms: group.initial_rebalance_delay_ms,
            standby_replicas: usize::try_from(group.num_standby_replicas).unwrap_or(0),
            warmup_replicas: usize::try_from(group.num_warmup_replicas).unwrap_or(0),
            task_offset_interval_ms: group.task_offset_interval_ms,
            acceptable_lag: group.acceptable_recovery_lag,
            rack_tags: group.rack_aware_assignment_tags,
        }
    };
    let has_own = |own: &configs::Config| own.keys().any(|name| name.starts_with("streams."));
    let groups = config.layers.groups.iter().filter(|(_, own)| has_own(own));
    streams::Config {
        max_size: config.group_streams_max_size,
        keeps_descriptions: !config.streams_description_plugin.is_empty(),
        defaults: resolve(&configs::Config::new()),
        by_group: groups.map(|(id, own)| (id.clone(), resolve(own))).collect(),
    }
}

fn timeouts(own: &configs::Config, config: &BrokerConfig) -> Timeouts {
    let group = ConsumerGroupConfig::resolve(config, own);
    Timeouts {
        session_ms: group.session_timeout_ms,
        heartbeat_interval_ms: group.heartbeat_interval_ms,
        assignment_interval_ms: group.assignment_interval_ms,
    }
}

fn share_settings(config: &BrokerConfig) -> share::Config {
    let timeouts = |own: &configs::Config| {
        let group = ShareGroupConfig::resolve(config, own);
        Timeouts {
            session_ms: group.session_timeout_ms,
            heartbeat_interval_ms: group.heartbeat_interval_ms,
            assignment_interval_ms: group.assignment_interval_ms,
        }
    };
    let groups =
        config.layers.groups.iter().filter(|(_, own)| own.keys().any(|name| name.starts_with("share.")));
    share::Config {
        timeouts: timeouts(&configs::Config::new()),
        timeouts_by_group: groups.map(|(id, own)| (id.clone(), timeouts(own))).collect(),
        max_size: config.group_share_max_size,
        initialize_retry_ms: config.group_share_initialize_retry_ms,
    }
}

/// Parses a comma-separated list of assignor names. A list without any known name selects all assignors.
fn assignors(names: &str) -> Vec<Assignor> {
    let named: Vec<Assignor> = names.split(',').filter_map(|name| Assignor::by_name(name.trim())).collect();
    if named.is_empty() { Assignor::ALL.to_vec() } else { named }
}

fn int(value: i64) -> i32 {
    i32::try_from(value).unwrap_or(if value < 0 { i32::MIN } else { i32::MAX })
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
