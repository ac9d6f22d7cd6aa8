//! Excepts the topics that cannot be saved from a restore point, so that they do not stop the others (safety rule 23).
//!
//! A partition that was not saved keeps the records that the bucket already lists for it: the current entry of its
//! `restore-points.json`, and its packs of the previous restore point. Readers need no special case, and those
//! records do not expire with the previous restore point.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use milena_cluster_protocol::packs::{Cause, Chain, ChainId, Tail, Unsaved};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Catalog, CatalogTopic, CutError, History, RestorePoint, complete::CONCURRENCY, show_time};
use crate::{
    bucket::{Bucket, BucketError},
    layout::PartitionFolder,
    tier::TierError,
};

/// Why a restore point lacks records of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exception {
    /// The cause and its remedy.
    pub reason: String,
    /// The time of the last restore point that did not except the topic, in milliseconds since the Unix epoch.
    pub last_complete_ms: Option<i64>,
    /// The largest backlog since then, in bytes, against which progress is measured.
    backlog_bytes: u64,
    /// The partitions whose records must be recovered from an earlier restore point.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) earlier: BTreeMap<i32, Earlier>,
}

impl std::fmt::Display for Exception {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.reason)?;
        match self.last_complete_ms {
            Some(time_ms) => {
                write!(formatter, ". Its last complete restore point was {}", show_time(time_ms))
            }
            None => Ok(()),
        }
    }
}

/// A partition's end offset in the newest restore point at or before `time_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Earlier {
    pub time_ms: i64,
    end: i64,
}

/// Delays new exceptions, because a retry gives a complete restore point if a leader has only just changed.
#[derive(Default)]
pub(super) struct ExceptionDelay {
    /// The time of the first attempt since the last restore point that would have needed a new exception.
    since_ms: Option<i64>,
}

impl ExceptionDelay {
    /// Fails unless the `unsaved` partitions may be excepted now.
    pub(super) fn check(
        &mut self,
        cluster: &impl super::Cluster,
        catalog: &Catalog,
        unsaved: &[Unsaved],
        previous: Option<&RestorePoint>,
    ) -> Result<(), CutError> {
        let delay_ms = cluster.exception_delay_ms().filter(|_| cluster.supports_packs());
        for (name, causes) in by_topic(catalog, unsaved) {
            let Some(first) = causes.iter().find(|one| backlog_of(one).is_none()) else { continue };
            let (now_ms, is_known) =
                (cluster.now_ms(), previous.is_some_and(|one| one.records.exceptions.contains_key(&name)));
            if delay_ms.is_none_or(|delay_ms| {
                !is_known && now_ms.abs_diff(*self.since_ms.get_or_insert(now_ms)) < delay_ms
            }) {
                return Err(CutError::Failed(format!("topic {name}: {first}")));
            }
        }
        Ok(())
    }
}

pub(super) fn backlog_of(unsaved: &Unsaved) -> Option<u64> {
    if let Cause::Backlog(bytes) = unsaved.cause { Some(bytes) } else { None }
}

/// Groups the causes by the names of the tiered topics. A restore point has no records of other topics.
fn by_topic<'a>(catalog: &Catalog, unsaved: &'a [Unsaved]) -> Vec<(String, Vec<&'a Unsaved>)> {
    let mut by_id = BTreeMap::<Uuid, Vec<&Unsaved>>::new();
    unsaved.iter().for_each(|one| by_id.entry(one.topic_id).or_default().push(one));
    let tiered = catalog.topics.iter().filter(|(_, topic)| topic.tiered);
    tiered.filter_map(|(name, topic)| Some((name.clone(), by_id.remove(&topic.id)?))).collect()
}

