//! A replica's view of its partition's remote state, which records in the control plane whether the partition
//! has records in the bucket, and the change that it has proposed as leader (safety rule 18). No I/O.

use milena_crds::partition::{RemoteData, RemoteState};
use milena_storage::{LogConfig, TierConfig};

use crate::manifest::Manifest;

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
    /// Whether there is no control plane to record that the partition has records in the bucket. Uploads then
    /// start without waiting for that.
    lacks_control_plane: bool,
}

impl RemoteTracker {
    /// Returns a tracker for a log that has no control plane to record whether it has records in the bucket.
    pub(super) fn without_control_plane() -> RemoteTracker {
        RemoteTracker { may_be_legacy: true, lacks_control_plane: true, ..RemoteTracker::default() }
    }

    /// Applies the control plane's record of whether the partition has records in the bucket. Returns whether
    /// it changed.
    pub fn observe(&mut self, shown: Option<RemoteState>) -> bool {
        // Ignore an older state. A restored backup, or an operator of an earlier release, can revert the
        // state in the control plane.
        let is_outdated = self.is_present() && version(shown) < version(self.recorded);
        if is_outdated || shown == self.recorded {
            return false;
        }
        self.recorded = shown;
        self.proposed = self.proposed.filter(|(_, proposed)| proposed.version > version(shown));
        true
    }

    /// Notes that an earlier Milena version may have uploaded the partition's records without recording that
    /// in the control plane.
    pub fn suspect_legacy(&mut self) {
        self.may_be_legacy = true;
    }

    /// Returns the control plane's record of whether the partition has records in the bucket.
    pub fn recorded(&self) -> Option<RemoteState> {
        self.recorded
    }

    /// Returns whether the control plane has recorded that the partition has a manifest in the bucket.
    pub fn is_present(&self) -> bool {
        matches!(self.recorded, Some(RemoteState { data: RemoteData::Present { .. }, .. }))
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

    /// Returns whether the bucket may hold records of a partition whose local log starts at `local_start`.
    pub fn may_have_records(&self, local_start: i64) -> bool {
        self.is_present() || (self.is_unverified() && local_start > 0)
    }

    /// Returns whether compaction on disk must keep tombstones, because the values that they delete may be in the bucket.
    pub fn keeps_tombstones(&self) -> bool {
        self.is_present() || self.is_unverified()
    }

    /// Returns whether the leader in `leader_epoch` may upload segments and delete their local copies. The
    /// control plane must have recorded that the partition has a manifest. The leader must also have no
    /// pending request to change that record, because the change could take effect at any time.
    pub fn allows_tiering(&self, leader_epoch: i32) -> bool {
        self.lacks_control_plane || (self.is_present() && self.proposal(leader_epoch).is_none())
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

    /// Proposes to record in the control plane whether the partition has records in the bucket. Does nothing
    /// while an earlier proposal of the same leader epoch is pending.
    pub fn propose(&mut self, leader_epoch: i32, data: RemoteData) {
        if self.proposal(leader_epoch).is_none() {
            let version = version(self.recorded).saturating_add(1);
            self.proposed = Some((leader_epoch, RemoteState { version, data }));
        }
    }

    /// Updates the control plane's record of whether the partition has records in the bucket, by proposing
    /// the changes that follow from the topic config and the local log alone. `is_held` says that the log is
    /// empty and waits for the manifest, and `discards` is the result of [`discards_remote_data`].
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
            // Tell the control plane that the partition has no records in the bucket. Otherwise, after a
            // restart, a log that starts above offset 0 would look as if an earlier Milena version had
            // uploaded its first records.
            self.propose(leader_epoch, RemoteData::Absent);
        }
    }

    /// Returns the [`RemoteState`] that the leader in `leader_epoch` must write to the control plane, or
    /// `None` if `shown`, the control plane's current value, is up to date.
    pub fn to_record(&self, leader_epoch: i32, shown: Option<RemoteState>) -> Option<RemoteState> {
        self.proposal(leader_epoch).or(self.recorded).filter(|state| state.version > version(shown))
    }

    fn proposal(&self, leader_epoch: i32) -> Option<RemoteState> {
        self.proposed.filter(|(epoch, _)| *epoch == leader_epoch).map(|(_, state)| state)
    }
}

/// Returns whether a topic's config discards its records in the bucket. A compacted topic's config never
/// does, because the bucket may hold the only copy of a key's current value.
pub fn discards_remote_data(tier: &TierConfig, log: &LogConfig) -> bool {
    !tier.enabled && tier.delete_on_disable && !log.cleanup_compact
}

fn version(state: Option<RemoteState>) -> u32 {
    state.map_or(0, |state| state.version)
}
