//! Compares a leader's log with the records in the bucket, after this cluster has taken the bucket prefix
//! over from another copy of the cluster (safety rule 22).
//!
//! Two copies of a cluster count leader epochs independently, so they can write different records at the same
//! offset in the same epoch. Only a comparison of the batches shows where their logs diverge.

use std::ops::Range;

use milena_records::{Batches, deletion};
use milena_storage::LogReader;

use super::{CHUNK_BYTES, Keeper, Policy, TierError, lineage::Lineage, run_blocking};
use crate::manifest::Manifest;

impl Keeper {
    /// Determines whether the local log diverges from the bucket by comparing their batches. `log` is the
    /// local log's offset range. `by_epochs` is the result of comparing only leader epochs. It can be wrong
    /// if this cluster took over the bucket prefix from another copy of the cluster, which counted its epochs
    /// independently.
    pub(super) async fn compare_records(
        &self,
        manifest: &Manifest,
        log: Range<i64>,
        by_epochs: Lineage,
        policy: &Policy,
    ) -> Result<Lineage, TierError> {
        let end = match by_epochs {
            Lineage::DiffersFrom(offset) => offset,
            Lineage::Same | Lineage::Behind => log.end,
        };
        let (start, end) = (log.start.max(manifest.start), end.min(manifest.end()));
        if end <= log.start {
            return Ok(by_epochs);
        }
        if manifest.segments.is_empty() {
            return Ok(Lineage::DiffersFrom(log.start));
        }
        if end <= start {
            let may_drop_log = run_blocking(|| has_expired(&self.local.reader(), policy))?;
            return match by_epochs {
                Lineage::Same | Lineage::Behind if !may_drop_log => Err(self.irreconcilable_error(
                    "the bucket's records start after the end of the local log",
                    "move the manifest's folder out of the prefix",
                )),
                _ => Ok(by_epochs),
            };
        }
        if policy.log.cleanup_compact {
            // Compare only the batch at the end of the range that the log and the bucket share. They may have
            // compacted earlier batches differently, so a difference there does not prove divergence.
            if self.matching_end(manifest, end - 1..end).await? >= end {
                return Ok(by_epochs);
            }
            let log_replaces_bucket = manifest.cleaned_to <= log.start && log.end >= manifest.end();
            return match log_replaces_bucket {
                true => Ok(Lineage::DiffersFrom(log.start)),
                false => Err(self.irreconcilable_error(
                    "their records differ, and compaction has made it impossible to find where they diverge",
                    "set cleanup.policy=delete and retention.ms=-1 until the partition recovers",
                )),
            };
        }
        Ok(match self.matching_end(manifest, start..end).await? {
            offset if offset >= end => by_epochs,
            offset if offset == start => Lineage::DiffersFrom(log.start),
            offset => Lineage::DiffersFrom(offset),
        })
    }

    /// Returns the offset up to which the log and the bucket have the same batches, starting at `offsets.start`.
    async fn matching_end(&self, manifest: &Manifest, offsets: Range<i64>) -> Result<i64, TierError> {
        let (reader, mut next) = (self.local.reader(), offsets.start);
        let mut from = next;
        while let Some(segment) = self.log.segment_at(manifest, from).await? {
            from = segment.end;
            let (object, index) = self.log.open(manifest, &segment).await?;
            for chunk in object.chunks(&index, next) {
                let stored = self.log.archive.read_served(&object, chunk, next).await?;
                next = run_blocking(|| match_batches(&reader, &stored, next..offsets.end))?;
                if next >= offsets.end || next < chunk.end.min(segment.end) {
                    return Ok(next);
                }
            }
        }
        Ok(next)
    }

    fn irreconcilable_error(&self, cause: &str, remedy: &str) -> TierError {
        TierError::Local(format!(
            "after this cluster took over the bucket prefix, the local log cannot be reconciled with {}, because {cause}. \
             The log and the bucket stay unchanged. To use the bucket's records, restore a new cluster from a restore point \
             before the takeover. To use the log's records instead, {remedy}",
            self.log.folder.manifest()
        ))
    }
}

/// Compares the local log with the batches `stored`, which were read from the bucket, starting at
/// `offsets.start`. Returns the offset up to which they match.
fn match_batches(reader: &LogReader, stored: &[u8], offsets: Range<i64>) -> Result<i64, TierError> {
    let mut stored = Batches::new(stored).map_while(Result::ok).peekable();
    let mut next = offsets.start;
    while next < offsets.end && stored.peek().is_some() {
        let (from, local) = (next, reader.read(next, CHUNK_BYTES, i64::MAX, true)?.bytes);
        for (own, other) in Batches::new(&local).map_while(Result::ok).zip(stored.by_ref()) {
            if (own.header.base_offset, own.header.crc) != (other.header.base_offset, other.header.crc) {
                return Ok(next);
            }
            next = own.header.next_offset();
        }
        if next == from {
            break;
        }
    }
    Ok(next)
}

/// Returns whether every record of the log is older than `retention.ms`.
fn has_expired(reader: &LogReader, policy: &Policy) -> Result<bool, TierError> {
    if !policy.log.cleanup_delete || policy.log.retention_ms < 0 {
        return Ok(false);
    }
    let sealed = reader.sealed_segments(reader.log_start_offset(), i64::MAX)?;
    let newest_ms = sealed.iter().map(|segment| segment.newest_ms).chain(reader.newest_active_ms()?).max();
    Ok(newest_ms
        .is_none_or(|newest_ms| deletion::may_expire(newest_ms, policy.log.retention_ms, policy.now_ms)))
}
