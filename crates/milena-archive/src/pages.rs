//! Pages: immutable objects with the older entries of a manifest or of `restore-points.json`. Does no I/O.
//!
//! Each of those files is the *head* of a tree. It lists a few dozen entries and references to pages, and so
//! does each page. A reference summarizes everything below it, so most decisions need no page. To change an
//! entry, the leader loads its pages into a copy of the head, edits the copy, and splits it into new pages.
//!
//! Only the head for which a page was written can introduce it, and a page that has left its tree never
//! returns (safety rule 19).

mod split;

use std::{collections::BTreeSet, fmt, ops::Range, sync::Arc};

use milena_records::crc32c;
use serde::{Deserialize, Serialize};

pub(crate) use split::{PageSize, Splitter};

use crate::{
    layout::{ObjectId, PartitionFolder},
    manifest::Segment,
};

/// Format version of a head that may refer to pages. It also covers the format of those pages.
pub(crate) const PAGED_FORMAT: u32 = 2;

/// The file whose entries a page holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum PageKind {
    Manifest,
    History,
}

impl PageKind {
    fn extension(self) -> &'static str {
        match self {
            PageKind::Manifest => "manifest-page",
            PageKind::History => "history-page",
        }
    }
}

/// The name of a page within its partition's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct PageId {
    pub kind: PageKind,
    /// The leader epoch and the write count of the head for which the page was written.
    pub head: (i32, u64),
    random: u64,
}

impl PageId {
    pub(crate) fn name(self, folder: PartitionFolder) -> String {
        format!("{folder}/{self}")
    }

    /// Returns the page that an object name refers to, if it belongs to `folder`.
    pub(crate) fn from_name(folder: PartitionFolder, name: &str) -> Option<PageId> {
        PageId::parse(name.rsplit('/').next()?).filter(|id| id.name(folder) == name)
    }

    fn parse(text: &str) -> Option<PageId> {
        let (stem, extension) = text.split_once('.')?;
        let kind =
            [PageKind::Manifest, PageKind::History].into_iter().find(|kind| kind.extension() == extension)?;
        let (leader_epoch, rest) = stem.split_once('-')?;
        let (revision, random) = rest.split_once('-')?;
        let head = (leader_epoch.parse().ok()?, revision.parse().ok()?);
        Some(PageId { kind, head, random: u64::from_str_radix(random, 16).ok()? })
    }
}

impl fmt::Display for PageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}.{}", self.head.0, self.head.1, self.random, self.kind.extension())
    }
}

impl From<PageId> for String {
    fn from(id: PageId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for PageId {
    type Error = String;

    fn try_from(text: String) -> Result<PageId, String> {
        PageId::parse(&text).ok_or_else(|| format!("'{text}' is not a valid page name"))
    }
}

/// The first restore point that has a segment, and the first that no longer has it. An entry is *current*
/// until then. All entries of a manifest are current.
pub(crate) type Lifetime = (u64, Option<u64>);

/// The contents of a page. Both lists are sorted by start offset, and may interleave.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Page {
    pub segments: Vec<Segment>,
    /// The lifetime of each segment. Empty in a manifest's page.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lifetimes: Vec<Lifetime>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<PageRef>,
}

impl Page {
    /// Parses a page, and checks that it is the one that `reference` describes.
    pub(crate) fn decode(bytes: &[u8], reference: &PageRef) -> Result<Page, String> {
        if crc32c(bytes) != reference.crc {
            return Err("its checksum is wrong".to_owned());
        }
        let (page, mut summary) = Page::parse(bytes)?;
        summary.past.clone_from(&reference.summary.past);
        if summary == reference.summary { Ok(page) } else { Err("it does not match its summary".to_owned()) }
    }

