//! Partitions that were restored from another cluster's restore point. Such a partition serves reads
//! immediately, from the objects in the other cluster's bucket prefix. It copies those objects to its own
//! prefix in the background, because the other cluster deletes them when the restore point expires.

use tracing::{error, info};

use super::{Keeper, Policy, TierError, keeper::delete_at_ms};
use crate::manifest::{RestoredRecords, Segment};

impl Keeper {
    /// Starts the retention period of the restored records. The policy has neither retention nor compaction
    /// until the cluster's restore is complete.
    pub(super) async fn record_completed_restore(&mut self, policy: &Policy) -> Result<(), TierError> {
        let is_complete = policy.log.cleanup_delete || policy.log.cleanup_compact;
        match self.manifest()?.restored {
            Some(RestoredRecords { end, completed_ms: None, .. }) if is_complete => {
                let (completed_ms, retention_bytes) = (Some(policy.now_ms), policy.log.retention_bytes);
                self.change(|next| {
                    next.restored = Some(RestoredRecords { end, completed_ms, retention_bytes })
                })
                .await
            }
            _ => Ok(()),
        }
    }

    /// If this cluster was restored or copied from another cluster, copies one of that cluster's objects to
    /// this cluster's bucket prefix. Returns whether more objects may be left to copy.
    pub(super) async fn copy_borrowed(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let manifest = self.manifest()?;
        // A restored cluster copies every object. A disposable cluster (`--copy-of`) keeps reading most
        // records through the original cluster's manifest, so it copies only the objects whose records may be
        // missing from that manifest. Those are the segments of compacted topics, and the objects that were
        // uploaded only for a restore point.
        let is_due = |segment: &&Segment| {
            segment.origin.is_some()
                && segment.start < self.borrowed_below
                && (policy.copies_borrowed || policy.log.cleanup_compact || segment.id.is_tail)
        };
        // Copy the newest objects first. Fewer of the original cluster's restore points refer to them, so
        // they are the most likely to be deleted.
        let due = manifest.segments.iter().rfind(is_due).copied();
        let Some(segment) = due.filter(|_| policy.tier.copies()) else { return Ok(false) };
        let log = self.log.clone();
        let copied = {
            let _turn = log.archive.copiers.acquire().await;
            self.rewrite_group(None, &manifest, &[segment]).await
        };
        match copied {
            Ok(Some(own)) => self.change(|next| next.replace(own, delete_at_ms(policy))).await?,
            Ok(None) => return Ok(false),
            Err(error @ (TierError::Missing(_) | TierError::Damaged { .. })) => {
                error!(
                    partition = %log.folder, from = segment.start, to = segment.end, %error,
                    "failed to copy a restored segment from the original cluster's prefix; skipping it"
                );
                self.borrowed_below = segment.start;
            }
            Err(error) => return Err(error),
        }
        if self.manifest()?.segments.iter().all(|segment| segment.origin.is_none()) {
            info!(partition = %log.folder, "all restored records are copied to this cluster's prefix");
        }
        Ok(true)
    }
}
