//! Takes a consistent cut of a cluster for a restore point: partition end offsets and group offsets that
//! match each other (safety rule 23).
//!
//! While commits are paused, every transaction has either all of its commit markers or none. Group offsets are read before the
//! end offsets, so no group is ahead of the records that it consumed or produced. The cut is discarded if a partition had two
//! leaders or a coordinator did not stay paused. Topics that cannot take part become [exceptions](super::exceptions).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use milena_cluster_protocol::{
    packs::{self, Cause, Unsaved},
    restore_points::{LedPartition, Request, Response},
};
use uuid::Uuid;

use super::{
    Catalog, GroupOffsets, RestorePoint,
    exceptions::{ExceptionDelay, catching_up},
    store::Records,
};
use crate::{bucket::BucketError, tier::TierError};

const TWO_LEADERS: &str = "two brokers claim to lead a partition: its leader is changing";

/// The cluster as seen by the broker that takes the restore point.
pub trait Cluster {
    /// Returns the current metadata.
    ///
    /// # Errors
    /// A partition that the restore point needs has no leader.
    fn metadata(&self) -> Result<ClusterMetadata, String>;
    /// Asks a broker to carry out one step of taking the restore point.
    fn ask(&self, broker: i32, question: &Request) -> impl Future<Output = Response>;
    /// Reads the committed offsets of all groups.
    fn group_offsets(&self) -> impl Future<Output = Result<BTreeMap<String, GroupOffsets>, String>>;
    /// Returns the time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;
    /// Returns whether every broker supports [`Cluster::save_packed`].
    fn supports_packs(&self) -> bool;
    /// Returns the time in milliseconds for which a fault of one topic fails all attempts, before restore points
    /// except that topic. With `None`, they never do.
    fn exception_delay_ms(&self) -> Option<u64>;
    /// Asks a broker to save its records with a [`Packer`](crate::tier::Packer).
    fn save_packed(&self, broker: i32, request: &packs::Request) -> impl Future<Output = packs::Response>;
}

/// The cluster metadata that the brokers' responses are checked against while a restore point is taken.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// Ids of the live brokers.
    pub brokers: Vec<i32>,
    /// Topics, configuration and users.
    pub catalog: Catalog,
    /// The partitions of `__consumer_offsets` and `__transaction_state`, as topic id and partition number.
    pub coordinators: BTreeSet<(Uuid, i32)>,
    /// Partitions that have no replicas yet, and therefore no records.
    pub unplaced: BTreeSet<(Uuid, i32)>,
}

/// The reason why no restore point was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CutError {
    /// Another attempt to take a restore point has used the same or a higher sequence number. The value is
    /// the highest number known to be used.
    #[error("another broker is taking a restore point")]
    Superseded(u64),
    /// A request to a broker or to the bucket failed, or the cluster changed while the restore point was
    /// being taken. The string gives the cause.
    #[error("{0}")]
    Failed(String),
}

impl From<BucketError> for CutError {
    fn from(error: BucketError) -> CutError {
        CutError::Failed(error.to_string())
    }
}

impl From<TierError> for CutError {
    fn from(error: TierError) -> CutError {
        CutError::Failed(error.to_string())
    }
}

impl From<CutError> for packs::Response {
    fn from(error: CutError) -> packs::Response {
        match error {
            CutError::Superseded(sequence) => packs::Response::Superseded(sequence),
            CutError::Failed(reason) => packs::Response::Failed(reason),
        }
    }
}

impl CutError {
    /// Adds the name of the partition that could not be saved.
    #[must_use]
    pub fn of_partition(self, name: &str) -> CutError {
        match self {
            CutError::Failed(reason) => CutError::Failed(format!("failed to save {name}: {reason}")),
            superseded => superseded,
        }
    }
}

/// Takes a consistent cut of the cluster and saves its records to the bucket. Returns the restore point to
/// write, whose time is later than all of its records, and the topics that it must except.
pub(super) async fn take(
    cluster: &impl Cluster,
    save: &packs::Request,
    previous: Option<&RestorePoint>,
    delay: &mut ExceptionDelay,
) -> Result<(RestorePoint, Vec<Unsaved>), CutError> {
    let before = cluster.metadata().map_err(CutError::Failed)?;
    broadcast(cluster, &before.brokers, Request::Prepare).await?;
    let taken = mark_and_save(cluster, save, &before, previous, delay).await;
    if taken.is_err() {
        // Errors are ignored, because a broker that misses this request drops its state for the restore point
        // after a timeout.
        let _ = broadcast(cluster, &before.brokers, Request::Cancel(save.sequence)).await;
    }
    taken
}

