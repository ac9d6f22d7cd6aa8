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
use kafka_protocol::{messages::TopicName, protocol::Request};
use milena_config::ReplicationTransport;
use milena_control::cluster::Topic;
use milena_node::peers::Peers;
use milena_replicas::Partition;

use super::Call;

/// Time that a leader gets to respond to a request that has no timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after a request's timeout in which the leader's own timeout error can still arrive.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// Items of a request or response, by topic.
pub type ByTopic<T> = Vec<(TopicName, Vec<T>)>;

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

/// The partitions of a request that their true leaders must answer. `P` is the request for one partition.
pub struct ForLeaders<P>(BTreeMap<i32, ByTopic<P>>);

impl<P: Clone> ForLeaders<P> {
    pub fn new() -> Self {
        ForLeaders(BTreeMap::new())
    }

    /// Adds a partition if this broker stands in for its leader. The caller must have authorized the client,
    /// because the leader trusts this broker.
    pub fn add(&mut self, call: &Call, topic: &TopicName, index: i32, request: &P) {
        let replica = call.node.partition(topic, index);
        let Some(leader) = replica.and_then(|replica| call.leader_behind(&replica)) else { return };
        let topics = self.0.entry(leader).or_default();
        match topics.last_mut() {
            Some((last, partitions)) if last == topic => partitions.push(request.clone()),
            _ => topics.push((topic.clone(), vec![request.clone()])),
        }
    }

    /// Sends each leader the request that `build` returns, and collects the results that `split` finds in the
    /// responses. The partitions of a leader that does not respond are missing.
    pub async fn ask<R: Request, T>(
        self,
        peers: &Peers,
        version: i16,
        wait: Duration,
        build: impl Fn(ByTopic<P>) -> R,
        split: impl Fn(R::Response) -> ByTopic<(i32, T)>,
    ) -> LeaderResults<T> {
        let limit = if wait.is_zero() { LEADER_TIMEOUT } else { wait + RESPONSE_MARGIN };
        let requests = self.0.into_iter().map(|(leader, topics)| {
            let request = build(topics);
            async move { peers.proxy(leader, version, &request, limit).await }
        });
        let mut results: HashMap<_, HashMap<_, _>> = HashMap::new();
        for (topic, partitions) in join_all(requests).await.into_iter().flatten().flat_map(split) {
            results.entry(topic).or_default().extend(partitions);
        }
        LeaderResults(results)
    }
}

/// The results of the true leaders.
pub struct LeaderResults<T>(HashMap<TopicName, HashMap<i32, T>>);

impl<T> LeaderResults<T> {
    /// Removes and returns a partition's result.
    pub fn take(&mut self, topic: &TopicName, index: i32) -> Option<T> {
        self.0.get_mut(topic)?.remove(&index)
    }
}
