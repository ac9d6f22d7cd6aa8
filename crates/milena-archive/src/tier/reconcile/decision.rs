//! Decides whether a new leader stops, overwrites records in the bucket, or empties its log (safety rules 16, 20
//! and 22). Does no I/O.
//!
//! [`decide`] asks for one missing observation at a time, so its order is the order of the leader's reads. The
//! leader changes neither its log nor a stored manifest until [`decide`] has returned the actions.

use std::{borrow::Cow, ops::Range};

use milena_crds::partition::{RemoteData, RemoteState};
use milena_storage::EpochEntry;
use uuid::Uuid;

use crate::{
    bucket::BucketError,
    manifest::Manifest,
    tier::{
        Policy, RemoteTracker,
        lineage::{self, Lineage},
        plan::{self, OVERWRITTEN_RETENTION_MS, delete_at_ms},
    },
};

/// Everything that a new leader has observed so far. Each `Option` is `None` until its [`Need`] is met.
#[derive(Clone, Debug)]
pub(super) struct Observed<'a> {
    pub(super) leader_epoch: i32,
    pub(super) policy: &'a Policy,
    /// The manifest in the bucket if `is_stored`, and otherwise the partition's initial manifest.
    pub(super) manifest: &'a Manifest,
    pub(super) is_stored: bool,
    pub(super) ownership: Option<Result<(), BucketError>>,
    pub(super) replica: Option<Replica>,
    pub(super) has_expired: Option<bool>,
    pub(super) matching_end: Option<i64>,
    pub(super) draft: Option<Draft>,
}

impl<'a> Observed<'a> {
    pub(super) fn new(
        leader_epoch: i32,
        policy: &'a Policy,
        manifest: &'a Manifest,
        is_stored: bool,
    ) -> Self {
        let (ownership, replica, has_expired, matching_end, draft) = Default::default();
        Self {
            leader_epoch,
            policy,
            manifest,
            is_stored,
            ownership,
            replica,
            has_expired,
            matching_end,
            draft,
        }
    }
}

/// The state that the leader has in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Replica {
    /// Number of truncations of the log before the other fields were read.
    pub(super) truncations: u64,
    /// The log's start and end offsets.
    pub(super) log: Range<i64>,
    pub(super) epochs: Vec<EpochEntry>,
    pub(super) is_held: bool,
    pub(super) is_mirrored: bool,
    /// Whether the partition starts with the records of another cluster.
    pub(super) has_origin: bool,
    pub(super) remote: RemoteTracker,
    /// The ID of the takeover in which this cluster got the prefix from another cluster.
    pub(super) takeover: Option<Uuid>,
    /// Whether this cluster is fenced by a cluster that started with its records.
    pub(super) shares_history: bool,
}

/// The manifest after the [`Edit`]s. It is not in the bucket yet.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) manifest: Manifest,
    /// Whether the manifest that was read is long enough to be converted to pages.
    pub(super) must_convert: bool,
}

/// Why [`decide`] has no actions to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Observe(Need),
    Refuse(Refusal),
}

/// An observation that is missing from [`Observed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Whether this cluster still owns the prefix.
    Ownership,
    Replica,
    /// Whether every record of the log is older than `retention.ms`.
    Expiry,
    /// The offset up to which the log and the bucket have the same batches within this range.
    MatchingEnd(Range<i64>),
    /// The result of these edits, which may have to read pages.
    Draft(Vec<Edit>),
}

/// Why the leader leaves its log and the bucket unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The ownership check failed. Consumers may still read the manifest's records below `shared_end`.
    NotOwner { error: BucketError, shared_end: Option<i64> },
    /// A leader of this higher epoch has written the manifest.
    Fenced(i32),
    /// The manifest ends before the log starts, so consumers would skip the records in between.
    Outdated { local_start: i64 },
    /// After a takeover, the bucket's records start after the end of a log that has not expired.
    NoCommonRecords,
    /// After a takeover, the records differ, and compaction hides where they diverge.
    CompactedDifferently,
}

/// A change to the draft of the next manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    /// Removes all records, because a user has discarded them.
    Discard { local_start: i64 },
    /// Records that the manifest has been compared with the log after this takeover.
    MarkCompared(Uuid),
    /// Removes the records from this offset on, so that the log's records replace them.
    ReplaceFrom(i64),
    /// Applies [`plan::restart_baseline`] if the draft has a partial baseline.
    RestartBaseline { log: Range<i64>, is_behind: bool },
}

