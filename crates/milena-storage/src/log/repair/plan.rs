//! Decides which content replaces a damaged segment.
//!
//! Replicas compact independently, so mixing their records can keep a record without the tombstone or abort
//! marker that cancels it. That stays true after a topic's `cleanup.policy` has changed.

use std::sync::Arc;

use super::assemble::{Assembler, Draft, Method};
use crate::{
    error::StorageError,
    segment::{Segment, with_ends},
};

/// The segments to replace.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The new segments, oldest first. If there is none, the active segment must be sealed first.
    pub(super) drafts: Vec<Draft>,
    /// Whether the log gets another copy's compaction progress.
    pub(super) is_recopied: bool,
    /// Whether differently compacted copies are combined, because no in-sync replica has all records.
    pub(super) is_mixed: bool,
    /// The unchanged segments whose transaction indexes must be rebuilt.
    pub(super) reindexed: Vec<Arc<Segment>>,
}

impl Assembler<'_> {
    /// Returns the new content of a damaged segment, if replacing only that segment is safe.
    pub(super) fn plan_segment(
        &mut self,
        segment: &Arc<Segment>,
        end: i64,
        is_compacting: bool,
    ) -> Result<Option<Draft>, StorageError> {
        let copies = 0..self.source.copy_count();
        let others = [Method::FillFrom, Method::MatchFrom, Method::CopyFrom].map(|it| copies.clone().map(it));
        let mut uncompacted = Vec::new();
        for method in [Method::Fill].into_iter().chain(others.into_iter().flatten()) {
            let draft = match self.draft(segment, end, method) {
                // Another method may not need the local batches.
                Err(StorageError::Corrupt { .. }) => continue,
                draft => draft?,
            };
            // Without a fetched batch, only placeholders were added or stray bytes removed.
            let is_local = !draft.has_fetched && (draft.has_skipped || copies.is_empty());
            if draft.is_exact() || is_local {
                return Ok(Some(draft));
            }
            uncompacted.extend((!draft.is_compacted).then_some(draft));
        }
        // Without a digest, the local batches are not trusted. If the size is that of all records, the segment
        // was never compacted.
        let size = segment.summary().filter(|it| it.content.is_none()).map(|it| it.size);
        uncompacted.retain(|draft| matches!(draft.method, Method::CopyFrom(_)));
        if let Some(same) = uncompacted.iter().find(|it| it.unfilled.is_empty() && Some(it.size) == size) {
            return Ok(Some(same.clone()));
        }
        // If nothing is compacted from here on, the rest of the partition would be copied unchanged.
        uncompacted.retain(|draft| !draft.unfilled.is_empty() || !is_compacting && self.is_one_copy(draft));
        match uncompacted.into_iter().min_by_key(|draft| draft.unfilled.len()) {
            Some(draft) if self.reader.is_uncompacted(end..i64::MAX)? => Ok(Some(draft)),
            _ => Ok(None),
        }
    }

    /// Plans to take the sealed `segments` from one copy.
    pub(super) fn plan_copy(&mut self, segments: &[Arc<Segment>]) -> Result<Plan, StorageError> {
        let mut copies = Vec::new();
        for copy in 0..self.source.copy_count() {
            let sealed = with_ends(segments).filter(|(_, end)| *end < i64::MAX);
            let drafts = sealed.map(|(segment, end)| self.draft(segment, end, Method::CopyFrom(copy)));
            let drafts = drafts.collect::<Result<Vec<_>, _>>()?;
            let is_mixed = !drafts.iter().all(|draft| self.is_one_copy(draft));
            // A replica that has missed tombstones while it was down has more records than the others.
            let records: i64 = drafts.iter().map(|draft| draft.records).sum();
            copies.push(((is_mixed, !self.source.is_in_sync(copy), records), drafts));
        }
        let best = copies.into_iter().min_by_key(|(rank, _)| *rank);
        let Some(((is_mixed, ..), drafts)) =
            best.filter(|((is_mixed, ..), _)| !is_mixed || self.source.have_all_responded())
        else {
            let reason = "no available copy matches the segment, and no in-sync replica has all records";
            return Err(StorageError::BadFile {
                path: self.reader.dir().to_owned(),
                reason: reason.to_owned(),
            });
        };
        // The active segment may lack the tombstones for records that the copy brings back.
        let active = segments.last().map_or(0, |active| active.base_offset);
        if !self.reader.is_uncompacted(active..i64::MAX)? {
            return Ok(Plan::default());
        }
        let is_mixed = is_mixed && drafts.iter().any(|draft| draft.is_compacted);
        let mut plan = Plan { is_recopied: true, is_mixed, ..Plan::default() };
        for draft in drafts {
            if !self.is_unchanged(&draft)? {
                plan.drafts.push(draft);
            } else if draft.has_markers {
                plan.reindexed.push(draft.segment);
            }
        }
        Ok(plan)
    }

    /// Returns whether all batches come from one in-sync replica.
    fn is_one_copy(&self, draft: &Draft) -> bool {
        !draft.is_mixed && matches!(draft.method, Method::CopyFrom(copy) if self.source.is_in_sync(copy))
    }

    fn is_unchanged(&mut self, draft: &Draft) -> Result<bool, StorageError> {
        Ok(match draft.segment.expected_content() {
            _ if !draft.segment.holes().is_empty() => false,
            Some(content) => content == draft.content,
            None => self.draft(&draft.segment, draft.end, Method::Fill)?.content == draft.content,
        })
    }
}