/// Returns the tiered topics that the `previous` restore point does not have in full.
pub(super) fn catching_up(catalog: &Catalog, previous: Option<&RestorePoint>) -> BTreeSet<Uuid> {
    let with_records = catalog.topics.iter().filter(|(_, topic)| topic.ends.iter().any(|end| *end > 0));
    let is_complete = |name: &str, topic: &CatalogTopic| {
        previous.is_some_and(|one| {
            // A mirrored topic stays inconsistent, whereas a topic whose uploads were disabled has a backlog now.
            let resumes =
                !topic.inconsistent && one.catalog.topics.get(name).is_some_and(|then| then.inconsistent);
            one.has_tiered(name, topic.id) && !one.records.damaged.contains(name) && !resumes
        })
    };
    with_records.filter(|(name, topic)| !is_complete(name, topic)).map(|(_, topic)| topic.id).collect()
}

/// The current entry of a partition's `restore-points.json`.
struct Listed {
    end: i64,
    since: u64,
    leader_epoch: i32,
}

async fn read_listed(
    bucket: &Bucket,
    folder: PartitionFolder,
    sequence: u64,
) -> Result<Option<Listed>, TierError> {
    let history = match History::read_head(bucket, folder).await {
        Err(error @ TierError::Bucket(BucketError::Unavailable(_))) => return Err(error),
        Err(_) => return Ok(None),
        Ok((history, _)) => history,
    };
    let entry = history.at(sequence).zip(history.unchanged_since(sequence));
    Ok(entry.map(|(contents, since)| Listed {
        end: contents.end(),
        since,
        leader_epoch: history.leader_epoch,
    }))
}

impl RestorePoint {
    fn has_tiered(&self, name: &str, id: Uuid) -> bool {
        self.catalog.topics.get(name).is_some_and(|topic| topic.tiered && topic.id == id)
    }

    /// Returns the time at or before which to look for a partition's records, if this restore point lacks some.
    pub(crate) fn earlier_time_of(&self, folder: PartitionFolder) -> Option<i64> {
        let mut exceptions = self.records.exceptions.iter();
        let (_, exception) = exceptions.find(|(name, _)| self.has_tiered(name, folder.topic_id))?;
        Some(exception.earlier.get(&folder.partition)?.time_ms).filter(|time_ms| *time_ms < self.time_ms)
    }

    /// Excepts the topics of the `unsaved` partitions. `intact` are the chains of `previous` that have all packs.
    pub(super) async fn add_exceptions(
        &mut self,
        bucket: &Bucket,
        unsaved: &[Unsaved],
        previous: Option<&RestorePoint>,
        intact: &[ChainId],
    ) -> Result<(), TierError> {
        let mut skipped = Vec::new();
        for (name, causes) in by_topic(&self.catalog, unsaved) {
            let Some(topic) = self.catalog.topics.get_mut(&name) else { continue };
            let (topic_id, partitions): (_, BTreeSet<i32>) =
                (topic.id, causes.iter().flat_map(|one| &one.partitions).copied().collect());
            if !std::mem::replace(&mut topic.inconsistent, true) {
                let saved = (0..topic.partitions).filter(|partition| !partitions.contains(partition));
                self.records.saved_in_full.extend(saved.map(|partition| (name.clone(), partition)));
            }
            skipped.extend(
                partitions
                    .into_iter()
                    .map(|partition| (name.clone(), PartitionFolder { topic_id, partition })),
            );
            let exception = describe(&name, &causes, previous.filter(|one| one.has_tiered(&name, topic_id)));
            self.records.damaged.insert(name.clone());
            self.records.exceptions.insert(name, exception);
        }
        let sequence = self.catalog.sequence.unwrap_or_default();
        let reads = stream::iter(skipped).map(|(name, folder)| async move {
            read_listed(bucket, folder, sequence).await.map(|listed| (name, folder, listed))
        });
        let mut reads = reads.buffered(CONCURRENCY).boxed();
        while let Some((name, folder, listed)) = reads.try_next().await? {
            self.carry_over(&name, folder, listed, previous, intact);
        }
        Ok(())
    }

