//! `restore-points.json` of a partition: which objects hold its records at each restore point (safety rule
//! 23).
//!
//! Consecutive restore points share most objects, so each entry applies to a range of sequence numbers. Only the partition's
//! leader changes the entries, by compare-and-swap. It deletes no object that the file names.
//!
//! If the manifest has [pages](crate::pages), so does the history. The methods that return segments cover only the
//! pages that are loaded, and [`History::read`] loads all.

use std::{cmp::Reverse, collections::BTreeSet, ops::Range, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket, BucketError, Version},
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, OriginLocation, Segment},
    pages::{self, Head, PAGED_FORMAT, Page, PageId, PageKind, PageRef, PageSize, Splitter},
    tier::{PageStore, TierError},
};

/// Format version of `restore-points.json` without pages. One above [`PAGED_FORMAT`] is neither read nor replaced.
const FORMAT: u32 = 1;
/// The time within which a replica of the bucket must get each object, in milliseconds (safety rule 23).
pub(crate) const MAX_REPLICA_LAG_MS: i64 = super::HOUR_MS;
/// Maximum number of entries in the copies of pages that earlier restore points need. It covers a split of the largest
/// page at both ends of a history, but keeps the conversion of a long history from exhausting the memory.
const MAX_COPIED_ENTRIES: usize = 2500;

/// The contents of one partition at every retained restore point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    format: u32,
    /// Leader epoch of the partition leader that last wrote this file. Leaders with a lower epoch must not
    /// write it.
    pub(crate) leader_epoch: i32,
    /// Number of times that this file has been written. Object stores derive an object's version from its
    /// content, so this counter ensures that every write produces a new version.
    pub(crate) revision: u64,
    /// Sequence number of the latest restore point at which the partition's contents differed from the
    /// previous restore point.
    changed_at: u64,
    /// The partition's log start offset and the offset up to which it was compacted, at each restore point.
    /// There is one entry per change of the partition's contents. If a restore point has an entry here,
    /// `segments` lists all of its segments.
    states: Vec<Entry<State>>,
    segments: Vec<Entry<Segment>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    origins: Vec<OriginLocation>,
    /// The pages with the other entries of `segments`. Their offsets may overlap.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pages: Vec<PageRef>,
    /// Copies of the last pages that were written, newest first. A replica of the bucket can get this file before
    /// those pages, and would then lose the earlier restore points whose entries have moved there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    recent_pages: Vec<(PageId, PageCopy)>,
    /// The pages that were found missing or damaged, each with the restore points that may need it. Their objects
    /// stay until those restore points expire, because a page can be put back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lost_pages: Vec<Entry<PageRef>>,
    /// The manifest's end offset at the last change. It is set only in the paged format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tiered_end: Option<i64>,
    /// See [`Head::loaded`].
    #[serde(skip)]
    loaded: BTreeSet<PageId>,
}

/// A value that applies to the restore points from `since` up to, but not including, `until`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry<T> {
    since: u64,
    /// Sequence number of the first restore point to which the value no longer applies. `None` while the
    /// value is current.
    until: Option<u64>,
    value: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct State {
    start: i64,
    cleaned_to: i64,
}

/// A page that is repeated in the head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PageCopy {
    #[serde(flatten)]
    page: Page,
    /// Only the restore points below this sequence number are older than the page and may need it. `None` until
    /// the history's next change.
    #[serde(default)]
    until: Option<u64>,
}

impl PageCopy {
    fn entry_count(&self) -> usize {
        self.page.segments.len() + self.page.pages.len()
    }

    /// Returns whether a replica may lack the page, but have a retained restore point that needs it. Sequence
    /// numbers are times in milliseconds, so the `newest` one measures the page's age.
    fn is_needed(&self, newest: u64, retained: &[u64]) -> bool {
        self.until.is_none_or(|until| {
            retained.first().copied().unwrap_or(0) < until
                && newest.saturating_sub(until) < MAX_REPLICA_LAG_MS.cast_unsigned()
        })
    }
}

impl<T> Entry<T> {
    fn applies_to(&self, sequence: u64) -> bool {
        self.since <= sequence && self.until.is_none_or(|until| sequence < until)
    }

    fn past_range(&self) -> Option<(u64, u64)> {
        Some((self.since, self.until?))
    }

    fn is_needed(&self, retained: &[u64]) -> bool {
        self.until.is_none_or(|until| is_needed((self.since, until), retained))
    }
}

