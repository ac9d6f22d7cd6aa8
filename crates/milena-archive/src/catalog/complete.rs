//! Checks that a bucket has all objects of its consistent restore points. A replica of a bucket may not,
//! because replication keeps no order between objects.
//!
//! Restore points share most objects, so many are checked together, with one read of each partition's folder.

use std::collections::{
    BTreeMap, BTreeSet, HashMap,
    btree_map::Entry::{Occupied, Vacant},
};

use futures::{StreamExt as _, stream};
use serde::Serialize;
use uuid::Uuid;

use super::{Exception, History, RestorePoint, Summary, list_restore_points, verify::Shortfall};
use crate::{
    bucket::{Bucket, BucketError, Entry},
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, OriginLocation},
    pack::{self, Listing},
    tier::{LoadLimit, PageStore, TierError, is_listed_in_full},
};

/// Maximum number of partitions that are checked concurrently.
pub(super) const CONCURRENCY: usize = 64;
/// Maximum number of restore points that are read concurrently.
pub(super) const CONCURRENT_READS: usize = 16;
/// Maximum number of restore points that a listing checks together. It bounds the memory.
const POINTS_PER_CHECK: usize = 512;

/// What a restore point expects of a partition's `restore-points.json`.
#[derive(Clone, Copy)]
enum Expected {
    /// The objects end at this offset.
    End(i64),
    /// The objects are unchanged since this sequence number. Packs have the later records.
    Since(u64),
}

/// What the bucket lacks of one restore point.
#[derive(Default)]
pub(super) struct Gaps {
    /// The names of the affected topics, by cause.
    pub topics: BTreeMap<Shortfall, BTreeSet<String>>,
    /// A failed request. Its topic is listed in `topics`, although it may be complete.
    pub error: Option<BucketError>,
}

impl Gaps {
    pub(super) fn names(&self) -> BTreeSet<String> {
        self.topics.values().flatten().cloned().collect()
    }

    pub(super) fn add(&mut self, shortfall: Shortfall, topic: &str) {
        self.topics.entry(shortfall).or_default().insert(topic.to_owned());
    }
}

/// A check of several restore points, which are identified by their sequence numbers.
pub(super) struct Check<'a> {
    bucket: &'a Bucket,
    packs: Listing,
    names: HashMap<Uuid, String>,
    partitions: HashMap<PartitionFolder, Vec<(u64, Expected)>>,
    gaps: BTreeMap<u64, Gaps>,
}

impl<'a> Check<'a> {
    /// Begins a check of restore points that already exist.
    pub(super) async fn new(bucket: &'a Bucket) -> Result<Check<'a>, BucketError> {
        let (names, partitions, gaps) = Default::default();
        Ok(Check { bucket, packs: Listing::read(bucket, pack::FOLDER).await?, names, partitions, gaps })
    }

    /// Adds the chosen topics of a restore point. Returns whether it is consistent and has any of their records.
    pub(super) fn add(&mut self, point: &RestorePoint, is_chosen: impl Fn(&str) -> bool) -> bool {
        let Some(sequence) = point.catalog.sequence else { return false };
        let broken: Vec<_> = point.records.chains.iter().filter(|chain| !self.packs.has_all(chain)).collect();
        let mut has_records = false;
        for (name, topic) in point.catalog.topics.iter().filter(|(name, _)| is_chosen(name)) {
            self.names.entry(topic.id).or_insert_with(|| name.clone());
            if broken.iter().any(|chain| chain.tails.contains_key(&topic.id)) {
                self.gaps.entry(sequence).or_default().add(Shortfall::MissingPacks, name);
            }
            for (partition, end) in (0..).zip(&topic.ends).filter(|(_, end)| **end != 0) {
                let folder = PartitionFolder { topic_id: topic.id, partition };
                let tail = point.records.tail_of(folder);
                let expected = tail.map_or(Expected::End(*end), |(_, tail)| Expected::Since(tail.since));
                self.partitions.entry(folder).or_default().push((sequence, expected));
                has_records = true;
            }
        }
        has_records
    }

    /// Returns the gaps of the incomplete restore points.
    pub(super) async fn run(self) -> BTreeMap<u64, Gaps> {
        let Check { bucket, names, partitions, mut gaps, .. } = self;
        let limit = &LoadLimit::new();
        let checks = stream::iter(partitions).map(|(folder, points)| async move {
            (folder, check_partition(bucket, folder, points, limit).await)
        });
        let mut checks = checks.buffer_unordered(CONCURRENCY);
        while let Some((folder, failed)) = checks.next().await {
            for (sequence, cause) in failed {
                let gaps = gaps.entry(sequence).or_default();
                let name = names.get(&folder.topic_id).map_or("", String::as_str);
                gaps.add(cause.clone().unwrap_or(Shortfall::MissingObjects), name);
                gaps.error = gaps.error.take().or(cause.err());
            }
        }
        gaps
    }
}

/// Returns the restore points in which a partition is incomplete or cannot be checked.
async fn check_partition(
    bucket: &Bucket,
    folder: PartitionFolder,
    points: Vec<(u64, Expected)>,
    limit: &LoadLimit,
) -> Vec<(u64, Result<Shortfall, BucketError>)> {
    let read = async {
        let (mut history, _) = History::read_head(bucket, folder).await?;
        let ticket = limit.admit(history.loaded_len()).await;
        history.load_surviving(PageStore::uncached(bucket, folder)).await.map(|()| (history, Some(ticket)))
    };
    let (history, _ticket) = match read.await {
        Err(TierError::Bucket(error)) => {
            return points.iter().map(|(sequence, _)| (*sequence, Err(error.clone()))).collect();
        }
        read => read.unwrap_or_default(),
    };
    let (mut objects, mut failed) = (Objects::new(bucket, folder), Vec::new());
    for (sequence, expected) in points {
        let contents = history.at(sequence).filter(|contents| match expected {
            Expected::End(end) => contents.end() == end,
            Expected::Since(since) => history.unchanged_since(sequence) == Some(since),
        });
        let shortfall = match contents {
            Some(contents) => objects.check(&contents, i64::MAX).await,
            None => Ok(Some(Shortfall::NoHistory)),
        };
        failed.extend(shortfall.transpose().map(|cause| (sequence, cause)));
    }
    failed
}

/// The objects of one partition. If its cluster was itself restored or copied, some of them are under the
/// prefix of an earlier cluster.
pub(super) struct Objects<'a> {
    bucket: &'a Bucket,
    folder: PartitionFolder,
    /// The listing of each folder, by its index in the manifest's `origins`.
    listings: BTreeMap<Option<u16>, Result<Vec<Entry>, BucketError>>,
    /// The objects that were found, each with its origin.
    found: BTreeSet<(Option<u16>, ObjectId)>,
}