/// A step of the decision. If a step fails, the leader skips the later steps and starts again in its next round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Publishes the manifest to readers before it is written, so that reads work if the bucket rejects writes.
    ServeEarly,
    /// Ends the hold unless a restore point has more records than the log.
    ReleaseEarly,
    /// Writes the draft by compare-and-swap, which fences earlier leaders.
    Write,
    /// Waits until this cluster may write to the prefix.
    AwaitOwnership,
    /// Fails if the bucket lacks an object that should have any of these offsets.
    VerifyObjects(Range<i64>),
    /// Restarts the log at the manifest's end offset. Fails if the log no longer ends at `log_end`.
    EmptyLog { log_end: i64 },
    /// Like [`Edit::MarkCompared`], in a write of its own.
    MarkCompared(Uuid),
}

/// Returns the actions that make the leader's log continue the manifest.
pub(super) fn decide(seen: &Observed<'_>) -> Result<Vec<Action>, Stop> {
    let found = seen.manifest;
    // Rule 22: check the owner after reading the manifest. A clone takes ownership of the prefix before it writes
    // any manifest, so the check fails if a clone wrote this one.
    let ownership = if seen.is_stored { require(&seen.ownership, Need::Ownership)? } else { &Ok(()) };
    let replica = require(&seen.replica, Need::Replica)?;
    if let Err(error) = ownership.clone() {
        return Err(Stop::Refuse(Refusal::NotOwner { error, shared_end: shared_end(found, replica) }));
    }
    // Rule 16.
    if found.leader_epoch > seen.leader_epoch {
        return Err(Stop::Refuse(Refusal::Fenced(found.leader_epoch)));
    }

    let (log, mut kept, mut edits) = (&replica.log, Cow::Borrowed(found), Vec::new());
    if replica.remote.has_discarded(found) {
        kept.to_mut().clear(log.start, delete_at_ms(seen.policy));
        edits.push(Edit::Discard { local_start: log.start });
    }
    // Rule 22: until the first comparison after a takeover, the manifest may have another cluster's leader epochs,
    // so even a held log does not yield to them.
    let takeover = replica.takeover.filter(|id| seen.is_stored && found.takeover != Some(*id));
    let is_held = replica.is_held && takeover.is_none();
    // Rule 20.
    let mut lineage = lineage::compare(&kept, log.clone(), &replica.epochs, seen.leader_epoch, is_held);
    if lineage != Lineage::Behind && is_outdated(found, replica) {
        return Err(Stop::Refuse(Refusal::Outdated { local_start: log.start }));
    }
    if takeover.is_some() {
        lineage = compare_records(seen, &kept, log, lineage)?;
    }
    let is_behind = lineage == Lineage::Behind;

    if !is_behind {
        edits.extend(takeover.map(Edit::MarkCompared));
    }
    if let Lineage::DiffersFrom(offset) = lineage {
        edits.push(Edit::ReplaceFrom(offset));
    }
    if found.leader_epoch < seen.leader_epoch {
        edits.push(Edit::RestartBaseline { log: log.clone(), is_behind });
    }
    let draft = require(&seen.draft, Need::Draft(edits))?;
    let is_changed = draft.manifest != *found;

    let mut actions = Vec::new();
    if lineage == Lineage::Same && !is_changed {
        actions.push(Action::ServeEarly);
        actions.extend((is_held && log.end > 0).then_some(Action::ReleaseEarly));
    }
    let must_claim = match seen.is_stored {
        // Rule 16.
        true => found.leader_epoch < seen.leader_epoch,
        // The first manifest waits for the first upload, unless it is restored or replaces a lost manifest.
        false => {
            found.end() > log.start || (log.end == 0 && replica.has_origin) || replica.remote.is_present()
        }
    };
    if is_changed || must_claim || draft.must_convert {
        actions.push(Action::Write);
    } else if seen.is_stored {
        // Rule 22: this cluster could be a clone that runs on a copy of the owner's data directory. The manifest
        // is then the owner's, and its records may differ from the log.
        actions.push(Action::AwaitOwnership);
    }
    if is_behind {
        actions.extend([Action::VerifyObjects(log.clone()), Action::EmptyLog { log_end: log.end }]);
        // Until it is emptied, the log can still accept records at offsets that the manifest already has.
        actions.extend(takeover.map(Action::MarkCompared));
    }
    Ok(actions)
}