    /// Gives a partition that was not saved the records that the bucket lists for it.
    fn carry_over(
        &mut self,
        name: &str,
        folder: PartitionFolder,
        listed: Option<Listed>,
        previous: Option<&RestorePoint>,
        intact: &[ChainId],
    ) {
        let PartitionFolder { topic_id, partition } = folder;
        let previous_end = previous.map_or(0, |one| one.end_of(folder));
        let previous_epoch = previous.and_then(|one| one.records.leader_epoch_of(folder));
        // A failed attempt may have changed the entry, and so does progress on a backlog.
        let first_new =
            previous.and_then(|one| one.catalog.sequence?.checked_add(1)).or(self.catalog.sequence);
        let changed = listed.as_ref().filter(|one| Some(one.since) >= first_new);
        let leader_epoch = changed.map(|one| one.leader_epoch).or(previous_epoch);
        let mut end = listed.as_ref().map_or(0, |one| one.end);
        if let Some(listed) = &listed
            && let Some((chain, tail)) = previous.and_then(|one| one.records.tail_of(folder))
            && intact.contains(&chain.id)
            && (listed.since == tail.since
                || (leader_epoch == previous_epoch && (tail.start..previous_end).contains(&end)))
        {
            self.add_tail(chain, folder, Tail::new(tail.start.max(end), listed.since));
            end = previous_end;
        }
        let ends = self.catalog.topics.get_mut(name).map(|topic| &mut topic.ends);
        if let Some(own) = ends.and_then(|ends| ends.get_mut(usize::try_from(partition).ok()?)) {
            *own = end;
        }
        let epochs = self.records.leader_epochs.entry(topic_id).or_default();
        epochs.remove(&partition);
        epochs.extend(leader_epoch.map(|epoch| (partition, epoch)));
        if changed.is_none() {
            // The restore point that saves the partition again finds any loss.
            self.records.epoch_ends.remove(&(topic_id, partition));
        }

        let inherited = previous
            .filter(|one| one.has_tiered(name, topic_id))
            .and_then(|one| one.records.exceptions.get(name)?.earlier.get(&partition).copied());
        let time_ms = previous.map_or(self.time_ms.saturating_sub(1), |one| one.time_ms);
        let earlier = inherited.unwrap_or(Earlier { time_ms, end: previous_end });
        // A held leader must still see that the prefix had no restore point, or that another copy of the cluster
        // saved the records (safety rules 20 and 22).
        let has_other_origin =
            inherited.is_some() || previous.is_none_or(|one| one.records.takeover != self.records.takeover);
        if (end < earlier.end || (changed.is_none() && has_other_origin))
            && let Some(exception) = self.records.exceptions.get_mut(name)
        {
            exception.earlier.insert(partition, earlier);
        }
    }

    fn add_tail(&mut self, chain: &Chain, folder: PartitionFolder, tail: Tail) {
        let chains = &mut self.records.chains;
        if chains.iter().all(|own| own.id != chain.id) {
            let mut copy = chain.clone();
            copy.tails.clear();
            chains.push(copy);
        }
        if let Some(own) = chains.iter_mut().find(|own| own.id == chain.id) {
            own.tails.entry(folder.topic_id).or_default().insert(folder.partition, tail);
        }
    }
}

/// Describes a topic's exception. `previous` is the previous restore point, if it has the topic.
fn describe(name: &str, causes: &[&Unsaved], previous: Option<&RestorePoint>) -> Exception {
    let before = previous.and_then(|one| one.records.exceptions.get(name));
    let left = causes.iter().filter_map(|one| backlog_of(one)).fold(0, u64::saturating_add);
    let backlog_bytes = before.map_or(0, |one| one.backlog_bytes).max(left);
    let reason = match causes.iter().find(|one| backlog_of(one).is_none()) {
        Some(fault) => fault.to_string(),
        None => format!(
            "its upload is {}% done, with {} MiB left. {}",
            (backlog_bytes - left).saturating_mul(100) / backlog_bytes.max(1),
            left.div_ceil(1 << 20),
            causes
                .iter()
                .find_map(|one| one.advice.as_deref())
                .unwrap_or("To speed it up, check the bandwidth of the disk and the bucket")
        ),
    };
    let last_complete_ms = before.map_or(previous.map(|one| one.time_ms), |one| one.last_complete_ms);
    Exception { reason, last_complete_ms, backlog_bytes, earlier: BTreeMap::new() }
}
