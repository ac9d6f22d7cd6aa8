//! Decides which entries of a head move to new pages.
//!
//! A head has the same maximum length however long the history is, and the tree below it grows in height
//! instead. The oldest and the newest current segments stay in the head, because retention and uploads work
//! there.

use std::{cmp::Reverse, collections::BTreeSet, ops::Range};

use bytes::Bytes;
use milena_records::crc32c;

use super::{Lifetime, Page, PageId, PageKind, PageRef};
use crate::manifest::Segment;

/// The usual number of entries in a page, from which the other limits follow. It is not part of the format.
#[derive(Clone, Copy)]
pub(crate) struct PageSize(pub usize);

impl PageSize {
    pub(crate) const DEFAULT: PageSize = PageSize(16);

    pub(crate) fn max_head_entries(self) -> usize {
        3 * self.0
    }

    fn newest_in_head(self) -> usize {
        self.0.div_ceil(4)
    }

    fn min_entries(self) -> usize {
        (self.0 / 2).max(2)
    }

    /// Returns the length of the next page of a run. Pages grow toward the middle of a long run, so that it
    /// takes few requests to write, while a change at either end still loads a small page.
    fn next_entries(self, done: usize, left: usize) -> usize {
        done.min(left / 2).min(64 * self.0).max(self.0).max(self.min_entries()).min(left)
    }
}

enum Item {
    Entry(Segment, Lifetime),
    Page(Box<PageRef>),
}

impl Item {
    fn start(&self) -> i64 {
        match self {
            Item::Entry(segment, _) => segment.start,
            Item::Page(page) => page.summary.start,
        }
    }

    fn level(&self) -> u16 {
        match self {
            Item::Entry(..) => 0,
            Item::Page(page) => page.summary.level,
        }
    }

    fn has_current(&self) -> bool {
        match self {
            Item::Entry(_, (_, until)) => until.is_none(),
            Item::Page(page) => page.summary.count > 0,
        }
    }
}

/// Builds the pages for one write of a head.
pub(crate) struct Splitter<'a> {
    pub size: PageSize,
    pub kind: PageKind,
    /// See [`PageId::head`].
    pub head: (i32, u64),
    /// Current segments that end above this offset stay in the head, because they are about to be replaced.
    pub tiered_end: i64,
    /// Sorted sequence numbers of the retained restore points.
    pub retained: &'a [u64],
}

impl Splitter<'_> {
    /// Returns the entries that stay in the head, and the pages that must be stored before it.
    pub(crate) fn split(&self, head: Page) -> (Page, Vec<(PageId, Bytes)>) {
        let mut items: Vec<Item> =
            head.entries().map(|(segment, lifetime)| Item::Entry(segment, lifetime)).collect();
        items.extend(head.pages.into_iter().map(|page| Item::Page(Box::new(page))));
        items.sort_by_key(Item::start);
        let mut written = Vec::new();
        while let Some((run, mut excess)) = self.next_run(&items) {
            let mut rest = items.split_off(run.start).into_iter();
            let mut done = 0;
            while excess > 0 && run.len() - done >= self.size.min_entries() {
                let count = self.size.next_entries(done, run.len() - done);
                if let Some((page, bytes)) = self.encode(&self.collect(rest.by_ref().take(count))) {
                    written.push((page.id, bytes));
                    items.push(Item::Page(Box::new(page)));
                }
                (done, excess) = (done + count, excess.saturating_sub(count - 1));
            }
            items.extend(rest);
        }
        (self.collect(items.into_iter()), written)
    }

    /// Returns the adjacent items that make the lowest pages, and by how many items the head is too long.
    fn next_run(&self, items: &[Item]) -> Option<(Range<usize>, usize)> {
        let first = items.iter().position(Item::has_current).unwrap_or(items.len());
        let oldest = first
            ..first + items.iter().skip(first).take(self.size.0).take_while(|item| item.level() == 0).count();
        let is_untiered =
            |item: &Item| matches!(item, Item::Entry(segment, (_, None)) if segment.end > self.tiered_end);
        let tiered = items.iter().position(is_untiered).unwrap_or(items.len());
        let excess = tiered.checked_sub(self.size.max_head_entries()).filter(|excess| *excess > 0)?;
        let last = items.iter().rposition(|item| matches!(item, Item::Entry(_, (_, None))));
        let movable = items.get(..tiered.saturating_sub(self.size.newest_in_head()))?;
        let levels: BTreeSet<u16> = movable.iter().map(Item::level).collect();
        levels.into_iter().find_map(|level| {
            let (mut longest, mut start) = (0..0, 0);
            for (index, item) in movable.iter().enumerate() {
                if item.level() > level || oldest.contains(&index) || Some(index) == last {
                    start = index + 1;
                } else if index + 1 - start > longest.len() {
                    longest = start..index + 1;
                }
            }
            (longest.len() >= self.size.min_entries()).then_some((longest, excess))
        })
    }

    fn collect(&self, items: impl Iterator<Item = Item>) -> Page {
        let mut page = Page::default();
        for item in items {
            match item {
                Item::Entry(segment, lifetime) => {
                    page.segments.push(segment);
                    page.lifetimes.extend((self.kind == PageKind::History).then_some(lifetime));
                }
                Item::Page(child) => page.pages.push(*child),
            }
        }
        page
    }

    fn encode(&self, page: &Page) -> Option<(PageRef, Bytes)> {
        let mut summary = page.summarize()?;
        summary.past = first_to_expire(summary.past, self.retained);
        // Serializing numbers, strings and lists cannot fail.
        let bytes = serde_json::to_vec(page).unwrap_or_default();
        let id = PageId { kind: self.kind, head: self.head, random: rand::random() };
        Some((PageRef { id, size: bytes.len() as u64, crc: crc32c(&bytes), summary }, bytes.into()))
    }
}

/// Removes each range of restore points that cannot expire before another one does, which leaves about one per
/// retained restore point at most.
fn first_to_expire(mut ranges: Vec<(u64, u64)>, retained: &[u64]) -> Vec<(u64, u64)> {
    // Expired restore points make no difference, so extend each range back over them.
    for (since, _) in ranges.iter_mut().filter(|(since, _)| Some(since) <= retained.last()) {
        let previous = retained.partition_point(|sequence| *sequence < *since).checked_sub(1);
        *since = previous.and_then(|index| retained.get(index)).map_or(0, |sequence| sequence + 1);
    }
    ranges.sort_by_key(|(since, until)| (*until, Reverse(*since)));
    ranges.dedup_by(|later, kept| later.0 <= kept.0);
    ranges
}
