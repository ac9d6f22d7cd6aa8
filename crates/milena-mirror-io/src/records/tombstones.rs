//! Blocks the cutover of a compacted topic that may have missed tombstones, because deleted keys would reappear.

use milena_crds::mirror::Blocker;
use milena_mirror::records::{LocalLog as _, first_gap};
use milena_reasons::Reason;
use milena_records::BatchHeader;
use milena_replicas::clock::now_ms;
use tracing::warn;

use super::{
    monotonic_ms,
    slot::{ReplicaLog, Slot},
};

impl Slot {
    /// Checks whether the source cluster may have compacted away tombstones before they were mirrored, and if
    /// so marks the partition. `records` are the fetched batches, which continue the local log at `log_end`.
    /// Call this before the fetch response updates the partition's lag.
    ///
    /// A removed tombstone leaves a gap in the offsets. The source keeps tombstones for
    /// `delete.retention.ms`, so a gap is suspicious only if the mirror has been behind for longer than that.
    pub(crate) fn check_tombstones(&self, records: &[u8], log_end: i64) {
        let config = self.replica.config();
        if !config.log.cleanup_compact {
            return;
        }
        let known = {
            let status = self.status.lock();
            status.lag.complete_at(status.last_response_time()).or(status.resumed_from)
        };
        let complete_at = known.unwrap_or_else(|| self.estimate_complete_at(log_end));
        let is_late = monotonic_ms().saturating_sub(complete_at) > config.log.delete_retention_ms;
        // A missed tombstone matters only if the local log is not empty, because otherwise there is no value
        // that it would have deleted.
        if is_late
            && log_end > ReplicaLog(&self.replica).start()
            && let Some(offset) = first_gap(records, log_end)
            && !std::mem::replace(&mut self.status.lock().has_missed_tombstones, true)
        {
            warn!(partition = %self.replica.name(), offset, "the source may have removed tombstones before they were mirrored");
        }
    }

    /// Estimates when this partition was last caught up with the source, from the timestamp of the newest
    /// local batch. This is for a newly elected leader, which has not measured the lag itself yet.
    fn estimate_complete_at(&self, log_end: i64) -> i64 {
        let log = ReplicaLog(&self.replica);
        let newest = (log_end > log.start()).then(|| log.batch_at(log_end.saturating_sub(1)).ok()).flatten();
        let header = newest.and_then(|bytes| BatchHeader::parse(&bytes).ok());
        let age_ms = header.map_or(0, |header| now_ms().saturating_sub(header.max_timestamp).max(0));
        *self.status.lock().resumed_from.insert(monotonic_ms().saturating_sub(age_ms))
    }

    /// Returns the blocker for a partition that may have missed tombstones.
    pub(crate) fn missed_tombstones_blocker(&self) -> Blocker {
        let message = "The mirror fell behind by more than delete.retention.ms and the source compacted the topic, so deleted keys \
                       may still exist here: delete the KafkaTopic here to copy the topic again";
        let blocker = Blocker::new(
            Reason::TombstonesMissed.as_str(),
            &format!("topic/{}", self.replica.topic),
            message.to_owned(),
        );
        Blocker { topic_id: Some(self.replica.topic_id), ..blocker }
    }
}
