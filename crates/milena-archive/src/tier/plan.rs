//! Pure decisions: when to upload, delete, compact and repair.

use std::ops::Range;

use milena_records::{RetentionHistory, deletion};
use milena_storage::{CleanerLimits, LogConfig, SealedSegment, TierConfig, clock::trusted_timestamp_ms};

use super::{RemoteTracker, RestoreHold};
use crate::{
    layout::PartitionFolder,
    manifest::{Manifest, Segment},
    pages::PageRef,
};

pub(super) const DAY_MS: i64 = 86_400_000;
/// Time for which segment objects are kept in the bucket after their records were found to differ from the
/// leader's log, in milliseconds. It lets an administrator inspect them before they are deleted.
pub(super) const OVERWRITTEN_RETENTION_MS: i64 = 7 * DAY_MS;
/// Minimum number of small segments that is worth merging.
const MIN_SEGMENTS_TO_MERGE: usize = 8;
/// Maximum size of a merged segment, in bytes.
const MERGED_BYTES: u64 = 64 << 20;

/// The configuration and the current time for one pass of a partition's tiering work
/// ([`Keeper::run_round`](super::Keeper::run_round)).
#[derive(Clone, Debug)]
pub struct Policy {
    /// The topic's retention and compaction config.
    pub log: LogConfig,
    /// The topic's tiered storage config.
    pub tier: TierConfig,
    /// Whether readers may depend on the bucket, which every potential leader must be able to read (rule 18).
    /// If not, uploaded records stay on disk, and no segment in the bucket is compacted or merged.
    pub all_read_bucket: bool,
    /// The offset below which local records are deleted early, so that a new replica can skip them (rule 25).
    pub shorten_to: Option<i64>,
    /// Delay between the removal of an object from the manifest and its deletion, in milliseconds.
    pub delete_delay_ms: i64,
    /// How long restore points are kept, in milliseconds. Segments that were uploaded within this time are
    /// not merged, because a point-in-time restore selects segments by their individual upload times.
    pub moments_ms: i64,
    /// Whether to copy the segments that this cluster reads from another cluster's bucket prefix into its own
    /// prefix. A restored cluster does that, but a disposable copy (`--copy-of`) does not.
    pub copies_borrowed: bool,
    /// Resource limits for compaction; `None` if the cleaner is disabled.
    pub cleaner: Option<CleanerLimits>,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// Returns the earliest deletion time of an object that leaves the manifest now.
pub(super) fn delete_at_ms(policy: &Policy) -> i64 {
    policy.now_ms.saturating_add(policy.delete_delay_ms)
}

/// Sealed segments that are not in the bucket yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Number of segments that wait for upload.
    pub segments: u64,
    /// Total size of the segments that wait for upload, in bytes.
    pub bytes: u64,
    /// Time for which the oldest segment has been due for upload, in milliseconds. It is 0 while
    /// `remote.copy.lag.ms` or `remote.copy.lag.bytes` delays the upload.
    pub waited_ms: i64,
}

impl Backlog {
    /// Computes the backlog of the `waiting` segments, which are followed by `active_bytes` in the active
    /// segment.
    pub fn of(waiting: &[SealedSegment], active_bytes: u64, tier: &TierConfig, now_ms: i64) -> Backlog {
        let due = next_to_copy(waiting, active_bytes, i64::MAX, tier, now_ms);
        // `remote.copy.lag.ms` delays the upload on purpose, so that time does not count toward `waited_ms`.
        let delay_ms = tier.copy_lag_ms.max(0);
        let waited =
            |first: SealedSegment| now_ms.saturating_sub(first.written_ms).saturating_sub(delay_ms).max(0);
        Backlog {
            segments: super::to_u64(waiting.len()),
            bytes: bytes_of(waiting),
            waited_ms: due.map_or(0, waited),
        }
    }
}

fn bytes_of(segments: &[SealedSegment]) -> u64 {
    segments.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add)
}

/// Returns the oldest segment that waits for upload, if it is due: it is below the last stable offset (rule
/// 17), and `remote.copy.lag.ms` or `remote.copy.lag.bytes` is reached (KIP-1241).
pub(super) fn next_to_copy(
    waiting: &[SealedSegment],
    active_bytes: u64,
    stable_end: i64,
    tier: &TierConfig,
    now_ms: i64,
) -> Option<SealedSegment> {
    let (first, later) = waiting.split_first()?;
    let behind = bytes_of(later).saturating_add(active_bytes);
    let is_old = tier.copy_lag_ms == 0
        || (tier.copy_lag_ms > 0 && now_ms.saturating_sub(first.newest_ms) >= tier.copy_lag_ms);
    let is_far = u64::try_from(tier.copy_lag_bytes).is_ok_and(|lag| behind >= lag);
    let has_no_limit = tier.copy_lag_ms < 0 && tier.copy_lag_bytes < 0;
    (first.end <= stable_end && (is_old || is_far || has_no_limit)).then_some(*first)
}

