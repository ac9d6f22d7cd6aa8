//! Decides how far a leader shortens its log, so that a new replica skips the records that the bucket has (safety
//! rule 25).

use milena_archive::tier::Policy;
use milena_cluster_protocol::features::SKIP_HISTORY_LEVEL;
use milena_control::cluster::{ClusterImage, OBJECT_STORAGE};
use milena_records::deletion::SHORTENED_LOG_KEEPS_MS;
use milena_replicas::{LogCopy, Partition, clock};
use milena_storage::clock::doubted_ms;
use tokio::task::block_in_place;
use tracing::{debug, info};

/// Chooses one offset per copy. A move's offset follows from its start time, so a new leader keeps the same 2 minutes.
#[derive(Default)]
pub(super) struct Shortener {
    chosen: Option<(LogCopy, i64)>,
}

impl Shortener {
    /// Adds the shortening to `policy`, if it would save a new replica any records now.
    pub(super) fn apply(&mut self, image: &ClusterImage, replica: &Partition, policy: &mut Policy) {
        let Some((copy, copied_to)) = replica.skippable_copy() else { return };
        if !policy.all_read_bucket
            || image.from_cache
            || image.features().level(OBJECT_STORAGE) < SKIP_HISTORY_LEVEL
        {
            return;
        }
        let Some(offset) = self.choose_offset(replica, copy).filter(|offset| copied_to < *offset) else {
            return;
        };
        // As on a filling disk, the records are uploaded without delay.
        let active = replica.reader().active_segment();
        if active.base_offset < offset {
            block_in_place(|| replica.seal_segment(active.base_offset));
        }
        policy.tier.copy_lag_ms = 0;
        policy.shorten_to = Some(offset);
    }

    fn choose_offset(&mut self, replica: &Partition, copy: LogCopy) -> Option<i64> {
        if let Some((_, offset)) = self.chosen.filter(|(known, _)| *known == copy) {
            return Some(offset);
        }
        let started_ms = match copy {
            LogCopy::Move { started_ms } => started_ms.min(clock::now_ms()),
            LogCopy::Rebuild(_) => clock::now_ms(),
        };
        let since_ms = started_ms.saturating_sub(doubted_ms()).saturating_sub(SHORTENED_LOG_KEEPS_MS);
        let offset = block_in_place(|| replica.first_batch_written_since(since_ms))
            .inspect_err(
                |error| debug!(partition = %replica.name(), %error, "cannot find the recent records"),
            )
            .ok()?;
        if offset > replica.reader().log_start_offset() {
            info!(partition = %replica.name(), offset, "a new replica may skip the records below this offset once the bucket has them");
        }
        self.chosen = Some((copy, offset));
        Some(offset)
    }
}
