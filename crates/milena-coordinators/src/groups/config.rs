use std::collections::HashMap;

use crate::groups::consumer::assignor::Assignor;
use crate::groups::coordinator::Migration;
use crate::groups::{share, streams};

/// The group coordinator's configuration, with Kafka's names and defaults.
#[derive(Debug, Clone)]
pub struct Config {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.max.size`: the maximum number of members per classic group.
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// Default timeouts for consumer-protocol groups.
    pub consumer_timeouts: Timeouts,
    /// Per-group overrides of `consumer_timeouts`, by group id.
    pub timeouts_by_group: HashMap<String, Timeouts>,
    /// `milena.restart.grace.ms` of the groups that have one, by group id.
    pub restart_grace_ms_by_group: HashMap<String, i64>,
    /// `group.consumer.max.size`: the maximum number of members per consumer-protocol group.
    pub consumer_max_size: usize,
    /// `group.consumer.assignors`: the available assignors, with the default first.
    pub consumer_assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub consumer_migration: Migration,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub consumer_regex_refresh_ms: i64,
    /// The configuration of share groups.
    pub share: share::Config,
    /// The configuration of Streams groups.
    pub streams: streams::Config,
    /// `offset.metadata.max.bytes`, counted as Kafka counts it: in UTF-16 units.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// The estimated memory of the offsets that idle groups keep beyond `offsets_retention_ms`, at most, in
    /// bytes. `None` if `offsets.retention.minutes` is set, so that all offsets expire.
    pub max_idle_bytes: Option<usize>,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: how long a request waits for its record to be committed.
    pub offset_commit_timeout_ms: i64,
}

/// Timeouts of a consumer-protocol group or a share group. The fields name the config keys for consumer
/// groups. For share groups, replace `consumer` with `share` in each key.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// `group.consumer.session.timeout.ms`, or the group's own `consumer.session.timeout.ms`.
    pub session_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`, or the group's own `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.assignment.interval.ms`, or the group's own `consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
}

impl Config {
    pub(crate) fn timeouts(&self, group_id: &str) -> Timeouts {
        self.timeouts_by_group.get(group_id).copied().unwrap_or(self.consumer_timeouts)
    }

    /// Returns the group's `milena.restart.grace.ms`, which avoids rebalances during a rolling restart of
    /// consumers. When a member leaves, its partitions stay reserved this long for a new member. When a new
    /// member joins first, it waits this long for another member to leave. 0 disables both.
    pub(crate) fn restart_grace_ms(&self, group_id: &str) -> i64 {
        self.restart_grace_ms_by_group.get(group_id).copied().unwrap_or(0)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            max_size: usize::MAX,
            initial_rebalance_delay_ms: 3_000,
            consumer_timeouts: Timeouts {
                session_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                assignment_interval_ms: 1_000,
            },
            timeouts_by_group: HashMap::new(),
            restart_grace_ms_by_group: HashMap::new(),
            consumer_max_size: usize::MAX,
            consumer_assignors: Assignor::ALL.to_vec(),
            consumer_migration: Migration::BOTH,
            consumer_regex_refresh_ms: 600_000,
            share: share::Config::default(),
            streams: streams::Config::default(),
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            max_idle_bytes: None,
            offsets_retention_check_interval_ms: 600_000,
            offset_commit_timeout_ms: 5_000,
        }
    }
}

/// How long a new member may wait for its first JoinGroup response. It has no member id to send heartbeats
/// with, so the session timeout cannot tell whether it is alive.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1_000;

/// Maximum number of issued but unused member ids per group (KIP-394).
pub(crate) const MAX_PENDING_MEMBERS: usize = 10_000;

/// Maximum number of groups per partition of `__consumer_offsets`, including groups that exist only in
/// memory.
pub(crate) const MAX_GROUPS: usize = 1_000_000;

/// Maximum number of idle groups per partition of `__consumer_offsets` that outlast the offset retention.
pub(crate) const MAX_IDLE_GROUPS: usize = 200;

/// Maximum size of a group id, member id, instance id, client id, protocol name or protocol type. The record
/// formats of `__consumer_offsets` use 16-bit lengths.
pub(crate) const MAX_STRING_BYTES: usize = 32_767;
