//! Rewrites manifests and `restore-points.json` files without pages, so that 0.2.1 and earlier can read them.
//!
//! Brokers may run meanwhile. Each write is a compare-and-swap that keeps the file's segments and leader epoch,
//! so a leader only has to read the file again (safety rule 16). The write also sets `keepFormat`, which stops
//! leaders from adding pages. Older releases drop that field, so the next upgrade needs no further step.

use futures::{StreamExt as _, stream};

use crate::{
    bucket::{Bucket, BucketError},
    catalog::History,
    layout::{PartitionFolder, TOPICS, topic_folder},
    manifest::Manifest,
    tier::{PageStore, TierError},
};

/// Maximum number of partitions that are rewritten concurrently. It is low because a year of segments takes
/// tens of MB, and the command may share a broker's memory limit.
const CONCURRENCY: usize = 4;
/// Maximum number of attempts to rewrite a partition whose leader writes the same files.
const MAX_ATTEMPTS: usize = 50;

/// The result for each partition under a bucket prefix, including those of deleted topics.
pub type PartitionResults = Vec<PartitionResult>;

/// The outcome of rewriting one partition.
#[derive(Debug)]
#[non_exhaustive]
pub struct PartitionResult {
    /// The partition's folder.
    pub folder: PartitionFolder,
    /// The reason why the rewrite failed, if it did.
    pub error: Option<TierError>,
    /// The lost pages of `restore-points.json` that were discarded, or that caused the refusal.
    pub lost_pages: Vec<String>,
}

/// How to treat a partition whose history has a lost page. Format 1 cannot record such a page, so leaders would
/// delete the segments that only this page lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnLostPage {
    /// Leave the partition unchanged, and fail.
    Refuse,
    /// Convert the partition without the page.
    Discard,
}

/// Converts all partitions to format 1, and makes their leaders keep that format.
///
/// # Errors
/// The partitions cannot be listed.
pub async fn apply(bucket: &Bucket, on_lost_page: OnLostPage) -> Result<PartitionResults, BucketError> {
    rewrite_all(bucket, true, on_lost_page).await
}

/// Lets leaders use pages again.
///
/// # Errors
/// The partitions cannot be listed.
pub async fn undo(bucket: &Bucket) -> Result<PartitionResults, BucketError> {
    rewrite_all(bucket, false, OnLostPage::Refuse).await
}

async fn rewrite_all(
    bucket: &Bucket,
    keep_format: bool,
    on_lost_page: OnLostPage,
) -> Result<PartitionResults, BucketError> {
    let rewrites = stream::iter(list_partitions(bucket).await?).map(|folder| async move {
        let mut lost_pages = Vec::new();
        let error = rewrite_partition(bucket, folder, keep_format, on_lost_page, &mut lost_pages).await.err();
        PartitionResult { folder, error, lost_pages }
    });
    Ok(rewrites.buffer_unordered(CONCURRENCY).collect().await)
}

async fn list_partitions(bucket: &Bucket) -> Result<Vec<PartitionFolder>, BucketError> {
    let mut folders = Vec::new();
    for name in bucket.folders(TOPICS).await? {
        let Ok(topic_id) = name.parse() else { continue };
        let names = bucket.folders(&topic_folder(topic_id)).await?;
        let partitions = names.iter().filter_map(|name| name.parse().ok());
        folders.extend(partitions.map(|partition| PartitionFolder { topic_id, partition }));
    }
    Ok(folders)
}

async fn rewrite_partition(
    bucket: &Bucket,
    folder: PartitionFolder,
    keep_format: bool,
    on_lost_page: OnLostPage,
    lost_pages: &mut Vec<String>,
) -> Result<(), TierError> {
    let mut missing_page = None;
    for _ in 0..MAX_ATTEMPTS {
        // The history comes first, because it may have pages only while the manifest has format 2.
        let rewrite = async {
            rewrite_history(bucket, folder, keep_format, on_lost_page, lost_pages).await?;
            rewrite_manifest(bucket, folder, keep_format).await?;
            // The leader may have started a new history in between.
            rewrite_history(bucket, folder, keep_format, on_lost_page, lost_pages).await
        };
        match rewrite.await {
            Err(TierError::Bucket(BucketError::LostRace | BucketError::NotFound)) => {}
            // The leader may have replaced and deleted the page after its head was read. A replaced page never
            // returns to the tree, so a page that is missing twice is lost.
            Err(TierError::Missing(name)) if missing_page.as_ref() != Some(&name) => {
                missing_page = Some(name)
            }
            result => return result,
        }
    }
    let reason = "the leader changed the files during every attempt; raise milena.backup.interval.ms, or pause \
                  the partition's producers";
    Err(TierError::Local(reason.to_owned()))
}

async fn rewrite_history(
    bucket: &Bucket,
    folder: PartitionFolder,
    keep_format: bool,
    on_lost_page: OnLostPage,
    lost_pages: &mut Vec<String>,
) -> Result<(), TierError> {
    let (mut history, version) = History::read_head(bucket, folder).await?;
    let store = PageStore::uncached(bucket, folder);
    if on_lost_page == OnLostPage::Discard {
        // No leader may have noticed the loss yet. If a leader has only replaced the page, the write below fails.
        history.set_aside_lost_pages(store).await?;
    }
    let lost: Vec<_> = history.flatten(store).await?.iter().map(|page| page.name(folder)).collect();
    if version.is_some() && history.keep_format != keep_format {
        if !lost.is_empty() && on_lost_page == OnLostPage::Refuse {
            lost_pages.extend(lost);
            return Err(TierError::Local("retained restore points need a lost page".to_owned()));
        }
        (history.keep_format, history.revision) = (keep_format, history.revision.saturating_add(1));
        bucket.put_if(&folder.history(), history.encode().into(), version.as_ref()).await?;
        lost_pages.extend(lost);
    }
    Ok(())
}

async fn rewrite_manifest(
    bucket: &Bucket,
    folder: PartitionFolder,
    keep_format: bool,
) -> Result<(), TierError> {
    if let Some((mut manifest, version)) = Manifest::read(bucket, folder).await?
        && manifest.keep_format != keep_format
    {
        (manifest.keep_format, manifest.sequence) = (keep_format, manifest.sequence.wrapping_add(1));
        bucket.put_if(&folder.manifest(), manifest.encode().into(), Some(&version)).await?;
    }
    Ok(())
}