fn require<T>(observation: &Option<T>, need: Need) -> Result<&T, Stop> {
    observation.as_ref().ok_or(Stop::Observe(need))
}

/// Returns the offset below which a fenced cluster may serve the records in the new owner's manifest (rule 22).
fn shared_end(theirs: &Manifest, replica: &Replica) -> Option<i64> {
    let local_start = replica.log.start;
    // If the owner has compacted beyond the local log start offset, it may have removed a key's old value because
    // of a newer record that only the owner has. Consumers here would miss the key.
    (replica.shares_history && theirs.cleaned_to <= local_start && theirs.end() >= local_start)
        .then_some(local_start)
}

/// Returns whether the manifest is an outdated copy. Leaders delete only local records that the manifest lists
/// (rule 18), so it must reach the log start offset, unless a leader has replaced the records in between.
fn is_outdated(manifest: &Manifest, replica: &Replica) -> bool {
    let Some(RemoteState { data: RemoteData::Present { since }, .. }) = replica.remote.recorded() else {
        return false;
    };
    // Earlier releases and mirrors can delete local records without updating the manifest first.
    let may_have_gap = manifest.remote_version == 0 || replica.is_mirrored;
    !may_have_gap
        && !manifest.segments.is_empty()
        && replica.log.start > manifest.end().max(since).max(manifest.replaced_end.unwrap_or(0))
}

/// Corrects `by_epochs`, the result of comparing leader epochs, by comparing batches (rule 22). Two copies of a
/// cluster count leader epochs independently, so they can write different records at the same offset and epoch.
fn compare_records(
    seen: &Observed<'_>,
    manifest: &Manifest,
    log: &Range<i64>,
    by_epochs: Lineage,
) -> Result<Lineage, Stop> {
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
        let has_expired = *require(&seen.has_expired, Need::Expiry)?;
        return match by_epochs {
            Lineage::Same | Lineage::Behind if !has_expired => Err(Stop::Refuse(Refusal::NoCommonRecords)),
            _ => Ok(by_epochs),
        };
    }
    if seen.policy.log.cleanup_compact {
        // Compare only the last batch that the log and the bucket share. They may have compacted earlier batches
        // differently, so a difference there does not prove divergence.
        if *require(&seen.matching_end, Need::MatchingEnd(end - 1..end))? >= end {
            return Ok(by_epochs);
        }
        let log_replaces_bucket = manifest.cleaned_to <= log.start && log.end >= manifest.end();
        return match log_replaces_bucket {
            true => Ok(Lineage::DiffersFrom(log.start)),
            false => Err(Stop::Refuse(Refusal::CompactedDifferently)),
        };
    }
    Ok(match *require(&seen.matching_end, Need::MatchingEnd(start..end))? {
        offset if offset >= end => by_epochs,
        offset if offset == start => Lineage::DiffersFrom(log.start),
        offset => Lineage::DiffersFrom(offset),
    })
}

impl Edit {
    /// Returns the offset before which the draft's last segment must be loaded from its page for this edit.
    pub(super) fn loads_before(&self, draft: &Manifest) -> Option<i64> {
        match self {
            Edit::ReplaceFrom(offset) => Some(*offset),
            Edit::RestartBaseline { log, .. } if draft.has_partial_baseline() => Some(log.start),
            Edit::RestartBaseline { .. } | Edit::Discard { .. } | Edit::MarkCompared(_) => None,
        }
    }

    /// Changes the draft. `epoch_at` returns the leader epoch of an offset in the log.
    pub(super) fn apply(&self, draft: &mut Manifest, epoch_at: impl Fn(i64) -> Option<i32>, policy: &Policy) {
        match self {
            Edit::Discard { local_start } => draft.clear(*local_start, delete_at_ms(policy)),
            Edit::MarkCompared(takeover) => draft.takeover = Some(*takeover),
            Edit::ReplaceFrom(offset) => {
                draft.replaced_end = draft.replaced_end.max(Some(draft.end()));
                draft.cut(*offset, policy.now_ms.saturating_add(OVERWRITTEN_RETENTION_MS));
            }
            Edit::RestartBaseline { log, is_behind } if draft.has_partial_baseline() => {
                plan::restart_baseline(draft, log.clone(), *is_behind, epoch_at, delete_at_ms(policy));
            }
            Edit::RestartBaseline { .. } => {}
        }
    }
}