    fn parse(bytes: &[u8]) -> Result<(Page, PageSummary), String> {
        let page: Page = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let summary = page.summarize().ok_or("it is empty")?;
        let is_valid = page.segments.iter().all(|segment| (0..segment.end).contains(&segment.start))
            && page.pages.iter().all(|child| child.summary.level < summary.level);
        if is_valid { Ok((page, summary)) } else { Err("it has an invalid entry".to_owned()) }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (Segment, Lifetime)> {
        let lifetimes = self.lifetimes.iter().copied().chain(std::iter::repeat((0, None)));
        self.segments.iter().copied().zip(lifetimes)
    }

    /// Returns the approximate size in memory, in bytes.
    pub(crate) fn memory(&self) -> usize {
        size_of_val(&*self.segments) + size_of_val(&*self.lifetimes) + size_of_val(&*self.pages)
    }

    fn summarize(&self) -> Option<PageSummary> {
        let entries = self.entries().map(|(segment, lifetime)| PageSummary::of(&segment, lifetime));
        let all =
            entries.chain(self.pages.iter().map(|page| page.summary.clone())).reduce(PageSummary::merge)?;
        Some(PageSummary { level: all.level.saturating_add(1), pages: all.pages.saturating_add(1), ..all })
    }
}

/// Checks that `bytes` are a well-formed page.
///
/// # Errors
/// The reason why they are not.
pub fn check_page(bytes: &[u8]) -> Result<(), String> {
    Page::parse(bytes).map(drop)
}

/// A reference to a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageRef {
    pub id: PageId,
    /// Size of the object, in bytes.
    pub size: u64,
    /// CRC-32C of the object.
    crc: u32,
    pub summary: PageSummary,
}

impl PageRef {
    pub(crate) fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.summary.start.max(offsets.start) < self.summary.end.min(offsets.end)
    }

    /// Returns whether this page or one below it may list any of the sorted `objects`.
    pub(crate) fn may_list(&self, objects: &[ObjectId]) -> bool {
        let (first, last) = self.summary.objects;
        let next = objects.get(objects.partition_point(|id| id.first_offset < first));
        next.is_some_and(|id| id.first_offset <= last)
    }

    /// Describes the page's records as if they were one segment. No object has that segment's name.
    pub(crate) fn as_segment(&self) -> Segment {
        let PageSummary { start, end, bytes, newest_ms, copied_ms, .. } = self.summary;
        let id = ObjectId {
            first_offset: start,
            leader_epoch: self.id.head.0,
            random: self.id.random,
            is_tail: false,
        };
        Segment {
            id,
            start,
            end,
            bytes,
            index_bytes: 0,
            producer_bytes: 0,
            newest_ms,
            copied_ms,
            origin: None,
        }
    }
}

/// Totals and bounds of all entries in and below a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageSummary {
    /// Height in the tree: 1 for a page that refers to no other.
    pub level: u16,
    /// Number of pages, including this one.
    pub pages: u64,
    pub start: i64,
    pub end: i64,
    /// Number of current entries.
    pub count: u64,
    pub bytes: u64,
    pub newest_ms: i64,
    pub copied_ms: i64,
    /// The lowest and the highest first offset in the objects' names.
    pub objects: (i64, i64),
    /// Sum of the [`object_hash`] of this cluster's segment objects, for comparison with a listing.
    pub object_sum: u64,
    /// Sum of the [`entry_hash`] of the current entries, for comparison with another tree.
    pub entry_sum: u64,
    /// Whether a segment has no timestamps.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_untimed: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub borrowed_count: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub borrowed_bytes: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_tail: bool,
    /// Ranges of restore points. When all restore points of a range have expired, an entry can be pruned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub past: Vec<(u64, u64)>,
}

impl PageSummary {
    fn of(segment: &Segment, (since, until): Lifetime) -> PageSummary {
        let Segment { id, start, end, bytes, newest_ms, copied_ms, origin, .. } = *segment;
        let size = bytes.saturating_add(u64::from(segment.index_bytes) + u64::from(segment.producer_bytes));
        PageSummary {
            level: 0,
            pages: 0,
            start,
            end,
            count: until.is_none().into(),
            bytes,
            newest_ms,
            copied_ms,
            objects: (id.first_offset, id.first_offset),
            object_sum: if origin.is_none() && !id.is_tail { object_hash(id, size) } else { 0 },
            entry_sum: if until.is_none() { entry_hash(segment) } else { 0 },
            has_untimed: newest_ms < 0,
            borrowed_count: origin.is_some().into(),
            borrowed_bytes: origin.map_or(0, |_| bytes),
            has_tail: id.is_tail,
            past: until.map(|until| (since, until)).into_iter().collect(),
        }
    }

