use std::collections::HashMap;

use crate::groups::log::streams::Pairs;

/// The configuration of Streams groups, with Kafka's defaults.
#[derive(Debug, Clone)]
pub struct Config {
    /// `group.streams.max.size`: the maximum number of members per group.
    pub max_size: usize,
    /// Whether `group.streams.topology.description.plugin.class` is set.
    pub keeps_descriptions: bool,
    /// The config of groups without overrides.
    pub defaults: GroupConfig,
    /// Per-group overrides, by group id.
    pub by_group: HashMap<String, GroupConfig>,
}

/// The config of one Streams group.
#[derive(Debug, Clone)]
pub struct GroupConfig {
    /// `streams.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay_ms: i32,
    /// `streams.num.standby.replicas`.
    pub standby_replicas: usize,
    /// `streams.num.warmup.replicas`.
    pub warmup_replicas: usize,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`, in offsets.
    pub acceptable_lag: i64,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_tags: Vec<String>,
}

impl Config {
    pub(super) fn of(&self, group_id: &str) -> &GroupConfig {
        self.by_group.get(group_id).unwrap_or(&self.defaults)
    }
}

impl GroupConfig {
    /// Returns the configs that affect task assignment, in the format in which Kafka writes them to
    /// `__consumer_offsets`. Changing one of them bumps the group epoch.
    pub(super) fn assignor_settings(&self) -> Pairs {
        let mut settings = vec![("num.standby.replicas".to_owned(), self.standby_replicas.to_string())];
        if !self.rack_tags.is_empty() {
            settings.push(("rack.aware.assignment.tags".to_owned(), self.rack_tags.join(",")));
        }
        settings
    }
}

impl Default for Config {
    fn default() -> Self {
        let defaults = GroupConfig {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initial_delay_ms: 3_000,
            standby_replicas: 0,
            warmup_replicas: 2,
            task_offset_interval_ms: 60_000,
            acceptable_lag: 10_000,
            rack_tags: Vec::new(),
        };
        Self { max_size: usize::MAX, keeps_descriptions: false, defaults, by_group: HashMap::new() }
    }
}
