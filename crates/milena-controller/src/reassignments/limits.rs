//! Limits the concurrent moves of each broker, by count and by bytes.
//!
//! The brokers' throttles limit the rate, so more moves at once do not copy faster. They help if logs are small,
//! because a move then mostly waits for state changes. If logs are large, they only prolong the time for which each
//! leader sends its new records to an extra replica.

use std::collections::BTreeMap;

use milena_crds::configs::{effective, topic_setting};
use milena_crds::partition::{MoveCause, PartitionKey, PartitionState};
use milena_records::deletion::{SHORTENED_LOG_KEEPS_MS, may_shorten_log};
use uuid::Uuid;

use crate::cluster_view::ClusterView;
use crate::disk_usage::DiskUsage;

/// Number of moves that a broker may send, and that it may receive, whatever their size. Several moves are needed to
/// use the rates of several leaders.
const MIN_MOVES: usize = 8;
/// Maximum number of moves that a broker sends, and that it receives.
const MAX_MOVES: usize = 64;
/// Size of a broker's moves, in bytes, from which it gets no more than [`MIN_MOVES`].
const MAX_BYTES: i64 = 1 << 30;

/// The running moves of each broker.
#[derive(Debug, Default)]
pub(super) struct RunningMoves {
    sent: BTreeMap<i32, Total>,
    received: BTreeMap<i32, Total>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Total {
    moves: usize,
    bytes: i64,
}

impl RunningMoves {
    /// Counts all running reassignments that have a leader, whoever started them.
    pub(super) fn count(view: &ClusterView<'_>, usage: &DiskUsage) -> Self {
        let mut running = Self::default();
        for (key, state) in view.chunks.reassigning() {
            if let Some(leader) = state.leader {
                let cause = view.chunks.move_cause(*key);
                running.add(leader, &state.adding, view.bytes_to_copy(usage, *key, state, cause));
            }
        }
        running
    }

    /// Returns whether another move from `leader` to `receivers` may start. Its size does not matter, so that
    /// small moves cannot starve a large one.
    pub(super) fn allows(&self, leader: i32, receivers: &[i32]) -> bool {
        let can_send = !self.sent.get(&leader).is_some_and(Total::is_full);
        let can_receive = |id| !self.received.get(id).is_some_and(Total::is_full);
        receivers.is_empty() || can_send && receivers.iter().all(can_receive)
    }

    /// Counts a move that copies `bytes` from `leader` to each of `receivers`.
    pub(super) fn add(&mut self, leader: i32, receivers: &[i32], bytes: i64) {
        if receivers.is_empty() {
            return;
        }
        let sent = self.sent.entry(leader).or_default();
        sent.moves += 1;
        for id in receivers {
            sent.bytes = sent.bytes.saturating_add(bytes);
            let received = self.received.entry(*id).or_default();
            received.moves += 1;
            received.bytes = received.bytes.saturating_add(bytes);
        }
    }
}

impl Total {
    fn is_full(&self) -> bool {
        self.moves >= MAX_MOVES || self.moves >= MIN_MOVES && self.bytes >= MAX_BYTES
    }
}

impl ClusterView<'_> {
    /// Estimates the bytes that a new replica copies. Skipped history does not count, or long logs would still move
    /// only [`MIN_MOVES`] at a time. If the leader cannot skip it after all, the moves share the same throttle.
    pub(super) fn bytes_to_copy(
        &self,
        usage: &DiskUsage,
        key: PartitionKey,
        state: &PartitionState,
        cause: Option<MoveCause>,
    ) -> i64 {
        let size = usage.size(key, &state.original());
        if !cause.is_some_and(MoveCause::may_skip_history) || !self.skips_history(key.topic_id) {
            return size;
        }
        let (bytes_per_second, _) = usage.traffic(key, state.leader);
        size.min(bytes_per_second.saturating_mul(SHORTENED_LOG_KEEPS_MS / 1000))
    }

    /// Predicts from a topic's configs and the feature level whether its moves skip history. The leaders decide that.
    fn skips_history(&self, topic: Uuid) -> bool {
        let Some(object) = self.owners(topic).next() else { return false };
        let value = |name| {
            let row = topic_setting(name);
            row.map(|row| effective(row, &object.spec.config, &self.cluster.config)).unwrap_or_default()
        };
        let limit = |name| value(name).parse().unwrap_or(-1);
        self.brokers.values().all(|broker| broker.can_skip_history)
            && value("remote.storage.enable") == "true"
            && value("remote.log.copy.disable") == "false"
            && value("milena.replica.skip.history") != "never"
            && !value("cleanup.policy").contains("compact")
            && (may_shorten_log(limit("local.retention.ms"), limit("retention.ms"))
                || may_shorten_log(limit("local.retention.bytes"), limit("retention.bytes")))
    }
}
