//! Adds restore points to the bucket and expires them. Also finds the deleted topics that no remaining
//! restore point needs (safety rule 23).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use milena_cluster_protocol::{
    packs::{self, Chain, ChainId},
    restore_points::Request,
};
use milena_records::deletion;
use tracing::error;
use uuid::Uuid;

use super::{
    Catalog, Exception, LostRecords, RestorePoint,
    cut::{self, Cluster, CutError},
    exceptions::{ExceptionDelay, backlog_of},
    losses::MAX_LISTED,
    store::{self, FOLDER, Records},
};
use crate::{
    bucket::{Bucket, BucketError},
    pack::{self, Listing},
};

/// Bucket folder with one empty marker object for each deleted topic whose data is still in the bucket. The
/// markers are needed because restore points can keep that data for longer than the control plane remembers
/// the deletion.
const DELETED_TOPICS: &str = "catalog/deleted-topics/";
/// Maximum number of packs that are deleted concurrently.
const CONCURRENT_DELETIONS: usize = 16;

/// The restore points of one cluster, as known to the broker that takes them.
pub struct RestorePoints {
    bucket: Bucket,
    /// The restore points by time in milliseconds. They are immutable, so each is read once.
    points: BTreeMap<i64, Point>,
    deleted_topics: Vec<Uuid>,
    /// The highest restore point sequence number that is known to have been used.
    last_sequence: u64,
    /// The packs in the bucket before the last attempt to take a restore point.
    packs: Listing,
    /// The folder of a chain of the then newest restore point that lacked packs.
    broken_chain: Option<String>,
    exception_delay: ExceptionDelay,
    gaps: Gaps,
}

/// The records that a restore point lacks.
#[derive(Clone, Debug, Default)]
pub struct Gaps {
    /// The topics that were saved only in part.
    pub topics: BTreeSet<String>,
    /// Size of the records that only wait for their upload, in bytes.
    pub backlog_bytes: u64,
}

struct Point {
    /// The restore point's sequence number. Only a consistent restore point has one, that is, a restore point
    /// whose partition end offsets and group offsets match each other.
    sequence: Option<u64>,
    /// IDs of the restore point's tiered topics. They are loaded only when needed to decide whether a deleted
    /// topic's objects can be removed.
    topics: Option<Arc<BTreeSet<Uuid>>>,
    /// The restore point's chains of packs, without their `tails`.
    chains: Vec<Chain>,
    /// See [`Records::losses`].
    losses: BTreeSet<i64>,
    /// See [`Records::lost`].
    lost: Vec<LostRecords>,
    /// See [`Records::exceptions`].
    exceptions: BTreeMap<String, Exception>,
    /// Number of topics that were saved only in part, or the maximum if the restore point is not consistent.
    incomplete_topics: usize,
}

impl Point {
    fn new(
        sequence: Option<u64>,
        Records { mut chains, losses, lost, exceptions, damaged, .. }: Records,
    ) -> Point {
        chains.iter_mut().for_each(|chain| chain.tails.clear());
        let incomplete_topics = sequence.map_or(usize::MAX, |_| damaged.len());
        Point { sequence, topics: None, chains, losses, lost, exceptions, incomplete_topics }
    }
}

/// Records that a topic's objects are to be deleted once no restore point contains the topic.
///
/// # Errors
/// See [`BucketError`].
pub async fn record_topic_deletion(bucket: &Bucket, topic_id: Uuid) -> Result<(), BucketError> {
    bucket.put(&format!("{DELETED_TOPICS}{topic_id}"), Bytes::new()).await.map(drop)
}

/// Removes the record that [`record_topic_deletion`] wrote.
///
/// # Errors
/// See [`BucketError`].
pub async fn forget_topic_deletion(bucket: &Bucket, topic_id: Uuid) -> Result<(), BucketError> {
    bucket.delete(&format!("{DELETED_TOPICS}{topic_id}")).await
}

impl RestorePoints {
    /// Creates an empty list of restore points, without reading the bucket.
    pub fn new(bucket: Bucket) -> RestorePoints {
        RestorePoints {
            bucket,
            points: BTreeMap::new(),
            deleted_topics: Vec::new(),
            last_sequence: 0,
            packs: Listing::default(),
            broken_chain: None,
            exception_delay: ExceptionDelay::default(),
            gaps: Gaps::default(),
        }
    }

    /// Returns the gaps in the last restore point that [`RestorePoints::take`] has written.
    pub fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Returns a folder from which packs have disappeared, if [`RestorePoints::take`] has found one since the
    /// last call. Their records are uploaded again.
    pub fn take_missing_packs(&mut self) -> Option<String> {
        self.broken_chain.take()
    }

    /// Returns the sequence number and the chains of the newest consistent restore point.
    fn newest(&self) -> (u64, &[Chain]) {
        let consistent = self.points.values().filter_map(|point| Some((point.sequence?, &*point.chains)));
        consistent.max_by_key(|(sequence, _)| *sequence).unwrap_or_default()
    }

