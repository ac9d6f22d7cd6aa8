//! The operations of a manifest that has some of its segments in [pages](crate::pages).

use std::{borrow::Cow, collections::BTreeSet, mem::take, sync::Arc};

use bytes::Bytes;

use super::{Manifest, Segment};
use crate::pages::{
    self, Head, PAGED_FORMAT, Page, PageId, PageKind, PageRef, PageSize, PageSummary, Splitter,
};

impl Manifest {
    /// Returns whether the manifest is stored in the format with pages.
    pub fn is_paged(&self) -> bool {
        self.format >= PAGED_FORMAT
    }

    /// Returns the number of segments, including those in pages.
    pub fn segment_count(&self) -> u64 {
        self.total(|_| 1, |page| page.count)
    }

    /// Returns the number of segments that are read from another cluster's prefix.
    pub(crate) fn borrowed_count(&self) -> u64 {
        self.total(|segment| segment.origin.is_some().into(), |page| page.borrowed_count)
    }

    /// Returns the size of the batches that are read from another cluster's prefix, in bytes.
    pub fn borrowed_bytes(&self) -> u64 {
        self.total(|segment| segment.origin.map_or(0, |_| segment.bytes), |page| page.borrowed_bytes)
    }

    /// Returns the number of segments that wait for deletion.
    pub fn retired_count(&self) -> u64 {
        let own = |page: &PageRef| page.summary.count.saturating_sub(page.summary.borrowed_count);
        self.retired_pages
            .iter()
            .map(|(page, _)| own(page))
            .fold(self.retired.len() as u64, u64::saturating_add)
    }

    pub(super) fn total(&self, of_segment: fn(&Segment) -> u64, of_page: fn(&PageSummary) -> u64) -> u64 {
        let paged = self.pages.iter().map(|page| of_page(&page.summary));
        self.segments.iter().map(of_segment).chain(paged).fold(0, u64::saturating_add)
    }

    /// Returns the segments in offset order, with one stand-in for each page that is not loaded. A stand-in is
    /// as large as all of the page's segments, and as young as the youngest.
    pub(crate) fn outline(&self) -> Cow<'_, [Segment]> {
        if self.pages.is_empty() {
            return Cow::Borrowed(&self.segments);
        }
        let stand_in = |page: &PageRef| {
            let untimed_ms = if page.summary.has_untimed { page.summary.copied_ms } else { -1 };
            Segment { newest_ms: page.summary.newest_ms.max(untimed_ms), ..page.as_segment() }
        };
        let mut outline: Vec<_> =
            self.segments.iter().copied().chain(self.pages.iter().map(stand_in)).collect();
        outline.sort_by_key(|segment| segment.start);
        Cow::Owned(outline)
    }

    /// Checks that both lists are sorted, and that the first and the last segment are not in a page.
    pub(super) fn has_valid_pages(&self) -> bool {
        let first_start = self.segments.first().map_or(i64::MAX, |first| first.start);
        self.segments.is_sorted_by_key(|segment| segment.start)
            && self.pages.is_sorted_by_key(|page| page.summary.start)
            && self.pages.iter().all(|page| first_start < page.summary.start && page.summary.end < self.end())
    }

    /// Switches to the paged format, and moves entries to new pages if the head is too long. Returns those pages.
    pub(crate) fn split(&mut self, size: PageSize) -> Vec<(PageId, Bytes)> {
        let head = (self.leader_epoch, self.sequence);
        let splitter = Splitter { size, kind: PageKind::Manifest, head, tiered_end: i64::MAX, retained: &[] };
        let (segments, pages) = (take(&mut self.segments), take(&mut self.pages));
        let (kept, written) = splitter.split(Page { segments, lifetimes: Vec::new(), pages });
        (self.format, self.segments, self.pages) = (PAGED_FORMAT, kept.segments, kept.pages);
        written
    }

    /// Replaces each of the `lost` pages with a segment whose object is missing.
    pub(crate) fn replace_lost<'a>(&mut self, lost: impl Iterator<Item = &'a PageRef>) {
        let stand_in =
            |page: &PageRef| Arc::new(Page { segments: vec![page.as_segment()], ..Page::default() });
        self.insert(&lost.map(|page| (page.id, stand_in(page))).collect::<Vec<_>>());
    }

    /// Replaces a retired page with its contents, which get the page's deletion time.
    pub(crate) fn insert_retired(&mut self, id: PageId, page: &Page, delete_at_ms: i64) {
        self.retired_pages.retain(|(retired, _)| retired.id != id);
        if self.loaded.insert(id) {
            let own = page.segments.iter().filter(|segment| segment.origin.is_none());
            self.retired.extend(own.map(|segment| (segment.id, delete_at_ms)));
            self.retired_pages.extend(page.pages.iter().map(|child| (child.clone(), delete_at_ms)));
        }
    }
}

impl Head for Manifest {
    fn page_state(&self) -> (&[PageRef], &BTreeSet<PageId>) {
        (&self.pages, &self.loaded)
    }

    fn insert(&mut self, pages: &[(PageId, Arc<Page>)]) {
        pages::replace_references(&mut self.pages, &mut self.loaded, pages);
        self.segments.extend(pages.iter().flat_map(|(_, page)| &page.segments));
        self.segments.sort_by_key(|segment| segment.start);
    }
}