/// Returns how many leading `segments`, given as timestamp and size, exceed the retention of a log of size
/// `bytes`. As in Kafka, only whole segments are deleted, and deletion by size leaves at least `limit_bytes`.
fn count_beyond_retention(
    segments: impl Iterator<Item = (i64, u64)>,
    mut bytes: u64,
    (limit_ms, limit_bytes): (i64, i64),
    now_ms: i64,
) -> usize {
    let goes = |(newest_ms, size): &(i64, u64)| {
        bytes = bytes.saturating_sub(*size);
        deletion::may_expire(*newest_ms, limit_ms, now_ms) || deletion::may_trim(bytes, limit_bytes)
    };
    segments.take_while(goes).count()
}

/// Returns the retention to record for an uploaded segment that ends at `end`: the current one, or a longer one
/// under which the leader's log got the records. `local` is that log's history, read after the upload.
pub(super) fn retention_at_upload(end: i64, local: &RetentionHistory, policy: &Policy) -> i64 {
    // The policy may predate a lowering, and has no limit while a mirror or a restore suspends retention.
    let current_ms = policy.log.retention_limit_ms().min(local.latest().unwrap_or(i64::MAX));
    current_ms.max(local.earlier(end).unwrap_or(0))
}

/// Returns the log start offset according to `retention.ms` and `retention.bytes`. The size includes the
/// bucket and the bytes not yet uploaded. A page that is not loaded expires only as a whole.
pub(super) fn start_by_retention(
    manifest: &Manifest,
    local: &RetentionHistory,
    uncopied_bytes: u64,
    policy: &Policy,
) -> i64 {
    if !policy.log.cleanup_delete {
        return manifest.start;
    }
    let outline = manifest.outline();
    let segments = outline.iter().map(|segment| {
        let stored_ms = manifest.restored_ms(segment).unwrap_or(segment.copied_ms);
        let retention_ms = manifest.backfill_retention_ms(segment, &policy.log, local);
        (trusted_timestamp_ms(manifest.retention_start_ms(segment, retention_ms), stored_ms), segment.bytes)
    });
    let is_held = RestoreHold::on_size(manifest, uncopied_bytes, &policy.log, policy.now_ms).is_some();
    let limits = (policy.log.retention_ms, if is_held { -1 } else { policy.log.retention_bytes });
    let gone = count_beyond_retention(
        segments,
        manifest.bytes().saturating_add(uncopied_bytes),
        limits,
        policy.now_ms,
    );
    outline.iter().take(gone).next_back().map_or(manifest.start, |last| last.end)
}

/// The change to the manifest that retention and DeleteRecords need.
pub(super) enum Expiry {
    Keep,
    /// Removes the records below this offset.
    RaiseStart(i64),
    /// Writes the first manifest although it is empty. Otherwise an earlier leader could still write the first
    /// manifest, and its segments would bring deleted records back.
    FenceEarlierLeaders,
}

/// Decides how the manifest follows deletions. `retained_from` is the start offset according to retention,
/// `requested` is the offset of a pending DeleteRecords request or 0, and `log` is the local log's offset range.
pub(super) fn expiry(
    manifest: &Manifest,
    is_stored: bool,
    retained_from: i64,
    requested: i64,
    log: Range<i64>,
    remote: RemoteTracker,
    policy: &Policy,
) -> Expiry {
    let is_untiered = !policy.tier.enabled && manifest.segments.is_empty() && !remote.is_present();
    // Apply retention to the manifest only as far as the local log has been deleted. That deletion stops at the
    // high watermark, which can lag on a new leader.
    let start = retained_from.min(log.start).max(requested.min(log.end));
    if is_untiered {
        Expiry::Keep
    } else if start > manifest.start {
        Expiry::RaiseStart(start)
    } else if requested > 0 && !is_stored {
        Expiry::FenceEarlierLeaders
    } else {
        Expiry::Keep
    }
}