    /// Returns the last consistent restore point and its time.
    fn last_consistent(&self) -> Option<(&i64, &Point)> {
        self.points.iter().rfind(|(_, point)| point.sequence.is_some())
    }

    /// Returns the records that partitions have lost and that a retained restore point still has.
    pub fn lost_records(&self) -> Vec<LostRecords> {
        let lost = self.last_consistent().into_iter().flat_map(|(_, last)| &last.lost);
        lost.filter(|lost| self.points.contains_key(&lost.restore_point_ms)).cloned().collect()
    }

    /// Returns the topics that the last consistent restore point excepts for another reason than damage.
    pub fn exceptions(&self) -> impl Iterator<Item = (&String, &Exception)> {
        self.last_consistent().into_iter().flat_map(|(_, last)| &last.exceptions)
    }

    /// Lists the known losses in a new restore point, and reports a loss since the `previous` one.
    fn record_losses(&self, point: &mut RestorePoint, previous: Option<&RestorePoint>) {
        let Some((&time_ms, last)) = self.last_consistent() else { return };
        let mut lost = previous.map(|previous| point.lost_since(previous)).unwrap_or_default();
        if previous.is_some_and(|previous| point.has_lost_offsets_since(previous)) {
            lost.insert(0, LostRecords::of_group_offsets(time_ms));
        }
        let mut topics: Vec<&str> = lost.iter().map(|lost| &*lost.topic).collect();
        topics.dedup();
        let records = &mut point.records;
        records.losses.extend(last.losses.iter().filter(|earlier_ms| self.points.contains_key(earlier_ms)));
        if !topics.is_empty() {
            error!(
                topics = topics.join(", "),
                restore_point = store::show_time(time_ms),
                "these topics lack records that this restore point has; it is kept for milena.backup.retention.ms"
            );
            records.losses.insert(time_ms);
        }
        lost.retain(|lost| {
            !records.damaged.contains(&lost.topic)
                || records.saved_in_full.contains(&(lost.topic.clone(), lost.partition))
        });
        records.lost = lost.into_iter().chain(self.lost_records()).take(MAX_LISTED).collect();
    }

    fn save_request(&mut self, sequence: u64) -> packs::Request {
        let (newest, chains) = self.newest();
        let (intact, broken): (Vec<_>, Vec<_>) = chains.iter().partition(|chain| self.packs.has_all(chain));
        let request = packs::Request::new(sequence, newest, intact.iter().map(|chain| chain.id).collect());
        self.broken_chain = broken.first().map(|chain| pack::folder_of(chain.id));
        request
    }

    async fn refresh(&mut self) -> Result<(), BucketError> {
        let entries = self.bucket.list(FOLDER).await?;
        let times: BTreeSet<i64> = entries.iter().filter_map(|entry| store::time_of(&entry.name)).collect();
        self.deleted_topics = entries
            .iter()
            .filter_map(|entry| entry.name.strip_prefix(DELETED_TOPICS)?.parse().ok())
            .collect();
        self.points.retain(|time_ms, _| times.contains(time_ms));
        for time_ms in times {
            if self.points.contains_key(&time_ms) {
                continue;
            }
            let (sequence, records) = store::read_references(&self.bucket, time_ms).await?;
            self.last_sequence = self.last_sequence.max(sequence.unwrap_or(0));
            self.points.insert(time_ms, Point::new(sequence, records));
        }
        Ok(())
    }

    /// Takes a consistent snapshot of the partitions' end offsets and the groups' offsets, and writes it to
    /// the bucket as a restore point. Returns the restore point's metadata.
    ///
    /// # Errors
    /// The reason why there is no new restore point. Earlier ones are not affected.
    pub async fn take(&mut self, cluster: &impl Cluster) -> Result<Catalog, CutError> {
        self.refresh().await?;
        self.packs = Listing::read(&self.bucket, pack::FOLDER).await?;
        // The sequence number must exceed those of other brokers' failed attempts, which are not recorded in
        // the bucket. Using the current time in milliseconds as a lower bound achieves that. If the clock is
        // wrong, the only effect is one rejected attempt.
        let sequence = self.last_sequence.saturating_add(1).max(u64::try_from(cluster.now_ms()).unwrap_or(0));
        self.last_sequence = sequence;
        let previous = match self.last_consistent() {
            Some((time_ms, _)) => RestorePoint::read_if_consistent(&self.bucket, *time_ms).await?,
            None => None,
        };
        let save = self.save_request(sequence);
        let taken = cut::take(cluster, &save, previous.as_ref(), &mut self.exception_delay).await;
        if let Err(CutError::Superseded(newer)) = &taken {
            self.last_sequence = sequence.max(*newer);
        }
        let (mut point, unsaved) = taken?;
        point.records.takeover = self.bucket.takeover();
        point.add_exceptions(&self.bucket, &unsaved, previous.as_ref(), &save.intact).await?;
        self.record_losses(&mut point, previous.as_ref());
        point.write(&self.bucket).await?;
        self.exception_delay = ExceptionDelay::default();
        let RestorePoint { time_ms, catalog, records } = point;
        let backlog_bytes = unsaved.iter().filter_map(backlog_of).fold(0, u64::saturating_add);
        self.gaps = Gaps { topics: records.damaged.clone(), backlog_bytes };
        self.points.insert(time_ms, Point::new(Some(sequence), records));
        self.refresh().await?;
        // If another broker has meanwhile written a restore point with a higher sequence number, delete this
        // broker's new restore point. It may be incomplete, because partition leaders may have concluded that
        // it failed and started deleting the objects that they uploaded for it.
        if self.last_sequence > sequence {
            self.bucket.delete(&store::name_of(time_ms)).await?;
            return Err(CutError::Superseded(self.last_sequence));
        }
        Ok(catalog)
    }