impl<'a> Objects<'a> {
    pub(super) fn new(bucket: &'a Bucket, folder: PartitionFolder) -> Objects<'a> {
        Objects { bucket, folder, listings: BTreeMap::new(), found: BTreeSet::new() }
    }

    /// Checks that no segment with records below offset `end` is missing or truncated.
    pub(super) async fn check(
        &mut self,
        manifest: &Manifest,
        end: i64,
    ) -> Result<Option<Shortfall>, BucketError> {
        for segment in &manifest.segments {
            if segment.start >= end || self.found.contains(&(segment.origin, segment.id)) {
                continue;
            }
            let place = segment.origin.and_then(|index| manifest.origins.get(usize::from(index)));
            let folder = place
                .map_or(self.folder, |place| PartitionFolder { topic_id: place.topic_id, ..self.folder });
            let listed = match self.listings.entry(segment.origin) {
                Occupied(known) => known.into_mut(),
                Vacant(unknown) => unknown.insert(list(self.bucket, place, folder).await),
            };
            if !is_listed_in_full(folder, segment, listed.as_ref().map_err(Clone::clone)?) {
                return Ok(Some(Shortfall::MissingObjects));
            }
            self.found.insert((segment.origin, segment.id));
        }
        Ok(None)
    }
}

async fn list(
    bucket: &Bucket,
    place: Option<&OriginLocation>,
    folder: PartitionFolder,
) -> Result<Vec<Entry>, BucketError> {
    let other = place.map(|place| place.url.parse().and_then(|location| bucket.at(&location)));
    let other = other.transpose().map_err(BucketError::Denied)?;
    other.as_ref().unwrap_or(bucket).list(&folder.to_string()).await
}

/// A restore point's summary, with the result of looking for its objects.
#[derive(Clone, Debug, Serialize)]
pub struct CheckedSummary {
    /// The summary. It has no `sequence` if the restore point is incomplete.
    #[serde(flatten)]
    pub summary: Summary,
    /// The topics whose objects were not all found.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete: BTreeSet<String>,
    /// The topics that were saved only in part: up to a damaged record, or as `exceptions` explains.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub damaged: BTreeSet<String>,
    /// The topics that lack records for another reason than damage.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub exceptions: BTreeMap<String, Exception>,
}

/// Reads the restore points with these times, and looks for their objects. Omits those that have expired
/// meanwhile. Also returns a warning for each object that cannot be read.
///
/// # Errors
/// See [`BucketError`].
pub async fn check_restore_points(
    bucket: &Bucket,
    times: &[i64],
) -> Result<(Vec<CheckedSummary>, BTreeSet<String>), BucketError> {
    let (mut all, mut warnings) = (Vec::new(), BTreeSet::new());
    for times in times.chunks(POINTS_PER_CHECK) {
        let (mut check, mut points) = (Check::new(bucket).await?, Vec::new());
        let reads = stream::iter(times.to_vec()).map(|time_ms| RestorePoint::read(bucket, time_ms));
        let mut reads = reads.buffered(CONCURRENT_READS);
        while let Some(read) = reads.next().await {
            match read {
                Ok(point) => {
                    check.add(&point, |_| true);
                    points.push((
                        point.time_ms,
                        point.summary(),
                        point.records.damaged,
                        point.records.exceptions,
                    ));
                }
                Err(BucketError::NotFound) => {}
                Err(BucketError::Denied(reason)) => drop(warnings.insert(reason)),
                Err(error) => return Err(error),
            }
        }
        let gaps = check.run().await;
        if !gaps.is_empty() {
            let remaining = list_restore_points(bucket).await?;
            points.retain(|(time_ms, ..)| remaining.contains(time_ms));
        }
        warnings.extend(gaps.values().filter_map(|gaps| Some(gaps.error.as_ref()?.to_string())));
        for (_, mut summary, damaged, exceptions) in points {
            let incomplete = summary.sequence.and_then(|sequence| gaps.get(&sequence)).map(Gaps::names);
            summary.sequence.take_if(|_| incomplete.is_some());
            all.push(CheckedSummary {
                summary,
                incomplete: incomplete.unwrap_or_default(),
                damaged,
                exceptions,
            });
        }
    }
    Ok((all, warnings))
}
