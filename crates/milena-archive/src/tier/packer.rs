//! Saves all partitions that a broker leads for a restore point, so that the number of requests does not grow
//! with the number of slow partitions (safety rule 23).
//!
//! The new records of slow partitions share one [pack](crate::pack), which extends the broker's [`Chain`]. A
//! new chain begins every hour, so that old packs are deleted whole and never need compaction. Nothing here
//! outlives the process: a restarted broker begins a new chain.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use milena_cluster_protocol::packs::{Cause, Chain, Request, Saved, Unsaved};
use tokio::task::JoinSet;

use super::{
    Archive, Mark,
    archive::MAX_MANIFEST_REQUESTS,
    mark::{BacklogLimit, Packed, Uploads},
    run_blocking, to_u64,
};
use crate::{
    catalog::{CutError, HOUR_MS},
    layout::PartitionFolder,
    pack::{self, Directory},
};

/// Size in bytes from which a restore point's records are split into several packs, to upload them in parallel.
const PACK_BYTES: u64 = if cfg!(test) { 1 << 20 } else { 256 << 20 };
/// Maximum number of packs that are uploaded concurrently.
const CONCURRENT_PACKS: usize = 4;
/// Size in bytes up to which pieces are collected before they are passed to the upload.
const WRITE_BYTES: usize = 1 << 20;

/// One broker's writer of packs.
pub struct Packer {
    broker: i32,
    last_sequence: u64,
    open: Option<OpenChain>,
    pub(super) limit: BacklogLimit,
}

/// The chain that the next restore point may extend.
#[derive(Default)]
struct OpenChain {
    chain: Chain,
    began_ms: i64,
    partitions: HashMap<PartitionFolder, Packed>,
    /// Whether the packs have records that the newest restore point does not read from them.
    has_unused_records: bool,
}

/// A partition whose records from `start` on belong in packs.
struct SlowPartition {
    name: String,
    mark: Mark,
    start: i64,
}

impl Packer {
    /// Creates the writer for the broker with this ID.
    pub fn new(broker: i32) -> Packer {
        Packer { broker, last_sequence: 0, open: None, limit: BacklogLimit::new() }
    }

    /// Sets the time after which a restore point stops uploading the topics that exceed the bandwidth, and the
    /// partitions that have sealed segments due for upload.
    pub fn limit_backlog(&mut self, upload_time: Duration, due: HashSet<PartitionFolder>) {
        (self.limit.upload_time, self.limit.due) = (Some(upload_time), due);
    }

    /// Saves the `marks`, which must include every mark that is not [saved](Mark::is_saved), each with its
    /// partition's name. `retention_ms` is the retention of restore points. Cancel safe.
    ///
    /// # Errors
    /// A bucket request failed, or a partition's log or leader has changed. A damaged log is no error: it is
    /// saved up to the damage. If the request allows it, failures of single partitions are in [`Saved::unsaved`].
    pub async fn save(
        &mut self,
        request: &Request,
        marks: Vec<(String, Mark)>,
        now_ms: i64,
        retention_ms: i64,
    ) -> Result<Saved, CutError> {
        let sequence = request.sequence;
        if sequence <= self.last_sequence {
            return Err(CutError::Superseded(self.last_sequence));
        }
        self.last_sequence = sequence;
        let mut marks = run_blocking(|| choose_uploads(marks));
        let plan = run_blocking(|| self.limit.apply(&mut marks, request.catching_up.as_ref()));
        if request.catching_up.is_none()
            && let Some((name, ..)) = marks.iter().find(|one| one.2 == Uploads::Postponed)
        {
            return Err(CutError::Failed(format!(
                "partition {name} has too large a backlog of segments to upload"
            )));
        }
        let (mut slow, mut others) = (Vec::new(), Vec::new());
        for (name, mark, uploads) in marks {
            match uploads {
                Uploads::PackedFrom(start) => slow.push(SlowPartition { name, mark, start }),
                _ => others.push((name, mark, uploads)),
            }
        }
        let save_slow = async {
            let chain = self.write_packs(request, &mut slow, now_ms, retention_ms).await?;
            let marks = slow.into_iter().map(|one| (one.name, one.mark, Uploads::PackedFrom(one.start)));
            save_own_objects(marks.collect(), chain, request, now_ms).await
        };
        // A failure of another partition must not cancel the upload of a pack, which would end the chain.
        let (slow, others) = tokio::join!(save_slow, save_own_objects(others, None, request, now_ms));
        let (mut saved, others) = (slow?, others?);
        saved.damaged.extend(others.damaged);
        saved.unsaved.extend(others.unsaved);
        self.limit.finish(&plan, &mut saved.unsaved);
        Ok(saved)
    }

