//! Tracks a partition's [`RemoteState`], which is stored in the control plane and says whether the partition
//! has records in the bucket (safety rule 18).
//!
//! Each replica keeps the stored state. The leader also keeps the change that it has proposed. Does no I/O.

use milena_crds::partition::{RemoteData, RemoteState};
use milena_storage::{LogConfig, TierConfig};

use crate::manifest::Manifest;

/// The lowest version of [`RemoteData::Absent`] for a partition that has had records in the bucket, in segments or in
/// restore points. Version 1 only says that nothing is tiered. Earlier releases reject other kinds of state.
const BACKED_UP_VERSION: u32 = 2;

/// Tracks whether a partition has records in the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoteTracker {
    /// State recorded in the control plane.
    recorded: Option<RemoteState>,
    /// The state that this leader has asked the control plane to record, and the leader epoch in which it
    /// asked. `None` once it is recorded.
    proposed: Option<(i32, RemoteState)>,
    /// Whether an earlier Milena version may have uploaded the partition's records without recording that in
    /// the control plane.
    may_be_legacy: bool,
}

impl RemoteTracker {
    /// Updates the tracker with `published`, the control plane's current value for whether the partition has
    /// records in the bucket. Returns whether the tracked value changed.
    pub fn observe(&mut self, published: Option<RemoteState>) -> bool {
        // Once the partition is known to have a manifest in the bucket, ignore a `RemoteState` with a lower
        // version. The control plane's copy can revert to one after a restore from a backup, or while an
        // operator of an earlier release runs.
        let is_outdated = self.is_present() && version(published) < version(self.recorded);
        if is_outdated || published == self.recorded {
            return false;
        }
        self.recorded = published;
        self.proposed = self.proposed.filter(|(_, proposed)| proposed.version > version(published));
        true
    }

    /// Marks the partition as possibly having records in the bucket although the control plane does not say
    /// so. Earlier Milena versions uploaded records without telling the control plane.
    pub fn suspect_legacy(&mut self) {
        self.may_be_legacy = true;
    }

    /// Returns whether the partition has records in the bucket according to the control plane, or `None` if
    /// the control plane has stored no [`RemoteState`] for it.
    pub fn recorded(&self) -> Option<RemoteState> {
        self.recorded
    }

    /// Returns whether the control plane has recorded that the partition has a manifest in the bucket.
    pub fn is_present(&self) -> bool {
        matches!(self.recorded, Some(RemoteState { data: RemoteData::Present { .. }, .. }))
    }

    /// Returns whether the control plane has recorded that segments or restore points have had records.
    pub fn was_backed_up(&self) -> bool {
        self.recorded
            .is_some_and(|state| state.data != RemoteData::Absent || state.version >= BACKED_UP_VERSION)
    }

    /// Proposes to record that a restore point has records of a partition without tiered segments.
    pub fn propose_backed_up(&mut self, leader_epoch: i32) {
        if !self.was_backed_up()
            && self.proposal(leader_epoch).is_none_or(|state| state.data == RemoteData::Absent)
        {
            self.proposed =
                Some((leader_epoch, RemoteState { version: BACKED_UP_VERSION, data: RemoteData::Absent }));
        }
    }

    /// Returns whether a user discarded the records in the bucket (`remote.log.delete.on.disable`).
    pub fn is_discarded(&self) -> bool {
        matches!(self.recorded, Some(RemoteState { data: RemoteData::Discarded { .. }, .. }))
    }

    /// Returns whether it is unknown if the partition has records in the bucket: the control plane has
    /// recorded nothing, and an earlier release may have uploaded some.
    pub fn is_unverified(&self) -> bool {
        self.recorded.is_none() && self.may_be_legacy
    }

    /// Returns whether the leader must search the bucket to find out if it has records of this partition.
    /// That is necessary if the control plane does not say so and the answer matters: the local log starts
    /// above offset 0, or the topic is compacted.
    pub(super) fn must_verify(&self, local_start: i64, log: &LogConfig) -> bool {
        self.is_unverified() && (local_start > 0 || log.cleanup_compact)
    }