/// Returns the offset below which local records may be deleted. It is never beyond the manifest's end, so
/// that only uploaded records are deleted (safety rule 18).
pub(super) fn local_start(
    manifest: &Manifest,
    sealed: &[SealedSegment],
    active_bytes: u64,
    policy: &Policy,
) -> i64 {
    if !may_drop_local(manifest, policy) {
        return manifest.start;
    }
    let copied = || sealed.iter().take_while(|segment| segment.end <= manifest.end());
    let limits = (policy.tier.local_retention_ms, policy.tier.local_retention_bytes);
    let bytes = bytes_of(sealed).saturating_add(active_bytes);
    let gone =
        count_beyond_retention(copied().map(|one| (one.newest_ms, one.bytes)), bytes, limits, policy.now_ms);
    let by_retention = copied().take(gone).last().map_or(0, |last| last.end);
    // Once an offset range has been compacted in the bucket, delete it locally too, regardless of local
    // retention. Otherwise consumers would read that range from the local segments, which still have the
    // tombstones that compaction has removed from the bucket.
    by_retention.max(manifest.cleaned_to.min(manifest.end())).max(manifest.start)
}

/// Returns the offset below which local records may be deleted for a new replica, if the policy asks for that.
pub(super) fn shortened_start(manifest: &Manifest, policy: &Policy) -> Option<i64> {
    if !may_drop_local(manifest, policy) {
        return None;
    }
    Some(deletion::shortened_log_start(policy.shorten_to?, manifest.end()))
}

fn may_drop_local(manifest: &Manifest, policy: &Policy) -> bool {
    policy.tier.copies() && policy.all_read_bucket && !manifest.has_partial_baseline()
}

/// Returns whether `min.compaction.lag.ms` protects a segment.
pub(super) fn is_young(segment: &Segment, policy: &Policy) -> bool {
    let lag_ms = policy.log.min_compaction_lag_ms;
    lag_ms > 0
        && trusted_timestamp_ms(segment.newest_ms, segment.copied_ms) > policy.now_ms.saturating_sub(lag_ms)
}

/// Returns the leading segments to compact, if compaction is due by the same criteria as for a local log.
pub(super) fn segments_to_clean<'a>(
    segments: &'a [Segment],
    cleaned_to: i64,
    policy: &Policy,
) -> Option<&'a [Segment]> {
    let Policy { log, now_ms, .. } = policy;
    let is_dirty = |segment: &Segment| segment.end > cleaned_to;
    let count =
        segments.iter().take_while(|segment| !(is_dirty(segment) && is_young(segment, policy))).count();
    let sources = segments.get(..count).filter(|_| log.cleanup_compact)?;
    let oldest = sources.iter().find(|segment| is_dirty(segment))?;
    let bytes = |segment: &Segment| u128::from(segment.bytes);
    let dirty: u128 = sources.iter().filter(|segment| is_dirty(segment)).map(bytes).sum();
    let all: u128 = sources.iter().map(bytes).sum();
    let oldest_ms = trusted_timestamp_ms(oldest.timestamp_ms(), oldest.copied_ms);
    let is_overdue = now_ms.saturating_sub(oldest_ms) > log.max_compaction_lag_ms;
    (is_overdue || dirty * 1_000_000 > all * u128::from(log.min_cleanable_dirty_millionths))
        .then_some(sources)
}

/// Groups adjacent segments up to a total size of `segment_bytes`.
pub(super) fn group_to_clean(sources: &[Segment], segment_bytes: u64) -> Vec<Vec<Segment>> {
    let (mut groups, mut bytes) = (Vec::<Vec<Segment>>::new(), 0u64);
    for segment in sources {
        bytes = bytes.saturating_add(segment.bytes);
        match groups.last_mut() {
            Some(group) if bytes <= segment_bytes => group.push(*segment),
            _ => {
                bytes = segment.bytes;
                groups.push(vec![*segment]);
            }
        }
    }
    groups
}

/// Returns the number of the time window in which a segment was uploaded, if that window is old enough to merge.
pub(super) fn merge_window(copied_ms: i64, span_ms: i64, policy: &Policy) -> Option<i64> {
    let window = |time_ms: i64| time_ms.div_euclid(span_ms.clamp(1, DAY_MS));
    let settled = window(policy.now_ms.saturating_sub(policy.moments_ms.max(DAY_MS)));
    Some(window(copied_ms)).filter(|window| *window < settled)
}