    /// Deletes expired restore points and their packs, and tells the brokers which restore points remain.
    ///
    /// # Errors
    /// The bucket or a broker failed. The next call finishes the work.
    pub async fn expire(
        &mut self,
        cluster: &impl Cluster,
        brokers: &[i32],
        now_ms: i64,
        retention_ms: i64,
    ) -> Result<(), CutError> {
        self.refresh().await?;
        let times: Vec<i64> = self.points.keys().copied().collect();
        // These restore points stay for the whole retention: the last consistent one, because later ones rely
        // on its packs, those that may have the only copy of lost records, and the last complete one of each
        // excepted topic.
        let mut kept = BTreeSet::<i64>::new();
        if let Some((time_ms, last)) = self.last_consistent() {
            kept.extend(last.losses.iter().chain([time_ms]));
        }
        kept.extend(self.exceptions().filter_map(|(_, exception)| exception.last_complete_ms));
        // These never expire, because they are the newest backup of a partition.
        let earlier = self.exceptions().flat_map(|(_, exception)| exception.earlier.values());
        let needed: BTreeSet<i64> = earlier
            .filter_map(|one| self.points.range(..=one.time_ms).rfind(|(_, point)| point.sequence.is_some()))
            .map(|(time_ms, _)| *time_ms)
            .collect();
        let incomplete_topics =
            |time_ms| self.points.get(&time_ms).map_or(0, |point| point.incomplete_topics);
        for time_ms in store::expired_restore_points(&times, now_ms, retention_ms, incomplete_topics) {
            if needed.contains(&time_ms)
                || (kept.contains(&time_ms) && !deletion::may_expire(time_ms, retention_ms, now_ms))
            {
                continue;
            }
            self.bucket.delete(&store::name_of(time_ms)).await?;
            self.points.remove(&time_ms);
        }
        let mut retained: Vec<u64> = self.points.values().filter_map(|point| point.sequence).collect();
        retained.sort_unstable();
        cut::broadcast(cluster, brokers, Request::Retain(retained)).await?;
        Ok(self.delete_unused_packs().await?)
    }

    async fn delete_unused_packs(&mut self) -> Result<(), BucketError> {
        let mut needed = BTreeMap::<ChainId, u32>::new();
        for chain in self.points.values().flat_map(|point| &point.chains) {
            let count = needed.entry(chain.id).or_default();
            *count = chain.packs.max(*count);
        }
        let listed = std::mem::take(&mut self.packs);
        let (bucket, (newest, open)) = (&self.bucket, self.newest());
        let unused = listed.0.into_keys().filter(|(id, number)| {
            let may_grow = id.0 > newest || open.iter().any(|chain| chain.id == *id);
            deletion::may_delete_pack(may_grow, needed.get(id).is_some_and(|count| number < count))
        });
        let names: Vec<String> = unused.map(|(id, number)| pack::name_of(id, number)).collect();
        let deletions = stream::iter(names).map(|name| async move { bucket.delete(&name).await });
        deletions.buffer_unordered(CONCURRENT_DELETIONS).try_collect().await
    }

    /// Returns the deleted topics that no restore point contains, as of the last call to
    /// [`RestorePoints::expire`].
    ///
    /// # Errors
    /// A restore point cannot be read, so it may contain any topic.
    pub async fn unreferenced_topics(&mut self) -> Result<Vec<Uuid>, BucketError> {
        let (mut unreferenced, mut previous) =
            (self.deleted_topics.clone(), Arc::<BTreeSet<Uuid>>::default());
        for (time_ms, point) in &mut self.points {
            if unreferenced.is_empty() {
                break;
            }
            let topics = match &point.topics {
                Some(topics) => topics.clone(),
                None => {
                    let topics = Catalog::read(&self.bucket, *time_ms).await?.topics.into_values();
                    let ids: BTreeSet<Uuid> =
                        topics.filter(|topic| topic.tiered).map(|topic| topic.id).collect();
                    // Share the previous restore point's set of topic IDs if it is equal, as it usually is,
                    // to save memory.
                    point.topics.insert(if ids == *previous { previous } else { Arc::new(ids) }).clone()
                }
            };
            unreferenced.retain(|id| !topics.contains(id));
            previous = topics;
        }
        Ok(unreferenced)
    }
}