    fn merge(mut self, other: PageSummary) -> PageSummary {
        self.past.extend(other.past);
        PageSummary {
            level: self.level.max(other.level),
            pages: self.pages.saturating_add(other.pages),
            start: self.start.min(other.start),
            end: self.end.max(other.end),
            count: self.count.saturating_add(other.count),
            bytes: self.bytes.saturating_add(other.bytes),
            newest_ms: self.newest_ms.max(other.newest_ms),
            copied_ms: self.copied_ms.max(other.copied_ms),
            objects: (self.objects.0.min(other.objects.0), self.objects.1.max(other.objects.1)),
            object_sum: self.object_sum.wrapping_add(other.object_sum),
            entry_sum: self.entry_sum.wrapping_add(other.entry_sum),
            has_untimed: self.has_untimed || other.has_untimed,
            borrowed_count: self.borrowed_count.saturating_add(other.borrowed_count),
            borrowed_bytes: self.borrowed_bytes.saturating_add(other.borrowed_bytes),
            has_tail: self.has_tail || other.has_tail,
            past: self.past,
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Hashes an object's name and size.
pub(crate) fn object_hash(id: ObjectId, size: u64) -> u64 {
    hash([id.random, id.first_offset.cast_unsigned(), size])
}

/// Hashes a segment's object and the offsets that are served from it.
fn entry_hash(segment: &Segment) -> u64 {
    hash([segment.id.random, segment.start.cast_unsigned(), segment.end.cast_unsigned()])
}

/// Returns a checksum of a tree's current entries that does not depend on how they are divided into pages.
pub(crate) fn entry_sum<'a>(current: impl Iterator<Item = &'a Segment>, pages: &[PageRef]) -> u64 {
    current.map(entry_hash).chain(pages.iter().map(|page| page.summary.entry_sum)).fold(0, u64::wrapping_add)
}

/// Mixes words with the SplitMix64 finalizer. Sums of the results are stored, so it must never change.
fn hash(words: [u64; 3]) -> u64 {
    words.into_iter().fold(0x9e37_79b9_7f4a_7c15, |state: u64, word| {
        let mixed = state ^ word;
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}

/// The result of one step in the search for an offset in a manifest's tree.
pub(crate) enum Step {
    /// The first segment that ends above the offset, if there is one.
    Done(Option<Segment>),
    /// The page in which the search continues.
    Descend(PageRef),
}

impl Step {
    pub(crate) fn toward(offset: i64, segments: &[Segment], pages: &[PageRef]) -> Step {
        let segment = segments.get(segments.partition_point(|segment| segment.end <= offset));
        Step::first_of(segment, pages.get(pages.partition_point(|page| page.summary.end <= offset)))
    }

    pub(crate) fn first_of(segment: Option<&Segment>, page: Option<&PageRef>) -> Step {
        match page.filter(|page| segment.is_none_or(|segment| page.summary.start < segment.start)) {
            Some(page) => Step::Descend(page.clone()),
            None => Step::Done(segment.copied()),
        }
    }
}

/// A head, or a copy of one into which some pages have been loaded.
pub(crate) trait Head: Send {
    /// Returns [`Head::pages`] and [`Head::loaded`].
    fn page_state(&self) -> (&[PageRef], &BTreeSet<PageId>);

    /// Replaces the references to these pages with their contents.
    fn insert(&mut self, pages: &[(PageId, Arc<Page>)]);

    /// Returns the references to the pages that are not loaded.
    fn pages(&self) -> &[PageRef] {
        self.page_state().0
    }

    /// Returns the pages that are loaded. Writing this copy removes them from the tree.
    fn loaded(&self) -> &BTreeSet<PageId> {
        self.page_state().1
    }
}

/// A shared head is copied only if a page is loaded into it.
impl<H: Head + Clone + Sync> Head for Arc<H> {
    fn page_state(&self) -> (&[PageRef], &BTreeSet<PageId>) {
        H::page_state(self)
    }

    fn insert(&mut self, pages: &[(PageId, Arc<Page>)]) {
        Arc::make_mut(self).insert(pages);
    }
}

/// Implements [`Head::insert`] for a head's references.
pub(crate) fn replace_references(
    references: &mut Vec<PageRef>,
    loaded: &mut BTreeSet<PageId>,
    pages: &[(PageId, Arc<Page>)],
) {
    loaded.extend(pages.iter().map(|(id, _)| *id));
    references.retain(|page| !loaded.contains(&page.id));
    references.extend(pages.iter().flat_map(|(_, page)| page.pages.iter().cloned()));
    references.sort_by_key(|page| page.summary.start);
}
