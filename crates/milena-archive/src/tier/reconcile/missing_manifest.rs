//! Decides whether a leader that finds no manifest may start a new one (safety rule 20). Does no I/O.

use std::ops::Range;

use crate::{
    bucket::Entry,
    layout::{ObjectId, PartitionFolder},
    tier::{Policy, RemoteTracker, TierError},
};

/// Everything that a leader has observed when it finds no manifest.
#[derive(Debug)]
pub(super) struct Observed<'a> {
    pub(super) leader_epoch: i32,
    pub(super) policy: &'a Policy,
    pub(super) folder: PartitionFolder,
    pub(super) remote: RemoteTracker,
    /// The log's start and end offsets.
    pub(super) log: Range<i64>,
    pub(super) is_held: bool,
    /// The offsets in the last manifest that this leader has served, if any.
    pub(super) served: Option<Range<i64>>,
    /// The result of [`Step::List`].
    pub(super) listing: Option<Result<Vec<Entry>, TierError>>,
}

#[derive(Debug)]
pub(super) enum Step {
    /// Checks that the prefix is this cluster's, and lists the partition's folder.
    List,
    /// Starts a manifest, because the partition has never had records in the bucket.
    Create,
    /// Starts a manifest, because the log has every record of the lost one.
    Rebuild,
    /// Reports the manifest as missing.
    Refuse,
    /// Reports the failure of the listing.
    Fail(TierError),
}

pub(super) fn decide(seen: &Observed<'_>) -> Step {
    if seen.remote.is_present() {
        return decide_rebuild(seen);
    }
    // An earlier release may have uploaded segments without recording that in the control plane.
    let may_have_uploaded = seen.remote.must_verify(seen.log.start, &seen.policy.log)
        || (seen.remote.is_unverified() && seen.is_held);
    if !may_have_uploaded {
        return Step::Create;
    }
    match &seen.listing {
        None => Step::List,
        Some(Err(error)) => Step::Fail(error.clone()),
        Some(Ok(listed)) if has_trace(seen.folder, listed, |id| id.first_offset < seen.log.start) => {
            Step::Refuse
        }
        Some(Ok(_)) => Step::Create,
    }
}

/// Allows a rebuild only if the manifest and its segments are all gone from a prefix that is otherwise intact,
/// and the log has every record that they held.
fn decide_rebuild(seen: &Observed<'_>) -> Step {
    // If this leader never saw the manifest, only a non-empty log that starts at 0 is complete.
    let lost = seen.served.clone().unwrap_or(0..1);
    if !seen.policy.tier.copies() || seen.log.start > lost.start || seen.log.end < lost.end {
        return Step::Refuse;
    }
    // This leader may have uploaded later records before it noticed the loss.
    let is_later = |id: ObjectId| {
        seen.served.is_some() && id.leader_epoch == seen.leader_epoch && id.first_offset >= lost.end
    };
    match &seen.listing {
        None => Step::List,
        Some(Ok(listed)) if !has_trace(seen.folder, listed, |id| !is_later(id)) => Step::Rebuild,
        Some(_) => Step::Refuse,
    }
}

/// Returns whether a listing has the manifest, or a segment for which `was_tiered` holds.
fn has_trace(folder: PartitionFolder, listed: &[Entry], was_tiered: impl Fn(ObjectId) -> bool) -> bool {
    listed.iter().any(|entry| {
        entry.name == folder.manifest() || folder.segment_of(&entry.name).is_some_and(&was_tiered)
    })
}
