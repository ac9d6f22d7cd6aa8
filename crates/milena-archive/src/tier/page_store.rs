//! Reads, caches and writes a partition's [pages](crate::pages).

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::Semaphore;

use super::{
    Archive, ArchivedLog, LoadLimit, TierError, archive::MAX_MANIFEST_REQUESTS, cache::Slots, to_u64,
};
use crate::{
    bucket::{Bucket, BucketError},
    layout::PartitionFolder,
    manifest::{Manifest, Segment},
    pages::{Head, Page, PageId, PageRef, PageSize, Step},
};

/// Limits of the page cache: its size in bytes and its number of entries.
const CACHE_LIMITS: (u64, usize) = (32 << 20, 8192);
/// Maximum number of concurrent page requests of one operation.
const CONCURRENCY: usize = 16;

/// The paging state that all partitions of a broker share.
pub(super) struct Paging {
    is_enabled: AtomicBool,
    /// The [`PageSize`], which simulations lower.
    pub(super) page_entries: AtomicUsize,
    pub(super) cache: Slots<PageId, Page>,
    requests: Semaphore,
    pub(super) loads: LoadLimit,
}

impl Paging {
    pub(super) fn new() -> Paging {
        Paging {
            is_enabled: AtomicBool::new(false),
            page_entries: AtomicUsize::new(PageSize::DEFAULT.0),
            cache: Slots::new(CACHE_LIMITS.0, CACHE_LIMITS.1),
            requests: Semaphore::new(MAX_MANIFEST_REQUESTS),
            loads: LoadLimit::new(),
        }
    }

    pub(super) fn size(&self) -> PageSize {
        PageSize(self.page_entries.load(Ordering::Relaxed))
    }

    /// Returns whether a manifest should change to the paged format.
    pub(super) fn should_convert(&self, manifest: &Manifest) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
            && !manifest.is_paged()
            && manifest.segments.len() > self.size().max_head_entries()
    }
}

impl Archive {
    /// Allows leaders to convert long manifests to the paged format, which all brokers must support. It is off
    /// by default. A manifest that is already paged stays so.
    pub fn set_paging(&self, is_enabled: bool) {
        self.paging.is_enabled.store(is_enabled, Ordering::Relaxed);
    }
}

impl ArchivedLog {
    pub(super) fn pages(&self) -> PageStore<'_> {
        PageStore { bucket: &self.archive.bucket, folder: self.folder, shared: Some(&self.archive.paging) }
    }

    /// Returns the first segment that ends above `offset`, even if it is in a page.
    ///
    /// # Errors
    /// A bucket request failed, or a page is missing or damaged.
    pub async fn segment_at(&self, manifest: &Manifest, offset: i64) -> Result<Option<Segment>, TierError> {
        let mut step = Step::toward(offset, &manifest.segments, &manifest.pages);
        loop {
            let page = match step {
                Step::Done(segment) => return Ok(segment),
                Step::Descend(page) => self.pages().read(&page).await?,
            };
            step = Step::toward(offset, &page.segments, &page.pages);
        }
    }

    /// Stores new pages.
    pub(super) async fn write_pages(&self, pages: Vec<(PageId, Bytes)>) -> Result<(), BucketError> {
        let writes = stream::iter(pages).map(|(id, bytes)| async move {
            let _turn = self.archive.paging.requests.acquire().await;
            self.archive.bucket.put(&id.name(self.folder), bytes).await.map(drop)
        });
        writes.buffer_unordered(CONCURRENCY).try_collect().await
    }
}

/// Loads the pages of one partition into copies of its heads.
#[derive(Clone, Copy)]
pub(crate) struct PageStore<'a> {
    bucket: &'a Bucket,
    folder: PartitionFolder,
    shared: Option<&'a Paging>,
}