    /// Uploads the records that the chain lacks, and returns the chain without its `tails`.
    async fn write_packs(
        &mut self,
        request: &Request,
        slow: &mut [SlowPartition],
        now_ms: i64,
        retention_ms: i64,
    ) -> Result<Option<Chain>, CutError> {
        // A failed upload ends the chain, because the pack may still appear under its number.
        let mut previous = self.open.take();
        let Some(archive) = slow.first().map(|first| first.mark.log().archive.clone()) else {
            return Ok(None);
        };
        if let Some(open) = &mut previous {
            open.note_unused_records(slow);
        }
        let mut open =
            previous.filter(|open| open.may_continue(request, now_ms, retention_ms)).unwrap_or_else(|| {
                let mut open = OpenChain { began_ms: now_ms, ..OpenChain::default() };
                open.chain.id = (request.sequence, self.broker);
                open
            });
        let mut uploads = Vec::new();
        for group in run_blocking(|| open.group_new_records(slow)) {
            uploads.push(write_pack(archive.clone(), pack::name_of(open.chain.id, open.chain.packs), group));
            open.chain.packs = open.chain.packs.saturating_add(1);
        }
        let sizes: Vec<u64> = stream::iter(uploads).buffer_unordered(CONCURRENT_PACKS).try_collect().await?;
        open.chain.bytes = sizes.into_iter().fold(open.chain.bytes, u64::saturating_add);
        open.partitions =
            slow.iter().map(|one| (one.mark.log().folder, one.mark.packed(one.start))).collect();
        Ok(Some(self.open.insert(open).chain.clone()))
    }
}

/// Decides for each mark whether its records go into packs or into objects of its own.
fn choose_uploads(marks: Vec<(String, Mark)>) -> Vec<(String, Mark, Uploads)> {
    let choose = |(name, mut mark): (String, Mark)| {
        let uploads = mark.packed_start().map_or(Uploads::UpToDamage, Uploads::PackedFrom);
        (name, mark, uploads)
    };
    marks.into_iter().map(choose).collect()
}

/// The partitions of one pack, each with the first offset to upload.
type Group<'a> = Vec<(&'a mut SlowPartition, i64)>;

impl OpenChain {
    fn packed(&self, partition: &SlowPartition) -> Option<&Packed> {
        self.partitions.get(&partition.mark.log().folder)
    }

    fn note_unused_records(&mut self, slow: &[SlowPartition]) {
        let in_use = slow
            .iter()
            .filter(|one| self.packed(one).is_some_and(|packed| one.mark.uses_all(packed, one.start)));
        let count = in_use.count();
        self.has_unused_records |= count < self.partitions.len();
    }

    fn may_continue(&self, request: &Request, now_ms: i64, retention_ms: i64) -> bool {
        // A chain that the newest restore point could have named, but does not, may be deleted at any time.
        let is_kept = request.intact.contains(&self.chain.id) || self.chain.id.0 > request.newest;
        // Unused records may have been deleted from their topic. A user shortens the retention to erase them.
        let must_erase = self.has_unused_records && now_ms.saturating_sub(self.began_ms) >= retention_ms;
        // One restore point of each hour is kept longest, so it should need no packs of another hour.
        is_kept && !must_erase && now_ms.div_euclid(HOUR_MS) == self.began_ms.div_euclid(HOUR_MS)
    }

