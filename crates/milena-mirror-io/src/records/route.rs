//! Finds each partition's leader at the source, and checks that the source's cluster id and topic id are
//! unchanged.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use kafka_protocol::messages::{
    MetadataResponse,
    metadata_response::{MetadataResponsePartition, MetadataResponseTopic},
};
use milena_admin::{Cluster, Topics};
use milena_mirror::records::Fault;
use milena_replicas::{Partition, View};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    Mirror, duration, fault_of, fault_of_code,
    link::FetchLink,
    monotonic_ms,
    slot::{Route, Slot},
};

/// Interval between metadata refreshes while nothing fails, in milliseconds.
const METADATA_MAX_AGE_MS: i64 = 60_000;
/// Timeout of a Metadata request. After it, another source broker is tried.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum delay between Metadata requests.
const METADATA_BACKOFF: Duration = Duration::from_millis(25);

/// Assigns each mirrored partition to the fetch task of its leader at the source, until this task is dropped.
pub(super) async fn route_slots(mirror: Arc<Mirror>) {
    let (records, mut plans) = (&mirror.records, mirror.plan_changes());
    let (mut links, mut client, mut refreshed_all_at) = (Links::default(), mirror.plan().client.clone(), 0);
    loop {
        let (mut slots, plan) = (records.slots(), plans.borrow_and_update().clone());
        if plan.client != client {
            (links, client) = (Links::default(), plan.client.clone());
            for slot in &slots {
                let mut status = slot.status.lock();
                status.unroute();
                status.retry_at = 0;
            }
        }
        let now = monotonic_ms();
        let refreshes_all = records.leaders_stale.swap(false, Ordering::AcqRel)
            || now >= refreshed_all_at + METADATA_MAX_AGE_MS;
        if refreshes_all {
            refreshed_all_at = now;
        }
        let mut next = refreshed_all_at + METADATA_MAX_AGE_MS;
        slots.retain(|slot| match &*slot.status.lock() {
            status if status.route.is_some() => refreshes_all,
            status => {
                next = next.min(status.retry_at);
                status.retry_at <= now
            }
        });
        if !slots.is_empty() {
            links.route(&mirror, &slots).await;
            sleep(METADATA_BACKOFF).await;
            continue;
        }
        tokio::select! {
            () = records.unrouted.notified() => {}
            Ok(()) = plans.changed() => {}
            () = sleep(duration(next - now)) => {}
        }
    }
}

/// One fetch task for each source broker that has led a mirrored partition. Dropping this value stops the
/// tasks.
#[derive(Default)]
struct Links {
    by_broker: HashMap<i32, Arc<FetchLink>>,
    tasks: JoinSet<()>,
}

impl Links {
    async fn route(&mut self, mirror: &Arc<Mirror>, slots: &[Arc<Slot>]) {
        let found = SourceTopics::fetch_metadata(mirror, slots.iter().map(|slot| &*slot.replica)).await;
        let view = mirror.node.view();
        for slot in slots {
            let place = match &found {
                Ok(found) => found.place(&view, &slot.replica).map(|place| (&found.cluster, place)),
                Err(fault) => Err(fault.clone()),
            };
            match place {
                Ok((cluster, place)) => assign(slot, self.link(mirror, cluster, place.leader), place),
                Err(fault) => {
                    let (ticket, has_route) = {
                        let status = slot.status.lock();
                        (status.ticket, status.route.is_some())
                    };
                    // After a transient fault, keep fetching from the partition's known leader at the source,
                    // because the broker that sent the Metadata response may be out of date.
                    if !has_route || !fault.is_transient() {
                        slot.fail(ticket, fault);
                    }
                }
            }
        }
        mirror.records.links.store(self.by_broker.len(), Ordering::Relaxed);
    }

    fn link(&mut self, mirror: &Arc<Mirror>, cluster: &Cluster, broker: i32) -> &Arc<FetchLink> {
        self.by_broker
            .entry(broker)
            .or_insert_with(|| FetchLink::start(mirror, cluster, broker, &mut self.tasks))
    }
}

