//! Compaction in the bucket. The leader reads objects chunk by chunk and uploads the retained records as new
//! objects, without using disk space.
//!
//! Local logs are compacted too, but they keep their tombstones, because the older records that a tombstone
//! deletes may still be in the bucket.

use milena_storage::Compaction;
use tokio::sync::SemaphorePermit;
use tracing::{error, info};

use super::{
    ArchivedLog, Keeper, Policy, RestoreHold, TierError, keeper::delete_at_ms, plan, run_blocking,
    upload::Writer,
};
use crate::manifest::{Manifest, Segment};

/// Delay before the next compaction after a failure other than a bucket error, in milliseconds.
const PAUSE_AFTER_FAILURE_MS: i64 = 600_000;

impl Keeper {
    /// Compacts, or merges small segments, if that is due. Returns whether there may be more to do.
    pub(super) async fn rewrite(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let may_tier = policy.tier.copies() && self.local.remote().allows_tiering(self.leader_epoch);
        if !may_tier || !policy.all_read_bucket || policy.now_ms < self.clean_at_ms {
            return Ok(false);
        }
        let done = match policy.log.cleanup_compact {
            true => self.compact(policy).await,
            false => self.merge(policy).await,
        };
        if let Err(error @ (TierError::Damaged { .. } | TierError::Missing(_) | TierError::Local(_))) = &done
        {
            // The error is not propagated, so that uploads continue.
            error!(partition = %self.log.folder, %error, "failed to compact tiered segments; retrying in 10 minutes");
            self.clean_at_ms = policy.now_ms.saturating_add(PAUSE_AFTER_FAILURE_MS);
            return Ok(false);
        }
        done
    }

    async fn merge(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let (manifest, log) = (self.manifest()?, self.log.clone());
        let Some(group) = plan::segments_to_merge(&manifest, policy) else { return Ok(false) };
        let Some(_turn) = acquire_rewrite_permit(&log).await else { return Ok(true) };
        let merged = self.rewrite_group(None, &manifest, &group).await?;
        self.change(|next| merged.into_iter().for_each(|merged| next.replace(merged, delete_at_ms(policy))))
            .await?;
        Ok(true)
    }

    async fn compact(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let (manifest, log) = (self.manifest()?, self.log.clone());
        let hold = RestoreHold::on_compaction(&manifest, &policy.log, policy.now_ms);
        let (segments, cleaned_to) = match hold {
            Some(hold) => (hold.newer(&manifest), hold.end.max(self.newer_cleaned_to)),
            None => (manifest.segments.as_slice(), manifest.cleaned_to),
        };
        let (Some(sources), Some(limits)) =
            (plan::segments_to_clean(segments, cleaned_to, policy), &policy.cleaner)
        else {
            return Ok(false);
        };
        let Some(_turn) = acquire_rewrite_permit(&log).await else { return Ok(true) };
        let dirty = cleaned_to.max(manifest.start)..sources.last().map_or(0, |last| last.end);
        // Delete horizons are in wall-clock time. In trusted time, they would pass early once a jump is trusted.
        let now_ms = policy.now_ms.saturating_add(milena_storage::clock::doubted_ms());
        let compaction = Compaction::new(limits, dirty, policy.log.delete_retention_ms, now_ms);
        self.clean(compaction, &manifest, sources, hold.is_some(), policy).await?;
        let (bytes_before, bytes_after) = (manifest.bytes(), self.manifest()?.bytes());
        info!(partition = %log.folder, bytes_before, bytes_after, "segments compacted in the bucket");
        Ok(true)
    }

    /// Compacts `sources`. If they leave out restored records, tombstones stay and the manifest records no progress,
    /// so that a later run applies all newer keys to those records.
    async fn clean(
        &mut self,
        compaction: Compaction,
        manifest: &Manifest,
        sources: &[Segment],
        skips_restored: bool,
        policy: &Policy,
    ) -> Result<(), TierError> {
        let mut compaction = compaction.keeping_tombstones(skips_restored);
        let first_dirty = compaction.end();
        self.collect_keys(&mut compaction, manifest, sources).await?;
        let end = compaction.end();
        if end == first_dirty {
            let reason = "log.cleaner.dedupe.buffer.size is too small for the keys of one batch";
            return Err(TierError::Local(reason.to_owned()));
        }
        let sources =
            sources.get(..sources.partition_point(|segment| segment.start < end)).unwrap_or_default();
        let groups = plan::group_to_clean(sources, policy.log.segment_bytes.into());
        // Replace the groups of segments one by one, oldest first, so that no tombstone is removed before the
        // value that it deletes.
        for (number, group) in groups.iter().enumerate() {
            let cleaned = self.rewrite_group(Some(&mut compaction), manifest, group).await?;
            self.change(|next| {
                cleaned.into_iter().for_each(|cleaned| next.replace(cleaned, delete_at_ms(policy)));
                if number + 1 == groups.len() && !skips_restored {
                    next.cleaned_to = end;
                }
            })
            .await?;
        }
        self.newer_cleaned_to = end;
        Ok(())
    }