    fn group_new_records<'a>(&self, slow: &'a mut [SlowPartition]) -> Vec<Group<'a>> {
        let (mut groups, mut total_bytes) = (Vec::<Group<'a>>::new(), 0u64);
        for partition in slow {
            let packed = self.packed(partition);
            let from = partition.mark.first_unpacked(packed, partition.start);
            if from >= partition.mark.end() {
                continue;
            }
            let bytes = partition.mark.bytes_from(from);
            match groups.last_mut() {
                Some(group) if total_bytes < PACK_BYTES => group.push((partition, from)),
                _ => {
                    total_bytes = 0;
                    groups.push(vec![(partition, from)]);
                }
            }
            total_bytes = total_bytes.saturating_add(bytes);
        }
        groups
    }
}

/// Uploads one pack, and returns its size in bytes.
async fn write_pack(archive: Arc<Archive>, name: String, group: Group<'_>) -> Result<u64, CutError> {
    let (mut upload, mut directory) = (archive.bucket.upload(&name), Directory::default());
    let mut remaining = group.into_iter();
    while !remaining.as_slice().is_empty() {
        let mut pieces = Vec::new();
        run_blocking(|| {
            while pieces.len() < WRITE_BYTES
                && let Some((partition, from)) = remaining.next()
            {
                let written = partition.mark.write_piece(from, &mut pieces, &mut directory);
                written.map_err(|error| CutError::from(error).of_partition(&partition.name))?;
            }
            Ok::<_, CutError>(())
        })?;
        archive.counters.copy.count_wait(archive.copy_quota.take(to_u64(pieces.len())).await);
        upload.write(pieces.into()).await?;
    }
    upload.write(directory.encode().into()).await?;
    // Unlike a segment's name, a pack's name is not random, so a clone of this cluster could choose it too.
    archive.bucket.confirm_owner().await?;
    Ok(upload.finish().await?)
}

/// Updates the objects in the partitions' own folders, and adds the packed partitions to `chain`.
async fn save_own_objects(
    marks: Vec<(String, Mark, Uploads)>,
    chain: Option<Chain>,
    request: &Request,
    now_ms: i64,
) -> Result<Saved, CutError> {
    let sequence = request.sequence;
    let mut waiting = marks.into_iter().map(move |(name, mut mark, uploads)| async move {
        let tail = Box::pin(mark.save_own_objects(uploads, sequence, now_ms)).await;
        (
            mark.log().folder,
            tail.map_err(|error| error.of_partition(&name)),
            mark.damaged_at(),
            mark.backlog_bytes,
        )
    });
    // Each partition has its own task, because a read from the disk blocks the task.
    let (mut saves, mut saved) =
        (JoinSet::from_iter(waiting.by_ref().take(MAX_MANIFEST_REQUESTS)), Saved::default());
    saved.chain = chain;
    while let Some(joined) = saves.join_next().await {
        let (PartitionFolder { topic_id, partition }, tail, damaged_at, backlog_bytes) =
            joined.map_err(|error| CutError::Failed(error.to_string()))?;
        if let Some(save) = waiting.next() {
            saves.spawn(save);
        }
        let tail = match tail {
            Err(CutError::Failed(error)) if request.catching_up.is_some() => {
                Unsaved::add(&mut saved.unsaved, topic_id, Some(partition), Cause::Failed(error));
                continue;
            }
            Err(error) => {
                saves.shutdown().await;
                return Err(error);
            }
            Ok(tail) => tail,
        };
        if let Some(bytes) = backlog_bytes {
            Unsaved::add(&mut saved.unsaved, topic_id, Some(partition), Cause::Backlog(bytes));
        }
        saved.damaged.extend(damaged_at.map(|end| (topic_id, partition, end)));
        if let Some((chain, tail)) = saved.chain.as_mut().zip(tail) {
            chain.tails.entry(topic_id).or_default().insert(partition, tail);
        }
    }
    Ok(saved)
}