    /// Returns whether the bucket may hold records of a partition whose local log starts at `local_start`.
    pub fn may_have_records(&self, local_start: i64) -> bool {
        self.is_present() || (self.is_unverified() && local_start > 0)
    }

    /// Returns whether compaction on disk must keep tombstones, because the values that they delete may be in the bucket.
    pub fn keeps_tombstones(&self) -> bool {
        self.is_present() || self.is_unverified()
    }

    /// Returns whether the leader in `leader_epoch` may upload segments and delete their local copies. The
    /// state stored in the control plane must say that the partition has a manifest in the bucket. The leader
    /// must also have no pending request to change that state, because the change could take effect at any
    /// time.
    pub(crate) fn allows_tiering(&self, leader_epoch: i32) -> bool {
        self.is_present() && self.proposal(leader_epoch).is_none()
    }

    /// Returns whether `manifest` lists records that a user has discarded (`remote.log.delete.on.disable`).
    pub fn has_discarded(&self, manifest: &Manifest) -> bool {
        let Some(RemoteState { version, data: RemoteData::Discarded { leader_epoch } }) = self.recorded
        else {
            return false;
        };
        !manifest.segments.is_empty()
            && manifest.leader_epoch <= leader_epoch
            && manifest.remote_version < version
    }

    /// Queues a change of the partition's [`RemoteState`] to `data`, which says whether the partition has
    /// records in the bucket. The caller gets the change from [`Self::to_record`] and writes it to the
    /// control plane. Does nothing if a change from the same leader epoch is still pending.
    pub fn propose(&mut self, leader_epoch: i32, data: RemoteData) {
        if self.proposal(leader_epoch).is_none() {
            let version = version(self.recorded).saturating_add(1);
            self.proposed = Some((leader_epoch, RemoteState { version, data }));
        }
    }

    /// Proposes a new [`RemoteState`] for the partition in the two cases that need no access to the bucket:
    /// the topic config asks to delete the partition's records from the bucket, or the partition is known to
    /// have no records there.
    ///
    /// `is_held` is true if the local log waits to be compared with the bucket (safety rule 20).
    /// `discards` is the result of [`discards_remote_data`].
    pub fn propose_from_config(
        &mut self,
        leader_epoch: i32,
        local_start: i64,
        is_held: bool,
        discards: bool,
    ) {
        if self.may_have_records(local_start) || is_held {
            if discards {
                self.propose(leader_epoch, RemoteData::Discarded { leader_epoch });
            }
        } else if self.recorded.is_none() && local_start > 0 {
            // The log starts above offset 0, but not because of tiering. Store in the control plane that the
            // bucket has no records of this partition. Otherwise, after a restart, the broker would have to
            // assume that an earlier Milena version had moved the missing records to the bucket.
            self.propose(leader_epoch, RemoteData::Absent);
        }
    }

    /// Returns the [`RemoteState`] that the leader in `leader_epoch` must write to the control plane, or
    /// `None` if no write is needed. `published` is the state that the control plane currently has.
    pub fn to_record(&self, leader_epoch: i32, published: Option<RemoteState>) -> Option<RemoteState> {
        self.proposal(leader_epoch).or(self.recorded).filter(|state| state.version > version(published))
    }

    fn proposal(&self, leader_epoch: i32) -> Option<RemoteState> {
        self.proposed.filter(|(epoch, _)| *epoch == leader_epoch).map(|(_, state)| state)
    }
}

/// Returns whether a topic's config asks to delete the topic's records from the bucket: tiering is disabled,
/// and `remote.log.delete.on.disable` is set. Always false for a compacted topic, because the bucket may hold
/// the only copy of a key's current value.
pub fn discards_remote_data(tier: &TierConfig, log: &LogConfig) -> bool {
    !tier.enabled && tier.delete_on_disable && !log.cleanup_compact
}

fn version(state: Option<RemoteState>) -> u32 {
    state.map_or(0, |state| state.version)
}
