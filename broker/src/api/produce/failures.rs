//! Reports a request's failed batches to [`FailedBatches`](milena_node::node::FailedBatches), and checks
//! its batches against the failures at the partition's other replicas, such as the previous leader.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use futures::future::join_all;
use kafka_protocol::{
    ResponseError::{TopicAuthorizationFailed, TransactionalIdAuthorizationFailed},
    messages::{OffsetForLeaderEpochRequest, offset_for_leader_epoch_request::OffsetForLeaderPartition},
};
use milena_peers::Peers;
use milena_protocol::tags::BATCH_HEADER_TAG;
use milena_records::{BatchHeader, HEADER_LEN};
use milena_replication::PeerHealth;

use super::{Batch, Destination, Outcome, ProduceCall};
use crate::api::{
    ingress::Proxied as _,
    metadata::topic_name,
    offset_for_leader_epoch::{OVERTAKES, PROXIED_VERSION},
};

/// Time that a replica gets to report a failure. Without a response, the batch is accepted, as in Kafka.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the batch if it continues a sequence that the local log does not know.
pub(super) fn without_predecessor(outcome: &Outcome) -> Option<&Batch> {
    let Outcome::Routed(batch @ Batch { replica, records }, Destination::Log(_)) = outcome else {
        return None;
    };
    let header = BatchHeader::parse(records).ok()?;
    (header.base_sequence > 0 && replica.is_new_producer(header.producer_id)).then_some(batch)
}

impl ProduceCall {
    /// Rejects the batches that overtake a batch that failed at another replica.
    pub(super) async fn check_order(&mut self, peers: &Peers) {
        let mut requests = BTreeMap::<i32, OffsetForLeaderEpochRequest>::new();
        for Batch { replica, records } in self.outcomes.0.iter().filter_map(without_predecessor) {
            let partition = OffsetForLeaderPartition::default()
                .with_partition(replica.index)
                .with_unknown_tagged_field(BATCH_HEADER_TAG, records.slice(..HEADER_LEN));
            // An unresponsive replica would delay every such request.
            let responds = |broker| {
                broker != self.call.node.id
                    && peers.replication.follower_health(broker, replica) == PeerHealth::Well
            };
            for broker in replica.state().replicas.iter().filter(|broker| responds(**broker)) {
                requests
                    .entry(*broker)
                    .or_default()
                    .add_topic(topic_name(&replica.topic), vec![partition.clone()]);
            }
        }
        let responses = join_all(
            requests
                .iter()
                .map(|(broker, request)| peers.proxy(*broker, PROXIED_VERSION, request, REPLICA_TIMEOUT)),
        );
        let mut overtaking = HashSet::new();
        for mut response in responses.await.into_iter().flatten() {
            OffsetForLeaderEpochRequest::visit_results(&mut response, |partition, result| {
                if result.error_code == OVERTAKES.code() {
                    overtaking.insert(partition);
                }
            });
        }
        for outcome in &mut self.outcomes.0 {
            if let Some(Batch { replica, .. }) = without_predecessor(outcome)
                && overtaking.contains(&(topic_name(&replica.topic), replica.index))
            {
                *outcome = Outcome::Rejected(replica.overtaking_error());
            }
        }
    }

    /// Records the batches that have failed so far, so that later batches cannot overtake their retries.
    pub(super) fn record_failures(&self) {
        if !self.outcomes.0.iter().any(has_failed) {
            return;
        }
        let (node, view) = (&self.call.node, self.call.node.view());
        let (mut topics, mut outcomes) = (self.request.topics(), self.outcomes.0.iter());
        while let Some(topic) = topics.topic() {
            let name = std::str::from_utf8(&topic.name).unwrap_or_default();
            while let Some(partition) = topics.partition() {
                if outcomes.next().is_some_and(has_failed)
                    && let Ok(header) = BatchHeader::parse(&partition.records)
                {
                    node.failed_batches.record(&view, name, topic.id, partition.index, &header);
                }
            }
        }
    }
}

/// Errors that are not retriable count too, because a client may split a batch that was too large. An unauthorized
/// client must not affect other producers.
fn has_failed(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(error) => {
            !matches!(error.code, TopicAuthorizationFailed | TransactionalIdAuthorizationFailed)
        }
        Outcome::FromLeader(_, result) => result.error_code != 0,
        // The batch timed out before it was dispatched.
        Outcome::Routed(..) | Outcome::Misdirected(_) => true,
        Outcome::Appended(..) | Outcome::Forwarded(_) | Outcome::Proxied(_) => false,
    }
}
