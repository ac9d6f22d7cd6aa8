//! How many records groups have not read yet. It is found out while somebody reads the metrics, who sees what was found after
//! the time before: brokers that lead what a group reads are asked for the ends of their logs, in one request each.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use kafka_protocol::{
    messages::{
        BrokerId, ListOffsetsRequest, TopicName,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
    protocol::StrBytes,
};
use milena_control::cluster::ClusterImage;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::debug;

use super::Coordinators;
use crate::metrics::escape_label;

/// A broker that does not answer within that time is asked again when the metrics are read next.
const LOG_ENDS_TIMEOUT: Duration = Duration::from_secs(5);
/// The version of ListOffsets: every release has it.
const LIST_OFFSETS_VERSION: i16 = 5;
/// ListOffsets asks so for the end of what consumers see.
const LATEST: i64 = -1;

/// The figures, for groups that this broker coordinates.
#[derive(Default)]
pub struct Lags {
    records: Family<Labels, Gauge>,
    shown: Mutex<BTreeSet<Labels>>,
    under_way: AtomicBool,
}

/// Whose figure it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct Labels {
    group: String,
    topic: String,
}

/// A partition by the topic's name.
type Named = (Arc<str>, i32);

impl Lags {
    /// Has the metrics show them.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Records that a group has not read yet, by topic; of groups that this broker coordinates";
        registry.register("consumer_group_lag", help, self.records.clone());
    }

    fn show(&self, found: BTreeMap<Labels, i64>) {
        let mut shown = self.shown.lock();
        shown.iter().filter(|labels| !found.contains_key(labels)).for_each(|labels| {
            self.records.remove(labels);
        });
        for (labels, lag) in &found {
            self.records.get_or_create(labels).set(*lag);
        }
        *shown = found.into_keys().collect();
    }

    /// Finds the figures anew, unless that is under way.
    pub fn refresh(self: &Arc<Self>, coordinators: &Arc<Coordinators>) {
        if self.under_way.swap(true, Ordering::AcqRel) {
            return;
        }
        let (figures, coordinators) = (self.clone(), coordinators.clone());
        tokio::spawn(async move {
            let committed = committed_offsets(&coordinators);
            let ends = log_ends(&coordinators, committed.iter().map(|(_, partition, _)| partition)).await;
            figures.show(lags(&committed, &ends));
            figures.under_way.store(false, Ordering::Release);
        });
    }
}

/// Which group has committed which offset of which partition.
fn committed_offsets(coordinators: &Coordinators) -> Vec<(String, Named, i64)> {
    let (mut all, mut names) = (Vec::new(), HashMap::<String, Arc<str>>::new());
    // Groups that are being loaded are there the next time.
    let _ = coordinators.groups.each(|coordinator| {
        for group in coordinator.list() {
            for topic in coordinator.fetch_all(&group.group_id, false) {
                let name =
                    names.entry(topic.name).or_insert_with_key(|name| Arc::from(name.as_str())).clone();
                let offsets = topic.partitions.iter().filter(|partition| partition.offset >= 0);
                all.extend(
                    offsets.map(|one| (group.group_id.clone(), (name.clone(), one.partition), one.offset)),
                );
            }
        }
    });
    all
}

/// Where the logs of these partitions end for consumers, as far as their leaders tell.
pub async fn log_ends(
    coordinators: &Coordinators,
    wanted: impl Iterator<Item = &Named>,
) -> HashMap<Named, i64> {
    let image = coordinators.node.view().image.clone();
    let (mut ends, mut elsewhere) = (HashMap::new(), BTreeMap::<i32, BTreeSet<Named>>::new());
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
    let answers = elsewhere.into_iter().map(|(id, partitions)| ends_elsewhere(coordinators, id, partitions));
    ends.extend(join_all(answers).await.into_iter().flatten());
    ends
}

fn leader(image: &ClusterImage, (topic, index): &Named) -> Option<i32> {
    image.topic(topic)?.partition(*index)?.leader
}

async fn ends_elsewhere(
    coordinators: &Coordinators,
    leader: i32,
    partitions: BTreeSet<Named>,
) -> Vec<(Named, i64)> {
    let mut topics = BTreeMap::<Arc<str>, Vec<ListOffsetsPartition>>::new();
    for (name, index) in partitions {
        let partition = ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST);
        topics.entry(name).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        let name = TopicName(StrBytes::from_string(name.to_string()));
        ListOffsetsTopic::default().with_name(name).with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
    let answer = match coordinators.peers.ask(leader, LIST_OFFSETS_VERSION, &request, LOG_ENDS_TIMEOUT).await
    {
        Ok(answer) => answer,
        Err(error) => {
            debug!(leader, %error, "the lag of groups is not known for what this broker leads");
            return Vec::new();
        }
    };
    let told = answer.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(topic.name.0.as_str());
        let ends = topic.partitions.into_iter().filter(|partition| partition.error_code == 0);
        ends.map(move |partition| ((name.clone(), partition.partition_index), partition.offset))
    });
    told.collect()
}

/// The records that each group lacks of each topic; without partitions whose end is not known.
fn lags(committed: &[(String, Named, i64)], ends: &HashMap<Named, i64>) -> BTreeMap<Labels, i64> {
    let mut lags = BTreeMap::new();
    for (group, partition, offset) in committed {
        if let Some(end) = ends.get(partition) {
            let labels = Labels { group: escape_label(group), topic: partition.0.to_string() };
            *lags.entry(labels).or_default() += end.saturating_sub(*offset).max(0);
        }
    }
    lags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_lacks_what_is_behind_its_offsets_in_all_partitions() {
        let topic: Arc<str> = Arc::from("orders");
        let of = |index| (topic.clone(), index);
        let committed = [
            ("a".to_owned(), of(0), 5),
            ("a".to_owned(), of(1), 7),
            ("b\"} 1\n".to_owned(), of(0), 10),
            ("c".to_owned(), of(2), 1),
        ];
        // The log may have been cut since: nobody lacks less than nothing.
        let ends = [(of(0), 9), (of(1), 10)].into();
        let found = lags(&committed, &ends);
        let found: Vec<_> = found.iter().map(|(labels, lag)| (labels.group.as_str(), *lag)).collect();
        assert_eq!(found, [("a", 7), (r#"b\"} 1\n"#, 0)]);
    }
}