/// Returns whether a range of sequence numbers contains a retained restore point, or one that may still be in progress.
/// `retained` is sorted.
pub(crate) fn is_needed((since, until): (u64, u64), retained: &[u64]) -> bool {
    let next = retained.get(retained.partition_point(|sequence| *sequence < since));
    next.is_none_or(|next| *next < until)
}

impl History {
    /// The range that overlaps every segment.
    pub const ALL_OFFSETS: Range<i64> = i64::MIN..i64::MAX;

    /// Reads a partition's `restore-points.json` and the object's version, for a later conditional write. If the
    /// object does not exist, returns an empty history and no version. Loads all pages, so the result has none.
    ///
    /// # Errors
    /// The bucket does not respond, or the file is damaged.
    pub async fn read(
        bucket: &Bucket,
        folder: PartitionFolder,
    ) -> Result<(History, Option<Version>), TierError> {
        let (mut history, version) = History::read_head(bucket, folder).await?;
        let store = PageStore::uncached(bucket, folder);
        history.insert_recent_pages();
        store.load(&mut history, |_| true).await?;
        history.load_lost_pages(store).await?;
        let format = history.format.min(FORMAT);
        Ok((History { format, tiered_end: None, loaded: BTreeSet::new(), ..history }, version))
    }

    /// Reads the history without its pages. The head always has the last segment of the newest entry.
    pub(crate) async fn read_head(
        bucket: &Bucket,
        folder: PartitionFolder,
    ) -> Result<(History, Option<Version>), TierError> {
        let name = folder.history();
        match bucket.get_parsed(&name, History::decode_head).await {
            Ok((Ok(history), version)) => Ok((history, Some(version))),
            Ok((Err(reason), _)) => Err(TierError::Damaged { name, reason }),
            Err(BucketError::NotFound) => Ok((History::default(), None)),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether `bytes` are neither a valid history nor one in a later format.
    pub(crate) fn is_damaged(bytes: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        History::decode_head(bytes).is_err()
            && !serde_json::from_slice::<Header>(bytes).is_ok_and(|header| header.format > PAGED_FORMAT)
    }

    /// Parses the output of [`History::encode`], which may refer to pages.
    ///
    /// # Errors
    /// The reason why the bytes are not a valid history.
    pub fn decode_head(bytes: &[u8]) -> Result<History, String> {
        let history: History = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if history.format > PAGED_FORMAT {
            return Err(format!("its format version {} needs a later release of Milena", history.format));
        }
        Ok(history)
    }

    /// Serializes the history as it is stored in the bucket.
    pub fn encode(&self) -> Vec<u8> {
        let format = if self.is_paged() { PAGED_FORMAT } else { FORMAT };
        // Serializing numbers, strings and lists cannot fail.
        serde_json::to_vec(&History { format, ..self.clone() }).unwrap_or_default()
    }

    /// Returns whether the history is stored in the format with pages.
    pub(crate) fn is_paged(&self) -> bool {
        self.tiered_end.is_some() || !self.pages.is_empty() || !self.lost_pages.is_empty()
    }

    /// Returns about how many entries the history has when all its pages are loaded.
    pub(crate) fn loaded_len(&self) -> u64 {
        self.pages.iter().map(|page| page.summary.count).fold(self.segments.len() as u64, u64::saturating_add)
    }

    fn insert_recent_pages(&mut self) {
        for (id, copy) in std::mem::take(&mut self.recent_pages) {
            if self.pages.iter().any(|reference| reference.id == id) {
                self.insert(&[(id, Arc::new(copy.page))]);
            }
        }
    }

    /// Loads all readable pages, and moves the others to `lost_pages`.
    pub(crate) async fn set_aside_lost_pages(&mut self, store: PageStore<'_>) -> Result<(), TierError> {
        self.insert_recent_pages();
        store.load_readable(self, |_| true).await?;
        for page in std::mem::take(&mut self.pages) {
            // Current entries apply until the next restore point takes them from the manifest again.
            let until = (page.summary.count == 0).then_some(self.changed_at);
            self.lost_pages.push(Entry { since: 0, until, value: page });
        }
        Ok(())
    }

    pub(crate) fn lost_pages(&self) -> impl Iterator<Item = &PageRef> {
        self.lost_pages.iter().map(|entry| &entry.value)
    }

    /// Loads all readable pages for a reader. A leader must not write the result, which has no record of lost pages.
    pub(crate) async fn load_surviving(&mut self, store: PageStore<'_>) -> Result<(), TierError> {
        self.set_aside_lost_pages(store).await?;
        self.load_lost_pages(store).await
    }

    /// Loads the lost pages that were put back, and replaces the others. All other pages must be loaded.
    async fn load_lost_pages(&mut self, store: PageStore<'_>) -> Result<(), TierError> {
        let mut lost = Vec::new();
        for Entry { since, until, value } in std::mem::take(&mut self.lost_pages) {
            let mut tree = History { pages: vec![value], ..History::default() };
            store.load_readable(&mut tree, |_| true).await?;
            let entries = tree.segments.into_iter();
            self.segments.extend(entries.map(|entry| Entry { until: entry.until.or(until), ..entry }));
            lost.extend(tree.pages.into_iter().map(|value| Entry { since, until, value }));
        }
        if !lost.is_empty() {
            self.replace_lost_pages(&lost);
        }
        Ok(())
    }

    /// Fills each gap that the `lost` pages may leave in a restore point with a segment whose object is missing.
    /// Removes the restore points that may have ended in such a page.
    fn replace_lost_pages(&mut self, lost: &[Entry<PageRef>]) {
        let mut stand_ins = Vec::<Entry<Segment>>::new();
        self.segments.sort_by_key(|entry| entry.value.start);
        self.states.retain(|&Entry { since, until, value: State { mut start, .. } }| {
            let lost: Vec<_> =
                lost.iter().filter(|page| page.applies_to(since)).map(|page| &page.value).collect();
            for next in self.segments.iter().filter(|entry| entry.applies_to(since)) {
                let end = next.value.start;
                if start < end
                    && let Some(page) = lost.iter().rfind(|page| page.overlaps(&(start..end)))
                {
                    let id = ObjectId { first_offset: start, ..page.as_segment().id };
                    stand_ins.push(Entry {
                        since,
                        until,
                        value: Segment { id, start, end, ..page.as_segment() },
                    });
                }
                start = next.value.end;
            }
            until.is_none()
                || !lost.iter().any(|page| (page.summary.start..page.summary.end).contains(&start))
        });
        self.segments.extend(stand_ins);
    }

    /// Moves entries of a paged history to new pages if its head is too long. Returns those pages. `added` is the
    /// restore point that the stored history does not have yet, if there is one.
    pub(crate) fn split(
        &mut self,
        size: PageSize,
        retained: &[u64],
        added: Option<u64>,
    ) -> Vec<(PageId, Bytes)> {
        let mut recent = std::mem::take(&mut self.recent_pages);
        let Some(tiered_end) = self.tiered_end else { return Vec::new() };
        let (head, earlier_end) = ((self.leader_epoch, self.revision), self.end_without(added));
        let splitter = Splitter { size, kind: PageKind::History, head, tiered_end, retained };
        let (segments, lifetimes) =
            self.segments.iter().map(|entry| (entry.value, (entry.since, entry.until))).unzip();
        let (kept, written) =
            splitter.split(Page { segments, lifetimes, pages: std::mem::take(&mut self.pages) });
        self.segments = entries_of(&kept).collect();
        self.pages = kept.pages;
        recent.retain(|(id, _)| !self.loaded.contains(id));
        let mut copies = copy_pages(&written, earlier_end);
        copies.append(&mut recent);
        let (mut all_entries, mut needed_entries) = (0, 0);
        // A few small copies always stay, which also completes the newest restore points sooner.
        copies.retain(|(_, copy)| {
            let is_needed = copy.is_needed(self.changed_at, retained);
            all_entries += copy.entry_count();
            needed_entries += if is_needed { copy.entry_count() } else { 0 };
            all_entries <= size.max_head_entries() || is_needed && needed_entries <= MAX_COPIED_ENTRIES
        });
        self.recent_pages = copies;
        written
    }

    /// Returns the highest offset at which a restore point other than `added` may end.
    fn end_without(&self, added: Option<u64>) -> Option<i64> {
        let starts = self.states.iter().map(|entry| (entry.since, entry.value.start));
        let ends = self.segments.iter().map(|entry| (entry.since, entry.value.end));
        let earlier = starts.chain(ends).filter(|(since, _)| Some(*since) != added).map(|(_, offset)| offset);
        earlier.chain(self.pages.iter().chain(self.lost_pages()).map(|page| page.summary.end)).max()
    }

    /// Returns the offsets that retention, uploads and restore points may have changed since the last entry,
    /// given the offsets that are `tiered` now. They include the last segment, which keeps it in the head.
    pub(crate) fn changes_at_ends(&self, tiered: Range<i64>) -> Vec<Range<i64>> {
        match self.states.last().filter(|state| state.until.is_none()).zip(self.tiered_end) {
            Some((state, end)) => {
                vec![state.value.start..tiered.start, end.min(tiered.end).saturating_sub(1)..i64::MAX]
            }
            None => vec![History::ALL_OFFSETS],
        }
    }

    /// Returns whether the newest restore point has exactly the segments of `contents`, including those in pages.
    pub(crate) fn has_current(&self, contents: &Manifest) -> bool {
        pages::entry_sum(self.current_segments(), &self.pages)
            == pages::entry_sum(contents.segments.iter(), &contents.pages)
    }

    /// Returns the partition's contents at a restore point, without the records in packs. Returns `None` if they
    /// are unknown or invalid.
    pub fn at(&self, sequence: u64) -> Option<Manifest> {
        let state = self.states.iter().find(|entry| entry.applies_to(sequence))?.value;
        let segments = self.segments.iter().filter(|entry| entry.applies_to(sequence));
        let mut manifest = Manifest::empty(state.start);
        manifest.cleaned_to = state.cleaned_to;
        manifest.origins.clone_from(&self.origins);
        manifest.segments = segments.map(|entry| entry.value).collect();
        manifest.segments.sort_by_key(|segment| segment.start);
        manifest.validate().is_ok().then_some(manifest)
    }

    /// Returns the sequence number of the last change at or before a restore point.
    pub(crate) fn unchanged_since(&self, sequence: u64) -> Option<u64> {
        self.states.iter().find(|entry| entry.applies_to(sequence)).map(|entry| entry.since)
    }

    /// Records that the partition has these `contents` at the restore point numbered `sequence`, and at later
    /// restore points until the next change. `contents` is `None` if the partition has no records to restore.
    /// Only the segments that overlap `changes` are compared, and their pages must be loaded.
    ///
    /// # Errors
    /// The history already has a change at or after `sequence`. The error is that change's sequence number.
    pub fn record(
        &mut self,
        sequence: u64,
        contents: Option<&Manifest>,
        changes: &[Range<i64>],
    ) -> Result<(), u64> {
        if sequence <= self.changed_at {
            return Err(self.changed_at);
        }
        let key = |segment: &Segment| (segment.id, segment.start, segment.end);
        let state = contents.map(|contents| State { start: contents.start, cleaned_to: contents.cleaned_to });
        let is_compared = |segment: &&Segment| {
            changes.iter().any(|offsets| {
                !offsets.is_empty() && segment.start < offsets.end && offsets.start < segment.end
            })
        };
        let wanted: BTreeSet<_> =
            contents.iter().flat_map(|contents| &contents.segments).filter(is_compared).map(key).collect();
        let current: BTreeSet<_> = self.current_segments().filter(is_compared).map(key).collect();
        let current_state = self.states.last_mut().filter(|entry| entry.until.is_none());
        let is_complete = self.lost_pages.iter().all(|page| page.until.is_some());
        if is_complete && wanted == current && state == current_state.as_ref().map(|entry| entry.value) {
            return Ok(());
        }
        self.changed_at = sequence;
        for (_, copy) in &mut self.recent_pages {
            copy.until.get_or_insert(sequence);
        }
        for page in &mut self.lost_pages {
            page.until.get_or_insert(sequence);
        }
        if let Some(entry) = current_state {
            entry.until = Some(sequence);
        }
        self.states.extend(state.map(|value| Entry { since: sequence, until: None, value }));
        for entry in &mut self.segments {
            if entry.until.is_none() && is_compared(&&entry.value) && !wanted.contains(&key(&entry.value)) {
                entry.until = Some(sequence);
            }
        }
        let Some(contents) = contents else { return Ok(()) };
        for segment in contents
            .segments
            .iter()
            .filter(|segment| is_compared(segment) && !current.contains(&key(segment)))
        {
            let place = segment.origin.and_then(|index| contents.origins.get(usize::from(index)));
            let value = Segment { origin: place.map(|place| self.origin_index(place)), ..*segment };
            self.segments.push(Entry { since: sequence, until: None, value });
        }
        Ok(())
    }

    fn origin_index(&mut self, place: &OriginLocation) -> u16 {
        let index = self.origins.iter().position(|known| known == place).unwrap_or_else(|| {
            self.origins.push(place.clone());
            self.origins.len() - 1
        });
        u16::try_from(index).unwrap_or(u16::MAX)
    }

    /// Returns the number of loaded segment entries of all restore points.
    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the partition's segments as of the newest restore point.
    pub(crate) fn current_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().filter(|entry| entry.until.is_none()).map(|entry| &entry.value)
    }

    /// Returns this cluster's own objects that have `offset` in any restore point, newest first.
    pub(crate) fn objects_with(&self, offset: i64) -> Vec<Segment> {
        let has_offset = |one: &Segment| one.origin.is_none() && (one.start..one.end).contains(&offset);
        let mut entries: Vec<_> = self.segments.iter().filter(|entry| has_offset(&entry.value)).collect();
        entries.sort_by_key(|entry| Reverse(entry.since));
        entries.into_iter().map(|entry| entry.value).collect()
    }

    /// Returns the IDs of the bucket objects that restore points refer to, and that must therefore not be
    /// deleted. Omits objects that belong to a cluster from which this cluster was restored or copied.
    pub(crate) fn pinned_objects(&self) -> BTreeSet<ObjectId> {
        let own = self.segments.iter().filter(|entry| entry.value.origin.is_none());
        own.map(|entry| entry.value.id).collect()
    }

    /// Returns the range of restore points to which each past segment belongs, as `(since, until)` sequence
    /// numbers. A past segment is one that the newest restore point no longer contains.
    pub(crate) fn past_ranges(&self) -> BTreeSet<(u64, u64)> {
        let paged = self.pages.iter().flat_map(|page| page.summary.past.iter().copied());
        let lost = self.lost_pages.iter().filter_map(Entry::past_range);
        self.segments.iter().filter_map(Entry::past_range).chain(paged).chain(lost).collect()
    }

    /// Removes the entries that apply only to expired restore points. `retained` has the sequence numbers of
    /// the restore points that have not expired. Returns the IDs of the bucket objects that no entry refers
    /// to anymore.
    pub fn prune(&mut self, retained: &[u64]) -> Vec<ObjectId> {
        let before = self.pinned_objects();
        self.states.retain(|entry| entry.is_needed(retained));
        self.segments.retain(|entry| entry.is_needed(retained));
        self.lost_pages.retain(|entry| entry.is_needed(retained));
        before.difference(&self.pinned_objects()).copied().collect()
    }
}

/// Returns copies of the `written` pages, parents first. The earlier restore points do not need a page that starts above
/// their end. A page that starts there is needed, because it could hide further entries of theirs.
fn copy_pages(written: &[(PageId, Bytes)], earlier_end: Option<i64>) -> Vec<(PageId, PageCopy)> {
    let copy = |(id, bytes): &(PageId, Bytes)| {
        let page: Page = serde_json::from_slice(bytes).ok()?;
        let children = page.pages.iter().map(|child| child.summary.start);
        let start = page.segments.iter().map(|segment| segment.start).chain(children).min();
        Some((*id, PageCopy { page, until: (start > earlier_end).then_some(0) }))
    };
    let mut copies: Vec<(PageId, PageCopy)> = written.iter().rev().filter_map(copy).collect();
    let needed = copies.iter().filter(|(_, copy)| copy.until.is_none());
    if needed.map(|(_, copy)| copy.entry_count()).sum::<usize>() > MAX_COPIED_ENTRIES {
        // A restore point needs all of its pages, so copies of only some would make the file longer for nothing.
        for (_, copy) in &mut copies {
            copy.until = Some(0);
        }
    }
    copies
}

fn entries_of(page: &Page) -> impl Iterator<Item = Entry<Segment>> {
    page.entries().map(|(value, (since, until))| Entry { since, until, value })
}

impl Head for History {
    fn page_state(&self) -> (&[PageRef], &BTreeSet<PageId>) {
        (&self.pages, &self.loaded)
    }

    fn insert(&mut self, pages: &[(PageId, Arc<Page>)]) {
        pages::replace_references(&mut self.pages, &mut self.loaded, pages);
        self.segments.extend(pages.iter().flat_map(|(_, page)| entries_of(page)));
    }
}
