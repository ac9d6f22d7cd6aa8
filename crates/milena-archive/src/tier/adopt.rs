//! Lets the manifest adopt the objects of restore points, so that a busy partition uploads each record once
//! (safety rule 23).
//!
//! A restore point uploads such a partition's decided records as ordinary segment objects. When their local
//! segment is due, the keeper adds those objects to the manifest and uploads only the records between them.

use std::ops::Range;

use super::{Keeper, Policy, TierError, to_u64};
use crate::manifest::Segment;

/// Minimum size of the records that are worth their own entry in the manifest, in bytes.
const MIN_ADOPTED_BYTES: u64 = 256 << 10;
/// Minimum size of those records per object that the partition already has, in bytes. Each adopted object
/// causes about 4 rewrites of the manifest or `restore-points.json`, which take 250 bytes per object.
const BYTES_PER_LISTED_OBJECT: u64 = 4 << 10;
/// Maximum number of objects that count for a paged manifest, whose rewrites do not grow. It puts the threshold at
/// 1 MiB, from which a restore point uploads an object of the partition's own anyway.
const MAX_PAGED_OBJECTS: u64 = 256;
/// Records that fill `1 / SEGMENT_DIVISOR` of `segment.bytes` are always worth an entry.
const SEGMENT_DIVISOR: u64 = 4;

/// Returns how many bytes a restore point must upload for the partition to count as busy, given its number
/// of objects. For less, a second upload is cheaper than a longer manifest.
fn busy_bytes(policy: &Policy, objects: u64) -> Option<u64> {
    let by_objects = objects.saturating_mul(BYTES_PER_LISTED_OBJECT).max(MIN_ADOPTED_BYTES);
    // A cluster copy (`--copy-of`) expects the manifest to have the records of a segment object by the time
    // that the object is deleted. With `remote.copy.lag.ms`, the manifest may not.
    (policy.tier.copies() && policy.tier.copy_lag_ms == 0)
        .then(|| by_objects.min(u64::from(policy.log.segment_bytes) / SEGMENT_DIVISOR))
}

/// The next step in tiering a local segment.
pub(super) enum CopyStep {
    /// Add these adjacent objects to the manifest.
    Adopt(Vec<Segment>),
    /// Upload the records below this offset.
    UploadTo(i64),
}

impl Keeper {
    /// Tells restore points from which size on they upload segment objects, and returns that size in bytes.
    pub(super) fn update_busy_bytes(&self, policy: &Policy) -> Result<Option<u64>, TierError> {
        let manifest = self.manifest()?;
        let objects = manifest.segment_count().max(to_u64(self.log.pins.history_len()));
        let bytes =
            busy_bytes(policy, if manifest.is_paged() { objects.min(MAX_PAGED_OBJECTS) } else { objects });
        *self.log.pins.busy_bytes.lock() = bytes;
        Ok(bytes)
    }

    /// Decides how the first of `offsets` get into the manifest.
    pub(super) fn next_copy_step(&mut self, offsets: Range<i64>) -> Result<CopyStep, TierError> {
        let mut objects = self.log.saved_segments(&*self.local, self.leader_epoch);
        let manifest = self.manifest()?;
        let known = manifest.known_objects();
        objects.retain(|one| !manifest.retired_pages.iter().any(|(page, _)| page.may_list(&[one.id])));
        let start = offsets.start.max(self.adopted_to);
        objects.retain(|one| one.start >= start && one.end <= offsets.end && !known.contains(&one.id));
        let adjacent = objects.chunk_by(|one, next| one.end == next.start).next().unwrap_or_default();
        let (Some(first), Some(last)) = (adjacent.first(), adjacent.last()) else {
            return Ok(CopyStep::UploadTo(offsets.end));
        };
        if first.start > offsets.start {
            return Ok(CopyStep::UploadTo(first.start));
        }
        self.adopted_to = last.end;
        for object in adjacent {
            self.log.archive.counters.copy.count(&Ok::<_, ()>(object), |object| object.bytes);
        }
        Ok(CopyStep::Adopt(adjacent.to_vec()))
    }
}
