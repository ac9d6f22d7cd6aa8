//! Keeps the batches that producers may retry in a file beside each producer snapshot, which has only their last ones.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{Log, recover::SUSPECT_TAIL};
use crate::{
    error::StorageError,
    fs,
    producer::ProducerState,
    segment::{RECENT_BATCHES_SUFFIX, Segment, file_name, with_ends},
};

/// Returns the path of the file beside the snapshot at `offset`.
pub(super) fn path(dir: &Path, offset: i64) -> PathBuf {
    dir.join(file_name(offset, RECENT_BATCHES_SUFFIX))
}

/// Adds the recent batches to `state`, which was parsed from the `snapshot` at `offset`. Returns `false` if the snapshot
/// has no valid file.
pub(super) fn load(
    dir: &Path,
    offset: i64,
    snapshot: &[u8],
    state: &mut ProducerState,
) -> Result<bool, StorageError> {
    Ok(fs::read_small(&path(dir, offset))?.is_some_and(|file| state.restore_recent_batches(&file, snapshot)))
}

/// Adds the batches in the last few megabytes before `offset` to `state`. The file is not synced, so a power loss can
/// remove it and leave its snapshot.
pub(super) fn recover(segments: &[Arc<Segment>], offset: i64, state: &mut ProducerState) {
    match read_batches_before(segments, offset) {
        Ok(earlier) => state.add_earlier_batches(earlier),
        // Damage in synced segments must not keep the log from opening.
        Err(error) => tracing::debug!(%error, "cannot read the batches before a producer snapshot"),
    }
}

fn read_batches_before(segments: &[Arc<Segment>], offset: i64) -> Result<ProducerState, StorageError> {
    let earlier: Vec<_> = with_ends(segments).filter(|(segment, _)| segment.base_offset < offset).collect();
    let mut starts = Vec::new();
    let mut remaining_bytes = SUSPECT_TAIL;
    for (segment, end) in earlier.into_iter().rev() {
        let bytes = if end <= offset { segment.size() } else { segment.position_before(offset)? };
        if bytes > remaining_bytes {
            let first = segment.offset_after(bytes - remaining_bytes)?.unwrap_or(offset);
            starts.push((segment, segment.position_before(first.saturating_sub(1))?));
            break;
        }
        starts.push((segment, 0));
        remaining_bytes -= bytes;
    }
    let mut state = ProducerState::default();
    for (segment, start) in starts.into_iter().rev() {
        let mut scan = segment.scan(start, segment.size())?;
        while let Some((batch, _)) = scan.next_verified()?.filter(|(it, _)| it.header.base_offset < offset) {
            state.update(&batch.header, batch.header.base_offset);
        }
    }
    Ok(state)
}

impl Log {
    /// Writes the file for `snapshot`, which is about to be stored at `offset`. Leaves the last space of a full disk to
    /// the roll that frees it.
    pub(super) fn save_recent_batches(&self, offset: i64, snapshot: &[u8]) {
        let is_full = self.shared.disk.get().is_some_and(|disk| disk.is_full());
        if !is_full
            && let Some(content) = self.producers.to_recent_batches(snapshot)
            && let Err(error) = fs::write(&path(&self.shared.dir, offset), &content)
        {
            tracing::warn!(log = %self.shared.dir.display(), %error, "cannot save the producers' recent batches; after a restart, only retries of their last batches are recognized");
        }
    }
}