fn assign(slot: &Arc<Slot>, link: &Arc<FetchLink>, place: SourcePartition) {
    let mut status = slot.status.lock();
    let stays = |route: &Route| {
        let is_same = Arc::ptr_eq(&route.link, link) && route.leader_epoch == place.leader_epoch;
        route.topic_id == place.topic_id && (is_same || route.leader_epoch > place.leader_epoch)
    };
    if status.is_closed || status.route.as_ref().is_some_and(stays) {
        return;
    }
    status.unroute();
    status.route =
        Some(Route { link: link.clone(), leader_epoch: place.leader_epoch, topic_id: place.topic_id });
    link.add(slot.clone(), status.ticket, place);
}

/// A partition's leader and topic id at the source.
#[derive(Clone, Copy)]
pub(super) struct SourcePartition {
    pub leader: i32,
    pub leader_epoch: i32,
    pub topic_id: Uuid,
}

/// The source's metadata for some topics.
pub(super) struct SourceTopics {
    pub cluster: Cluster,
    cluster_id: Option<String>,
    /// Topics by name, with their partitions sorted by index.
    topics: HashMap<String, MetadataResponseTopic>,
}

impl SourceTopics {
    /// Fetches the metadata for the topics of these replicas.
    pub(crate) async fn fetch_metadata(
        mirror: &Mirror,
        replicas: impl Iterator<Item = &Partition>,
    ) -> Result<SourceTopics, Fault> {
        let names: Vec<&str> =
            replicas.map(|replica| &*replica.topic).collect::<BTreeSet<_>>().into_iter().collect();
        let cluster = mirror.source().await.map_err(|error| fault_of(&error))?;
        // Connect before starting the Metadata timeout. Otherwise two unresponsive source addresses would use
        // up the timeout on every attempt, and a working address would never be tried.
        cluster.any_broker().await.map_err(|error| fault_of(&error))?;
        let Ok(response) = timeout(METADATA_TIMEOUT, cluster.metadata(&Topics::Named(&names))).await else {
            cluster.disconnect_any_broker();
            return Err(Fault::Unreachable(format!(
                "the source did not respond to a Metadata request within {} s",
                METADATA_TIMEOUT.as_secs()
            )));
        };
        let MetadataResponse { cluster_id, topics, .. } = response.map_err(|error| fault_of(&error))?;
        let topics = topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.as_ref()?.to_string(), topic))
        });
        Ok(SourceTopics {
            cluster,
            cluster_id: cluster_id.map(|id| id.to_string()),
            topics: topics.collect(),
        })
    }

    /// Returns the leader and topic id that this replica's partition has in the source cluster.
    pub(crate) fn place(&self, view: &View, replica: &Partition) -> Result<SourcePartition, Fault> {
        let origin = view.image.topic_by_id(replica.topic_id).and_then(|topic| topic.origin.as_ref());
        if let Some((origin, now)) = origin.zip(self.cluster_id.as_ref())
            && !origin.cluster.is_empty()
            && *origin.cluster != **now
        {
            return Err(Fault::OtherCluster { before: origin.cluster.to_string(), now: now.clone() });
        }
        let topic = self.topics.get(&*replica.topic).ok_or(Fault::Missing)?;
        fault_of_code(topic.error_code).map_or(Ok(()), Err)?;
        if origin
            .and_then(|origin| origin.id)
            .is_some_and(|id| !topic.topic_id.is_nil() && id != topic.topic_id)
        {
            return Err(Fault::OtherTopic);
        }
        let at = topic.partitions.binary_search_by_key(&replica.index, |partition| partition.partition_index);
        let MetadataResponsePartition { leader_id, leader_epoch, .. } =
            at.ok().and_then(|at| topic.partitions.get(at)).ok_or(Fault::Missing)?;
        if leader_id.0 < 0 {
            return Err(Fault::Unreachable("the partition has no leader at the source".to_owned()));
        }
        Ok(SourcePartition { leader: leader_id.0, leader_epoch: *leader_epoch, topic_id: topic.topic_id })
    }
}
