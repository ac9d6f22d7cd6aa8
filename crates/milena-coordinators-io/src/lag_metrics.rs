//! The consumer lag metric. Each scrape triggers a refresh and returns the result of the previous one. A
//! refresh sends one ListOffsets request to each broker that leads a consumed partition.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use milena_control::cluster::ClusterImage;
use milena_isolation::Work;
use milena_node::metrics::escape_label;
use milena_protocol::client::{LATEST, list_offsets_request, offset_at};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::debug;

use super::{Coordinators, clock};

/// Time limit for a ListOffsets request. The next scrape retries it.
const LOG_ENDS_TIMEOUT: Duration = Duration::from_secs(5);
/// ListOffsets version that every release supports.
const LIST_OFFSETS_VERSION: i16 = 5;

/// Lag metrics of the groups that this broker coordinates.
#[derive(Default)]
pub struct Lags {
    records: Family<Labels, Gauge>,
    exported: Mutex<BTreeSet<Labels>>,
    under_way: AtomicBool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct Labels {
    group: String,
    topic: String,
}

/// A topic name and partition index.
type TopicPartition = (Arc<str>, i32);

/// The committed offsets of one group in one topic.
struct Committed {
    group: String,
    topic: Arc<str>,
    /// Partition indexes with their offsets.
    offsets: Vec<(i32, i64)>,
}

impl Lags {
    /// Adds the metric to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Consumer lag in records by group and topic, for groups that this broker coordinates";
        registry.register("consumer_group_lag", help, self.records.clone());
    }

    fn show(&self, found: BTreeMap<Labels, i64>) {
        let mut exported = self.exported.lock();
        exported.iter().filter(|labels| !found.contains_key(labels)).for_each(|labels| {
            self.records.remove(labels);
        });
        for (labels, lag) in &found {
            self.records.get_or_create(labels).set(*lag);
        }
        *exported = found.into_keys().collect();
    }

    /// Starts a background refresh unless one is in progress.
    pub fn refresh(self: &Arc<Self>, coordinators: &Arc<Coordinators>) {
        if self.under_way.swap(true, Ordering::AcqRel) {
            return;
        }
        let (figures, coordinators) = (self.clone(), coordinators.clone());
        tokio::spawn(async move {
            let (committed, partitions) = Work::Bulk.call(|| committed_offsets(&coordinators)).await;
            let ends = Work::Bulk.run(Box::pin(log_ends(&coordinators, partitions.iter()))).await;
            Work::Bulk.call(|| figures.show(lags(committed, &ends))).await;
            figures.under_way.store(false, Ordering::Release);
        });
    }
}

/// Returns all committed offsets and their partitions. Coordinators that are still loading are skipped, and so are
/// idle groups, whose growing lag would raise alerts forever.
fn committed_offsets(coordinators: &Coordinators) -> (Vec<Committed>, HashSet<TopicPartition>) {
    let (mut all, mut partitions) = (Vec::new(), HashSet::new());
    let view = coordinators.node.view();
    let is_deleted = |name: &str, id| view.image.is_deleted_topic(name, id);
    let now_ms = clock::now_ms();
    let shards: Vec<_> = coordinators.groups.shards.read().values().cloned().collect();
    for shard in shards {
        let mut groups = Vec::new();
        shard.look(|coordinator| groups.extend(coordinator.list().map(|group| group.group_id)));
        for group in groups {
            // Take the lock for one group at a time, because heartbeats need it.
            let mut topics = Vec::new();
            shard.look(|coordinator| {
                topics = coordinator.fetch_all(&group, false, &is_deleted);
                topics.retain(|topic| !coordinator.is_idle_in(&group, &topic.name, now_ms));
            });
            for fetched in topics {
                let topic = Arc::<str>::from(fetched.name);
                let committed = fetched.partitions.iter().filter(|partition| partition.offset >= 0);
                let offsets: Vec<_> =
                    committed.map(|partition| (partition.partition, partition.offset)).collect();
                partitions.extend(offsets.iter().map(|(index, _)| (topic.clone(), *index)));
                all.push(Committed { group: group.clone(), topic, offsets });
            }
        }
    }
    (all, partitions)
}