async fn mark_and_save(
    cluster: &impl Cluster,
    save: &packs::Request,
    before: &ClusterMetadata,
    previous: Option<&RestorePoint>,
    delay: &mut ExceptionDelay,
) -> Result<(RestorePoint, Vec<Unsaved>), CutError> {
    let (brokers, sequence) = (&before.brokers, save.sequence);
    let while_paused = async {
        let paused = broadcast(cluster, brokers, Request::Pause(sequence)).await?;
        let groups = cluster.group_offsets().await.map_err(CutError::Failed)?;
        Ok::<_, CutError>((paused, groups, broadcast(cluster, brokers, Request::Mark(sequence)).await?))
    };
    let outcome = while_paused.await;
    let resumed = broadcast(cluster, brokers, Request::Resume(sequence)).await;
    let ((paused, groups, marked), resumed) = (outcome?, resumed?);
    let (time_ms, after) = (cluster.now_ms(), cluster.metadata().map_err(CutError::Failed)?);

    let covers = |wanted: &BTreeSet<(Uuid, i32)>| paused.iter().map(key).eq(wanted.iter().copied());
    if paused != resumed || !covers(&before.coordinators) || !covers(&after.coordinators) {
        return Err(CutError::Failed(
            "a group or transaction coordinator is moving to another broker".to_owned(),
        ));
    }
    let mut catalog = Catalog { groups, sequence: Some(sequence), ..after.catalog };
    let unmarked = set_ends(&mut catalog, &marked, &after.unplaced).map_err(CutError::Failed)?;
    delay.check(cluster, &catalog, &unmarked, previous)?;
    let led: BTreeSet<_> = marked.iter().map(key).collect();
    let mut point = RestorePoint { time_ms, catalog, records: Records::default() };
    let marked: Vec<_> = marked.into_iter().filter(|led| led.end > 0).chain(paused).collect();
    for led in &marked {
        point.records.leader_epochs.entry(led.topic_id).or_default().insert(led.partition, led.leader_epoch);
    }
    if !cluster.supports_packs() {
        return broadcast(cluster, brokers, Request::Save(sequence)).await.map(|_| (point, Vec::new()));
    }
    let (mut save, mut unsaved) = (save.clone(), Vec::new());
    save.catching_up = cluster.exception_delay_ms().map(|_| catching_up(&point.catalog, previous));
    save.ended_epochs = previous.map(|previous| previous.ended_epochs(&marked)).unwrap_or_default();
    let requests: Vec<_> = brokers.iter().map(|broker| cluster.save_packed(*broker, &save)).collect();
    for (broker, response) in brokers.iter().zip(join_all(requests).await) {
        match response {
            packs::Response::Done(mut saved) => {
                unsaved.append(&mut saved.unsaved);
                add_saved(&mut point, saved);
            }
            packs::Response::Superseded(sequence) => return Err(CutError::Superseded(sequence)),
            packs::Response::Failed(reason) => {
                return Err(CutError::Failed(format!("broker {broker}: {reason}")));
            }
        }
    }
    let mut not_ready = unsaved.iter().filter(|one| one.cause == Cause::NotReady);
    if not_ready.any(|one| one.partitions.iter().any(|partition| led.contains(&(one.topic_id, *partition)))) {
        return Err(CutError::Failed(TWO_LEADERS.to_owned()));
    }
    delay.check(cluster, &point.catalog, &unsaved, previous)?;
    unsaved.extend(unmarked);
    Ok((point, unsaved))
}

/// Adds a broker's packs to a restore point, and lowers the end offsets of its damaged partitions.
fn add_saved(point: &mut RestorePoint, saved: packs::Saved) {
    point.records.chains.extend(saved.chain);
    point
        .records
        .epoch_ends
        .extend(saved.epoch_ends.iter().map(|&(id, partition, end)| ((id, partition), end)));
    for (topic_id, partition, saved_end) in saved.damaged {
        if let Some((name, topic)) = point.catalog.topics.iter_mut().find(|(_, topic)| topic.id == topic_id)
            && let Some(end) = usize::try_from(partition).ok().and_then(|index| topic.ends.get_mut(index))
        {
            (*end, topic.inconsistent) = (saved_end, true);
            point.records.damaged.insert(name.clone());
        }
    }
}

fn key(led: &LedPartition) -> (Uuid, i32) {
    (led.topic_id, led.partition)
}

/// Fills in the end offsets of the tiered topics, and returns the partitions that no broker has marked.
fn set_ends(
    catalog: &mut Catalog,
    marked: &[LedPartition],
    unplaced: &BTreeSet<(Uuid, i32)>,
) -> Result<Vec<Unsaved>, String> {
    let mut unmarked = Vec::new();
    let mut remaining: BTreeMap<_, _> = marked.iter().map(|led| (key(led), led)).collect();
    if remaining.len() < marked.len() {
        return Err(TWO_LEADERS.to_owned());
    }
    for topic in catalog.topics.values_mut() {
        for partition in 0..topic.partitions {
            match remaining.remove(&(topic.id, partition)) {
                _ if !topic.tiered => {}
                Some(led) => {
                    topic.ends.push(led.end);
                    topic.inconsistent |= !led.is_consistent;
                }
                None if unplaced.contains(&(topic.id, partition)) => topic.ends.push(0),
                None => {
                    topic.ends.push(0);
                    Unsaved::add(&mut unmarked, topic.id, Some(partition), Cause::NoLeader);
                }
            }
        }
    }
    // Fail if a broker reported a partition that the restore point's metadata lacks. A transaction may have
    // written to that partition, and would be restored only in part.
    if remaining.is_empty() { Ok(unmarked) } else { Err("a topic is being created or deleted".to_owned()) }
}

/// Sends one step of a restore point to all brokers at once, and returns the partitions of all responses in
/// sorted order.
pub(super) async fn broadcast(
    cluster: &impl Cluster,
    brokers: &[i32],
    question: Request,
) -> Result<Vec<LedPartition>, CutError> {
    let requests: Vec<_> = brokers.iter().map(|broker| cluster.ask(*broker, &question)).collect();
    let responses = join_all(requests).await;
    let mut all = Vec::new();
    for (broker, response) in brokers.iter().zip(responses) {
        match response {
            Response::Done(partitions) => all.extend(partitions),
            Response::Failed(reason) => return Err(CutError::Failed(format!("broker {broker}: {reason}"))),
            Response::Superseded(sequence) => return Err(CutError::Superseded(sequence)),
        }
    }
    all.sort_unstable();
    Ok(all)
}