    /// Runs the first pass of compaction, which finds the newest offset of each key until the key map is
    /// full.
    async fn collect_keys(
        &self,
        compaction: &mut Compaction,
        manifest: &Manifest,
        sources: &[Segment],
    ) -> Result<(), TierError> {
        let first_dirty = compaction.end();
        for segment in
            sources.get(sources.partition_point(|segment| segment.end <= first_dirty)..).unwrap_or_default()
        {
            let (object, index) = self.log.open(manifest, segment).await?;
            for chunk in object.chunks(&index, first_dirty) {
                let batches = self.log.archive.read_served(&object, chunk, first_dirty).await?;
                if !run_blocking(|| compaction.collect_keys(&batches, &index.aborted))
                    .map_err(|error| object.damaged(error))?
                {
                    return Ok(());
                }
            }
            compaction.mark_keys_collected_to(segment.end);
        }
        Ok(())
    }

    /// Rewrites a group of segments as one object, and compacts the records if `compaction` is given. Returns
    /// `None` if the result would equal the input. To avoid a needless upload, a single segment is only
    /// uploaded once compaction has changed something in it.
    pub(super) async fn rewrite_group(
        &self,
        mut compaction: Option<&mut Compaction>,
        manifest: &Manifest,
        group: &[Segment],
    ) -> Result<Option<Segment>, TierError> {
        let (Some(first), Some(last)) = (group.first(), group.last()) else { return Ok(None) };
        let (log, archive) = (&*self.log, &self.log.archive);
        let begin = || Writer::new(log, first.start, self.leader_epoch);
        let (mut writer, mut aborted) = ((group.len() > 1 || compaction.is_none()).then(begin), Vec::new());
        for segment in group {
            let (object, index) = log.open(manifest, segment).await?;
            // Without compaction, the segments' aborted records are copied too, so the new object needs their
            // lists of aborted transactions. A compacted object needs no list, because compaction removes all
            // aborted records.
            if compaction.is_none() {
                aborted.extend_from_slice(&index.aborted);
            }
            let chunks = object.chunks(&index, manifest.start);
            for (number, chunk) in chunks.iter().enumerate() {
                let batches = archive.read_served(&object, chunk, manifest.start).await?;
                let filter = |compaction: &mut &mut Compaction| {
                    run_blocking(|| compaction.filter(&batches, &index.aborted, last.end))
                };
                let left = compaction.as_mut().map_or(Ok(None), filter);
                let left = left.map_err(|error| object.damaged(error))?;
                if writer.is_none() && left.is_some() {
                    let begun = writer.insert(begin());
                    for unchanged in chunks.get(..number).unwrap_or_default() {
                        begun.add(archive.read_served(&object, unchanged, manifest.start).await?).await?;
                    }
                }
                if let Some(writer) = &mut writer {
                    writer.add(left.map_or(batches, Into::into)).await?;
                }
            }
        }
        let Some(mut writer) = writer else { return Ok(None) };
        aborted.sort_by_key(|one| (one.last_offset, one.first_offset));
        aborted.dedup_by_key(|one| one.last_offset);
        writer.index.aborted = aborted;
        let later =
            manifest.epochs.iter().copied().filter(|(_, start)| (first.start + 1..last.end).contains(start));
        writer.index.epochs = manifest
            .epoch_at(first.start)
            .map(|epoch| (epoch, first.start))
            .into_iter()
            .chain(later)
            .collect();
        let producers = archive.read_producers(&archive.object(log.folder, manifest, last)?).await?;
        let cleaned = writer.finish(last.end, &producers, last.copied_ms).await;
        archive.counters.copy.count(&cleaned, |segment| segment.bytes);
        cleaned.map(Some)
    }
}

/// Waits for this partition's turn to compact or merge segments, which only one partition per broker may do
/// at a time. Returns `None` if other tiering work comes up for the partition first, so that its uploads are
/// not delayed.
async fn acquire_rewrite_permit(log: &ArchivedLog) -> Option<SemaphorePermit<'_>> {
    tokio::select! {
        biased;
        turn = log.archive.cleaner.acquire() => turn.ok(),
        () = log.until_work() => None,
    }
}