/// Returns the high watermarks of these partitions, omitting those whose leader does not report one.
pub async fn log_ends(
    coordinators: &Coordinators,
    wanted: impl Iterator<Item = &TopicPartition>,
) -> HashMap<TopicPartition, i64> {
    let image = coordinators.node.view().image.clone();
    let (mut ends, mut elsewhere) = (HashMap::new(), BTreeMap::<i32, BTreeSet<TopicPartition>>::new());
    for named in wanted {
        match leader(&image, named) {
            Some(id) if id == coordinators.node.id => {
                let end = coordinators
                    .node
                    .partition(&named.0, named.1)
                    .map(|partition| partition.high_watermark());
                ends.extend(end.map(|end| (named.clone(), end)));
            }
            Some(id) => {
                elsewhere.entry(id).or_default().insert(named.clone());
            }
            None => {}
        }
    }
    let responses =
        elsewhere.into_iter().map(|(id, partitions)| ends_elsewhere(coordinators, id, partitions));
    ends.extend(join_all(responses).await.into_iter().flatten());
    ends
}

fn leader(image: &ClusterImage, (topic, index): &TopicPartition) -> Option<i32> {
    image.topic(topic)?.partition(*index)?.leader
}

async fn ends_elsewhere(
    coordinators: &Coordinators,
    leader: i32,
    partitions: BTreeSet<TopicPartition>,
) -> Vec<(TopicPartition, i64)> {
    let request =
        list_offsets_request(partitions.iter().map(|(name, index)| (&**name, offset_at(*index, LATEST))));
    let response = match coordinators
        .peers
        .ask(leader, LIST_OFFSETS_VERSION, &request, LOG_ENDS_TIMEOUT)
        .await
    {
        Ok(response) => response,
        Err(error) => {
            debug!(leader, %error, "cannot get end offsets from the leader; omitting its partitions from consumer lag");
            return Vec::new();
        }
    };
    let reported = response.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(topic.name.0.as_str());
        let ends = topic.partitions.into_iter().filter(|partition| partition.error_code == 0);
        ends.map(move |partition| ((name.clone(), partition.partition_index), partition.offset))
    });
    reported.collect()
}

/// Returns the lag by group and topic, omitting partitions whose end offset is unknown.
fn lags(committed: Vec<Committed>, ends: &HashMap<TopicPartition, i64>) -> BTreeMap<Labels, i64> {
    let total = |Committed { group, topic, offsets }| {
        let lag = |(index, offset)| Some(ends.get(&(topic.clone(), index))?.saturating_sub(offset).max(0));
        let total = offsets.into_iter().filter_map(lag).reduce(i64::saturating_add)?;
        Some((Labels { group: escape_label(&group), topic: topic.to_string() }, total))
    };
    committed.into_iter().filter_map(total).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_summed_over_partitions() {
        let topic: Arc<str> = Arc::from("orders");
        let of = |index| (topic.clone(), index);
        let committed = [("a", vec![(0, 5), (1, 7)]), ("b\"} 1\n", vec![(0, 10)]), ("c", vec![(2, 1)])]
            .map(|(group, offsets)| Committed { group: group.to_owned(), topic: topic.clone(), offsets });
        // The log may have been truncated since the commit, but lag is never negative.
        let ends = [(of(0), 9), (of(1), 10)].into();
        let found = lags(committed.into(), &ends);
        let found: Vec<_> = found.iter().map(|(labels, lag)| (labels.group.as_str(), *lag)).collect();
        assert_eq!(found, [("a", 7), (r#"b\"} 1\n"#, 0)]);
    }
}
