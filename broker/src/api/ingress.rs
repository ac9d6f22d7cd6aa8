//! Lets a follower stand in for the leader of an `object-storage` topic.
//!
//! Metadata cannot tell producers from other clients, so they all take the ingress for the leader. It serves
//! fetches from its own log, and asks the leader for what only the leader knows. For the remaining requests,
//! it makes Metadata tell the client the true leaders.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use kafka_protocol::{
    messages::{
        DeleteRecordsRequest, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName,
        delete_records_request::DeleteRecordsPartition,
        delete_records_response::DeleteRecordsPartitionResult, fetch_request::FetchPartition,
        fetch_response::PartitionData, list_offsets_request::ListOffsetsPartition,
        list_offsets_response::ListOffsetsPartitionResponse,
        offset_for_leader_epoch_request::OffsetForLeaderPartition,
        offset_for_leader_epoch_response::EpochEndOffset,
    },
    protocol::Request,
};
use milena_config::ReplicationTransport;
use milena_control::cluster::Topic;
use milena_peers::Peers;
use milena_replicas::Partition;

use super::Call;

/// Time that a leader gets to respond to a request that has no timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after a request's timeout in which the leader's own timeout error can still arrive.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// Entries of a request, by topic.
type ByTopic<T> = Vec<(TopicName, Vec<T>)>;

impl Call {
    /// Returns the zone whose ingresses this client uses as a topic's leaders, or `None` if it receives the
    /// true leaders.
    pub(super) fn ingress_zone(&self, topic: &Topic) -> Option<Arc<str>> {
        let (transport, peer) = (&self.node.transport, self.peer());
        let applies = transport.is_supported()
            && !topic.is_internal()
            && ReplicationTransport::resolve(&self.node.config(), &topic.config) == ReplicationTransport::ObjectStorage
            // Milena's own tools show the leaders to people, and its mirrors must read from them.
            && peer.software.lock().as_ref().is_none_or(|(name, _)| name != "milena")
            && !transport.true_leader_clients.contains(peer.remote.ip(), self.client());
        applies.then(|| self.node.geography().clients.zone_of(peer.remote.ip()).cloned()).flatten()
    }

    /// Makes all brokers tell this client the true leaders for a while.
    pub(super) fn require_true_leaders(&self) {
        let (transport, peer) = (&self.node.transport, self.peer());
        if transport.is_supported() && !peer.is_broker() && !self.node.geography().clients.is_empty() {
            transport.true_leader_clients.add(peer.remote.ip(), self.client());
        }
    }

    /// Returns the true leader if this client may have been told that the local replica leads.
    pub(super) fn leader_behind(&self, replica: &Partition) -> Option<i32> {
        let stands_in = replica.may_be_ingress() && !self.peer().is_broker();
        stands_in
            .then(|| replica.leader())
            .flatten()
            .map(|known| known.leader)
            .filter(|leader| *leader != self.node.id)
    }
}

/// A request whose partitions an ingress can pass on to their leaders.
pub(crate) trait Proxied: Request + Clone {
    /// The request's entry for one partition.
    type Partition: Clone;
    /// The response's entry for one partition.
    type Result: Default;

    fn add_topic(&mut self, name: TopicName, partitions: Vec<Self::Partition>);
    fn visit_results(response: &mut Self::Response, visit: impl FnMut((TopicName, i32), &mut Self::Result));
}

/// Implements [`Proxied`]. The last arguments are the field names of a response's topics, a topic's name and a
/// partition's index.
macro_rules! proxied {
    ($request:ty, $partition:ty, $result:ty, $topics:ident, $name:ident, $index:ident) => {
        impl Proxied for $request {
            type Partition = $partition;
            type Result = $result;

            fn add_topic(&mut self, name: TopicName, partitions: Vec<$partition>) {
                self.topics.push(Default::default());
                if let Some(topic) = self.topics.last_mut() {
                    (topic.$name, topic.partitions) = (name, partitions);
                }
            }

            fn visit_results(
                response: &mut Self::Response,
                mut visit: impl FnMut((TopicName, i32), &mut $result),
            ) {
                for topic in &mut response.$topics {
                    for result in &mut topic.partitions {
                        visit((topic.$name.clone(), result.$index), result);
                    }
                }
            }
        }
    };
}

proxied! { FetchRequest, FetchPartition, PartitionData, responses, topic, partition_index }
proxied! { ListOffsetsRequest, ListOffsetsPartition, ListOffsetsPartitionResponse, topics, name, partition_index }
proxied! { DeleteRecordsRequest, DeleteRecordsPartition, DeleteRecordsPartitionResult, topics, name, partition_index }
proxied! { OffsetForLeaderEpochRequest, OffsetForLeaderPartition, EpochEndOffset, topics, topic, partition }

/// The partitions of a request that their true leaders must handle.
pub(crate) struct ForLeaders<R: Proxied> {
    /// The request to the leaders, without its topics.
    template: R,
    by_leader: BTreeMap<i32, ByTopic<R::Partition>>,
}

impl<R: Proxied> ForLeaders<R> {
    pub(crate) fn new(template: R) -> Self {
        ForLeaders { template, by_leader: BTreeMap::new() }
    }

    /// Adds a partition if this broker stands in for its leader. The caller must have authorized the client,
    /// because the leader trusts this broker.
    pub(crate) fn add(&mut self, call: &Call, topic: &TopicName, index: i32, request: &R::Partition) {
        let replica = call.node.partition(topic, index);
        let Some(leader) = replica.and_then(|replica| call.leader_behind(&replica)) else { return };
        let topics = self.by_leader.entry(leader).or_default();
        match topics.last_mut() {
            Some((last, partitions)) if last == topic => partitions.push(request.clone()),
            _ => topics.push((topic.clone(), vec![request.clone()])),
        }
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &(TopicName, Vec<R::Partition>)> {
        self.by_leader.values().flatten()
    }

    /// Returns the leaders' results. The partitions of a leader that does not respond are missing.
    pub(crate) async fn send(
        self,
        peers: &Peers,
        version: i16,
        wait: Duration,
    ) -> HashMap<(TopicName, i32), R::Result> {
        let limit = if wait.is_zero() { LEADER_TIMEOUT } else { wait + RESPONSE_MARGIN };
        let requests = self.by_leader.into_iter().map(|(leader, topics)| {
            let mut request = self.template.clone();
            topics.into_iter().for_each(|(name, partitions)| request.add_topic(name, partitions));
            async move { peers.proxy(leader, version, &request, limit).await }
        });
        let mut results = HashMap::new();
        for mut response in join_all(requests).await.into_iter().flatten() {
            R::visit_results(&mut response, |key, result| {
                results.insert(key, std::mem::take(result));
            });
        }
        results
    }

    /// Replaces this broker's results in `response` with those of the leaders.
    pub(crate) async fn complete(
        self,
        peers: &Peers,
        version: i16,
        wait: Duration,
        mut response: R::Response,
    ) -> R::Response {
        if !self.by_leader.is_empty() {
            let mut results = self.send(peers, version, wait).await;
            R::visit_results(&mut response, |key, local| {
                if let Some(result) = results.remove(&key) {
                    *local = result;
                }
            });
        }
        response
    }
}