/// Returns the oldest group of small adjacent segments that should be merged into one object. Without
/// merging, the manifest of a low-traffic partition would grow without bound, because it gets a new segment
/// every few minutes.
///
/// Segments are grouped only if they were uploaded in the same time window. A window lasts `segment.ms`, but
/// at most one day.
pub(super) fn segments_to_merge(
    segments: &[Segment],
    manifest: &Manifest,
    local: &RetentionHistory,
    policy: &Policy,
) -> Option<Vec<Segment>> {
    let Policy { log, now_ms, .. } = policy;
    let retention_ms = |one: &Segment| manifest.backfill_retention_ms(one, log, local);
    let period = |copied_ms: i64| merge_window(copied_ms, log.segment_ms, policy);
    // Do not merge segments that retention will delete within 2 days. Also skip compacted topics, because
    // compaction merges their segments anyway.
    let expiring_ms = match log.cleanup_delete && log.retention_ms >= 0 {
        true => now_ms.saturating_sub(log.retention_ms).saturating_add(2 * DAY_MS),
        false => i64::MIN,
    };
    let may_merge = |one: &Segment| {
        !log.cleanup_compact
            && one.origin.is_none()
            && period(one.copied_ms).is_some()
            && one.retention_start_ms(retention_ms(one)) > expiring_ms
    };
    // Merged with newer records, a backfill would age from their timestamps.
    let kind = |one: &Segment| {
        (period(one.copied_ms), deletion::is_backfill(one.timestamp_ms(), one.copied_ms, retention_ms(one)))
    };
    let is_alike =
        |one: &Segment, next: &Segment| may_merge(one) && may_merge(next) && kind(one) == kind(next);
    let runs = segments.chunk_by(is_alike).filter(|run| run.len() >= MIN_SEGMENTS_TO_MERGE);
    let mut groups = runs.flat_map(|run| group_to_clean(run, MERGED_BYTES.min(log.segment_bytes.into())));
    groups.find(|group| group.len() >= MIN_SEGMENTS_TO_MERGE)
}

/// Restarts the initial upload of a compacted partition that an earlier leader left unfinished. To do so, it
/// removes that leader's segments from the manifest, so that the new leader uploads its own. `log` is the new
/// leader's offset range.
///
/// One replica must do the whole initial upload, because replicas may have dropped different tombstones
/// (safety rule 18).
pub(super) fn restart_baseline(
    manifest: &mut Manifest,
    log: Range<i64>,
    is_behind: bool,
    epoch_at: impl Fn(i64) -> Option<i32>,
    delete_at_ms: i64,
) {
    manifest.baseline_end = Some(if is_behind { manifest.end() } else { log.end });
    if is_behind {
        // The local log is behind the manifest, so keep the uploaded segments: they have records that
        // the log lacks. The leader is about to discard its local log and continue at the manifest's end
        // offset.
        return;
    }
    restart_upload(manifest, log.start, epoch_at, delete_at_ms);
}

/// Removes the records at and after `from` from the manifest, so that the leader uploads them again.
pub(super) fn restart_upload(
    manifest: &mut Manifest,
    from: i64,
    epoch_at: impl Fn(i64) -> Option<i32>,
    delete_at_ms: i64,
) {
    manifest.cut(from.max(manifest.start), delete_at_ms);
    if let Some(epoch) = epoch_at(manifest.start - 1).filter(|_| manifest.segments.is_empty()) {
        // The manifest has no segments left, so store the leader epoch of the last record below its start
        // offset. A future leader that still has that record compares the epochs to see that its log does not
        // diverge from the manifest.
        manifest.epochs = vec![(epoch, manifest.start)];
    }
}

/// The response to objects that are missing from the bucket (safety rule 25).
pub(super) struct Repair {
    /// The offset after the last record that is neither in the bucket nor on disk, or 0.
    pub(super) missing_end: i64,
    /// The name of the first missing object with records on disk, and the offset from which to upload again.
    pub(super) restart: Option<(String, i64)>,
}

/// Decides which records of the `missing` segments and the `lost_pages` can be uploaded again.
pub(super) fn repair(
    folder: PartitionFolder,
    missing: &[Segment],
    lost_pages: &[PageRef],
    mut local_start: i64,
    policy: &Policy,
) -> Repair {
    let mut missing: Vec<_> =
        missing.iter().map(|one| (one.start..one.end, folder.segment(one.id))).collect();
    for page in lost_pages {
        missing.push((page.summary.start..page.summary.end, page.id.name(folder)));
        // A lost page can only be replaced as a whole.
        if page.summary.start < local_start {
            local_start = local_start.max(page.summary.end);
        }
    }
    missing.sort_by_key(|(offsets, _)| offsets.start);
    let last_lost = missing.iter().rfind(|(offsets, _)| offsets.start < local_start);
    let missing_end = last_lost.map_or(0, |(offsets, _)| offsets.end.min(local_start));
    let restart =
        missing.into_iter().find(|(offsets, _)| offsets.end > local_start).map(|(offsets, name)| {
            // The disk and the bucket are compacted independently, so their segments must not be mixed.
            (name, if policy.log.cleanup_compact { local_start } else { offsets.start.max(local_start) })
        });
    Repair { missing_end, restart }
}