impl<'a> PageStore<'a> {
    pub(crate) fn uncached(bucket: &'a Bucket, folder: PartitionFolder) -> PageStore<'a> {
        PageStore { bucket, folder, shared: None }
    }

    /// Reads a page from the bucket, even if it is cached.
    pub(super) async fn download(self, page: &PageRef) -> Result<Page, TierError> {
        let _turn = match self.shared {
            Some(shared) => shared.requests.acquire().await.ok(),
            None => None,
        };
        let name = page.id.name(self.folder);
        match self.bucket.get(&name).await {
            Ok((bytes, _)) => {
                Page::decode(&bytes, page).map_err(|reason| TierError::Damaged { name, reason })
            }
            Err(BucketError::NotFound) => Err(TierError::Missing(name)),
            Err(error) => Err(error.into()),
        }
    }

    async fn read(self, reference: &PageRef) -> Result<Arc<Page>, TierError> {
        if let Some(page) = self.shared.and_then(|shared| shared.cache.get(reference.id)) {
            return Ok(page);
        }
        // Boxed, so that the tasks of partitions without pages stay small.
        let page = Box::pin(self.download(reference)).await?;
        if let Some(shared) = self.shared {
            shared.cache.put(reference.id, page.clone(), to_u64(page.memory()));
        }
        Ok(Arc::new(page))
    }

    /// Loads the pages that `is_wanted` selects, and then those that it selects among their children.
    pub(crate) async fn load(
        self,
        head: &mut impl Head,
        is_wanted: impl Fn(&PageRef) -> bool + Send,
    ) -> Result<(), TierError> {
        self.load_readable(head, is_wanted).await?.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Like [`PageStore::load`], but skips missing and damaged pages, and returns them.
    pub(crate) async fn load_readable(
        self,
        head: &mut impl Head,
        is_wanted: impl Fn(&PageRef) -> bool + Send,
    ) -> Result<Vec<(PageRef, TierError)>, TierError> {
        let (mut unreadable, mut tried) = (Vec::new(), BTreeSet::new());
        loop {
            if let Some(page) = head.pages().iter().find(|page| head.loaded().contains(&page.id)) {
                let reason = "it is referenced twice".to_owned();
                return Err(TierError::Damaged { name: page.id.name(self.folder), reason });
            }
            let wanted: Vec<PageRef> = head
                .pages()
                .iter()
                .filter(|page| is_wanted(page) && tried.insert(page.id))
                .cloned()
                .collect();
            if wanted.is_empty() {
                return Ok(unreadable);
            }
            let reads = stream::iter(wanted).map(|page| async move { (self.read(&page).await, page) });
            let (mut reads, mut loaded) = (reads.buffered(CONCURRENCY), Vec::new());
            while let Some((read, page)) = reads.next().await {
                match read {
                    Ok(contents) => loaded.push((page.id, contents)),
                    Err(error) if error.is_unreadable() => unreadable.push((page, error)),
                    Err(error) => return Err(error),
                }
            }
            head.insert(&loaded);
        }
    }

    /// Loads all segments of a manifest for a restore. A lost page becomes one missing segment.
    pub(crate) async fn load_surviving(self, manifest: &mut Manifest) -> Result<(), TierError> {
        let lost = self.load_readable(manifest, |_| true).await?;
        manifest.replace_lost(lost.iter().map(|(page, _)| page));
        manifest.validate().map_err(|reason| TierError::Damaged { name: self.folder.manifest(), reason })
    }

    pub(super) async fn load_one(self, head: &mut impl Head, id: PageId) -> Result<(), TierError> {
        self.load(head, |page| page.id == id).await
    }

    /// Loads and returns the first segment that `matches`. If any segment of a page matches, so must
    /// [`PageRef::as_segment`].
    pub(super) async fn load_first(
        self,
        manifest: &mut Arc<Manifest>,
        matches: impl Fn(&Segment) -> bool + Send,
    ) -> Result<Option<Segment>, TierError> {
        loop {
            let page = manifest.pages.iter().find(|page| matches(&page.as_segment()));
            let step = Step::first_of(manifest.segments.iter().find(|segment| matches(segment)), page);
            match step {
                Step::Done(segment) => return Ok(segment),
                Step::Descend(page) => self.load_one(manifest, page.id).await?,
            }
        }
    }

    /// Loads the last segment that starts below `offset`, as [`Manifest::cut`] requires.
    pub(super) async fn load_before(self, manifest: &mut Manifest, offset: i64) -> Result<(), TierError> {
        loop {
            let start = manifest.segments.iter().map(|segment| segment.start).rfind(|start| *start < offset);
            let page = manifest.pages.iter().rfind(|page| page.summary.start < offset);
            let Some(id) = page.filter(|page| Some(page.summary.start) > start).map(|page| page.id) else {
                return Ok(());
            };
            self.load_one(manifest, id).await?;
        }
    }

    /// Loads the retired pages that `is_wanted` selects, given their deletion time, until they have added
    /// `limit` retired objects. An unreadable page counts as empty, which leaves its objects to the sweep.
    pub(crate) async fn load_retired(
        self,
        manifest: &mut Arc<Manifest>,
        limit: usize,
        is_wanted: impl Fn(&PageRef, i64) -> bool + Send,
    ) -> Result<(), TierError> {
        let limit = limit.saturating_add(manifest.retired.len());
        while manifest.retired.len() < limit {
            let next = manifest.retired_pages.iter().rfind(|(page, at_ms)| is_wanted(page, *at_ms)).cloned();
            let Some((page, delete_at_ms)) = next else { break };
            let contents = match self.read(&page).await {
                Err(error) if error.is_unreadable() => Arc::default(),
                read => read?,
            };
            Arc::make_mut(manifest).insert_retired(page.id, &contents, delete_at_ms);
        }
        Ok(())
    }
}
