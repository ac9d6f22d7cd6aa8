//! Records a partition's contents in `restore-points.json`.
//!
//! If the manifest has pages, only the offsets at which it should have changed are compared with the history. A
//! checksum over both trees then shows whether that was enough.

use std::{collections::BTreeSet, ops::Range};

use super::Mark;
use crate::{
    bucket::Version,
    catalog::{CutError, History},
    manifest::{Manifest, Segment},
    pages::PageRef,
    tier::TierError,
};

/// Maximum attempts to write `restore-points.json`. An attempt can lose a race with the partition's tiering
/// task, which prunes the same file, or find that it must compare more.
const WRITE_ATTEMPTS: usize = 6;

impl Mark {
    /// Lists the manifest's segments and `tails` in `restore-points.json`, which must still list the `reused`
    /// objects. Returns the first sequence number of the entry, if the partition has anything to restore.
    pub(super) async fn record_history(
        &self,
        sequence: u64,
        tails: &[Segment],
        reused: &[Segment],
    ) -> Result<Option<u64>, CutError> {
        let (log, mut contents, leader_epoch) =
            (self.log(), self.contents(tails), self.position.leader_epoch);
        let (mut compares_all, mut ticket) = (false, log.archive.paging.loads.ticket());
        for _ in 0..WRITE_ATTEMPTS {
            ticket.wait_if_refused().await;
            let (mut found, version) = log.read_or_reset_history(leader_epoch).await?;
            let tiered_end = self.manifest.is_paged().then(|| self.manifest.end());
            let changes = match contents.as_ref().zip(tiered_end).filter(|_| !compares_all) {
                Some((contents, end)) => {
                    [found.changes_at_ends(contents.start..end), log.pins.rewrites()].concat()
                }
                None => vec![History::ALL_OFFSETS],
            };
            let loads_all = tiered_end.is_some() && changes.contains(&History::ALL_OFFSETS);
            if loads_all && !ticket.try_admit(self.manifest.segment_count()) {
                continue;
            }
            match self.load_changes(&mut found, version.as_ref(), contents.as_mut(), &changes).await {
                Err(TierError::Changed) => continue,
                loaded => loaded?,
            }
            let listed: BTreeSet<_> = found.current_segments().map(|segment| segment.id).collect();
            if !self.is_current() || reused.iter().any(|object| !listed.contains(&object.id)) {
                break;
            }
            let mut history = found.clone();
            history.record(sequence, contents.as_ref(), &changes).map_err(CutError::Superseded)?;
            if contents.as_ref().is_some_and(|contents| !history.has_current(contents)) {
                compares_all = true;
                continue;
            }
            let since = history.unchanged_since(sequence);
            let is_outdated = found.leader_epoch < leader_epoch || found.is_paged() != tiered_end.is_some();
            if history != found || (version.is_some() && is_outdated) {
                history.tiered_end = tiered_end;
                match log.write_history_adding(Some(sequence), history, version.as_ref(), leader_epoch).await
                {
                    Err(TierError::Changed) => continue,
                    written => written?,
                }
            }
            log.pins.forget_rewrites(self.manifest.sequence);
            return Ok(since);
        }
        Err(TierError::Changed.into())
    }

    /// Loads the entries of both trees that overlap `changes`.
    async fn load_changes(
        &self,
        history: &mut History,
        version: Option<&Version>,
        contents: Option<&mut Manifest>,
        changes: &[Range<i64>],
    ) -> Result<(), TierError> {
        let (log, leader_epoch) = (self.log(), self.position.leader_epoch);
        let is_changed = |page: &PageRef| changes.iter().any(|offsets| page.overlaps(offsets));
        let loaded = log.pages().load(history, is_changed).await;
        log.repair_history_if_unreadable(loaded, history, version, leader_epoch).await?;
        let Some(contents) = contents else { return Ok(()) };
        let start = contents.start;
        let is_wanted =
            |page: &PageRef| page.summary.end > start && (page.summary.start < start || is_changed(page));
        let lost = log.pages().load_readable(contents, is_wanted).await?;
        if !lost.is_empty() {
            // A newer leader's deletions are no loss.
            let stored = Manifest::read_head(&log.archive.bucket, log.folder).await?;
            stored.filter(|(stored, _)| stored.leader_epoch == leader_epoch).ok_or(TierError::Changed)?;
            log.audit.request_listing();
        }
        // Restore points continue, and show the records of a lost page as a missing segment.
        contents.replace_lost(lost.iter().map(|(page, _)| page));
        contents.segments.retain(|segment| segment.end > start);
        contents.pages.retain(|page| page.summary.end > start);
        Ok(())
    }
}
