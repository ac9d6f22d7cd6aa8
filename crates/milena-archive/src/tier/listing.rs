//! Compares a listing of a partition's folder with its manifest, for audits and sweeps.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use super::{
    Keeper, TierError,
    audit::{listed_bytes, missing_segments},
    load_limit::LONG_HISTORY,
};
use crate::{
    bucket::Entry,
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, Segment},
    pages::{PageId, PageKind, PageRef, object_hash},
};

/// Maximum number of long listings that a broker has in memory.
pub(super) const MAX_LONG_LISTINGS: usize = 2;

/// Returns whether a partition's folder is too large to list often.
pub(super) fn is_long(manifest: &Manifest) -> bool {
    manifest.segment_count() > LONG_HISTORY
}

/// The objects in a partition's folder.
pub(super) struct FolderListing {
    folder: PartitionFolder,
    /// All objects, sorted by name.
    pub(super) entries: Vec<Entry>,
    /// The segments and tails with their sizes, sorted by first offset.
    pub(super) objects: Vec<(ObjectId, u64)>,
    _turn: Option<OwnedSemaphorePermit>,
}

impl FolderListing {
    pub(super) fn has_page(&self, page: &PageRef) -> bool {
        listed_bytes(&self.entries, &page.id.name(self.folder)) == Some(page.size)
    }

    pub(super) fn pages(&self, kind: PageKind) -> impl Iterator<Item = PageId> {
        let pages = self.entries.iter().filter_map(|entry| PageId::from_name(self.folder, &entry.name));
        pages.filter(move |id| id.kind == kind)
    }

    /// Returns the segment objects whose first offsets are in the range of a page's objects.
    pub(super) fn segments_within(&self, page: &PageRef) -> impl Iterator<Item = (ObjectId, u64)> {
        let (first, last) = page.summary.objects;
        let from = self.objects.iter().skip(self.objects.partition_point(|(id, _)| id.first_offset < first));
        from.copied().take_while(move |(id, _)| id.first_offset <= last).filter(|(id, _)| !id.is_tail)
    }

    /// Returns whether the folder has exactly a page's segments in that range.
    fn matches(&self, page: &PageRef) -> bool {
        let hashes = self.segments_within(page).map(|(id, size)| object_hash(id, size));
        hashes.fold(0, u64::wrapping_add) == page.summary.object_sum
    }
}

/// The result of comparing a listing with the manifest.
pub(super) struct Comparison {
    /// A copy of the manifest. Each page that is not loaded is either lost, or a leaf whose range has no
    /// unknown segment in the listing.
    pub(super) manifest: Arc<Manifest>,
    /// The segments whose objects are missing or truncated. One may stand for a whole page.
    pub(super) missing: Vec<Segment>,
    /// The pages that are missing or damaged, in offset order.
    pub(super) lost_pages: Vec<PageRef>,
}

impl Comparison {
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.lost_pages.is_empty()
    }
}

impl Keeper {
    /// Lists the folder. Returns `None` if that must wait for other partitions, so that uploads do not.
    pub(super) async fn list_folder(&self) -> Result<Option<FolderListing>, TierError> {
        let (archive, folder) = (&self.log.archive, self.log.folder);
        let turn = is_long(&*self.manifest()?).then(|| archive.long_listings.clone().try_acquire_owned());
        let Ok(turn) = turn.transpose() else { return Ok(None) };
        let _request = archive.manifests.acquire().await;
        let entries = archive.bucket.list(&folder.to_string()).await?;
        let objects =
            entries.iter().filter_map(|entry| Some((folder.object_of(&entry.name)?, entry.size))).collect();
        Ok(Some(FolderListing { folder, entries, objects, _turn: turn }))
    }

    pub(super) async fn compare_listing(&self, listed: &FolderListing) -> Result<Comparison, TierError> {
        let (mut manifest, suspect) = (self.manifest()?, self.log.audit.suspect_offset());
        // A lifecycle rule can empty thousands of leaves, and reading them would add nothing.
        let local_start = self.local.reader().log_start_offset();
        let is_emptied = |page: &PageRef| {
            page.summary.borrowed_count == 0
                && page.summary.end <= local_start
                && listed.segments_within(page).next().is_none()
        };
        let must_read = |page: &PageRef| {
            page.summary.level > 1
                || (page.summary.start..page.summary.end).contains(&suspect)
                || !(listed.matches(page) || is_emptied(page))
        };
        let unreadable = self
            .log
            .pages()
            .load_readable(&mut manifest, |page| listed.has_page(page) && must_read(page))
            .await?;
        let is_lost =
            |page: &&PageRef| !listed.has_page(page) || unreadable.iter().any(|(one, _)| one.id == page.id);
        let lost_pages = manifest.pages.iter().filter(is_lost).cloned().collect();
        let mut missing = missing_segments(self.log.folder, &manifest.segments, &listed.entries);
        missing.extend(manifest.pages.iter().filter(|page| is_emptied(page)).map(PageRef::as_segment));
        Ok(Comparison { manifest, missing, lost_pages })
    }
}
