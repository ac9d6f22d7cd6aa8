//! Produce at an ingress: batches of `object-storage` topics are validated here, and then forwarded to their
//! leaders.

use std::collections::BTreeMap;

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode as _};
use milena_net::LazyTimer;
use milena_node::transport_state::{BatchResult, ForwardedRequest, PendingResults, ProducerSession, Route};
use milena_peers::transport;
use milena_records::BatchHeader;
use milena_replicas::{PartitionError, ProduceVersion, View};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use super::{BY_TOPIC_ID, Batch, Destination, Outcome, ProduceCall, Step, requested_timeout};
use crate::api::{MAX_WAIT, throttle};

/// First version whose clients understand KAFKA_STORAGE_ERROR.
const KNOWS_STORAGE_ERROR: i16 = 4;

impl ProduceCall {
    /// Chooses the batches that go to their leaders. Returns whether [`Step::Forward`] is needed, which is also the
    /// case if a local append could overtake the connection's forwarded batches.
    pub(super) fn route(&mut self, view: &View) -> bool {
        let (call, mut must_forward) = (&self.call, false);
        for (_, Batch { replica, .. }, destination) in self.outcomes.routed() {
            if !replica.may_be_ingress() || call.peer().is_broker() {
                continue;
            }
            let session = call.requester.producer_session.get_or_init(Box::default);
            let Some(mut route) = transport::route(&call.node, &view.image, replica) else {
                must_forward |= session.has_route(replica.key());
                continue;
            };
            let timeout = if self.request.acks == 0 { MAX_WAIT } else { requested_timeout(&self.request) };
            route.through_bucket &= transport::can_wait_for_bucket(&call.node, session, timeout);
            (*destination, must_forward) = (Destination::Leader(route), true);
        }
        must_forward
    }

    /// Returns each leader's share of the request. Quotas are per broker, so an ingress grants a client the quota
    /// of every leader that it stands in for.
    pub(super) fn shares_by_leader(&self) -> impl Iterator<Item = (i32, f64)> {
        let (me, mut bytes) = (self.call.node.id, BTreeMap::<i32, f64>::new());
        for outcome in &self.outcomes.0 {
            if let (Step::Forward, Outcome::Routed(batch, destination)) = (&self.next, outcome) {
                let leader = destination.route().map_or(me, |route| route.leader);
                *bytes.entry(leader).or_default() += throttle::bytes(batch.records.len().max(1));
            }
        }
        let (total, all_local) = (bytes.values().sum::<f64>(), bytes.is_empty().then_some((me, 1.0)));
        bytes.into_iter().map(move |(leader, bytes)| (leader, bytes / total)).chain(all_local)
    }

    /// Returns whether batches are on their way to their leaders.
    pub(crate) fn is_forwarded(&self) -> bool {
        !self.forwarded.is_empty()
    }

    /// Takes [`Step::Forward`]. Batches that are not queued by the deadline time out.
    pub(super) async fn forward(&mut self) -> Step {
        let (requester, deadline) = (self.call.requester.clone(), self.leader_deadline());
        let session = requester.producer_session.get_or_init(Box::default);
        let routes: Vec<_> =
            self.outcomes.routed().map(|(_, batch, to)| (batch.replica.key(), to.route())).collect();
        let forward = async {
            session.set_routes(&routes).await;
            if session.has_gap() && self.call.forwarded.is_none() {
                return Step::Disconnect;
            }
            self.queue_for_leaders(session).await;
            self.begin_append()
        };
        timeout_at(deadline, forward).await.unwrap_or(Step::Wait)
    }

    async fn queue_for_leaders(&mut self, session: &ProducerSession) {
        let mut by_route = BTreeMap::<Route, Vec<_>>::new();
        for (position, batch, destination) in self.outcomes.routed() {
            if let Some(route) = destination.route() {
                by_route.entry(route).or_default().push((position, batch.clone()));
            }
        }
        let through_bucket =
            by_route.iter().filter(|(route, _)| route.through_bucket).flat_map(|(_, batches)| batches);
        let oldest = through_bucket
            .map(|(_, batch)| BatchHeader::parse(&batch.records).map_or(-1, |header| header.base_timestamp))
            .min();
        for (route, batches) in by_route {
            let mut batches = batches.into_iter();
            while let Some((request, positions)) = self.next_request(route, &mut batches) {
                let results = self.enqueue(session, route, request).await;
                self.forwarded.push((positions, results));
            }
        }
        if oldest.is_some_and(|timestamp| transport::detect_backlog(&self.call.node, session, timestamp)) {
            info!(
                client = self.call.client(),
                "the producer cannot keep up through the bucket; its records cross zones directly for a while"
            );
        }
    }

    /// Queues a request for its leader.
    pub(super) async fn enqueue(
        &self,
        session: &ProducerSession,
        route: Route,
        request: ForwardedRequest,
    ) -> PendingResults {
        match self.call.forwarded {
            Some(_) => self.call.node.transport.relay(session, route, request).await,
            None => self.call.node.transport.forward(session, route, request).await,
        }
    }

    /// Validates batches until they fill an object, and returns them with their positions. Conversion can make
    /// batches much larger, so they must enter the memory budget in parts.
    fn next_request(
        &mut self,
        route: Route,
        batches: impl Iterator<Item = (usize, Batch)>,
    ) -> Option<(ForwardedRequest, Vec<usize>)> {
        let (call, version, mut positions) = (&self.call, self.call.head.api_version, Vec::new());
        let mut request = ForwardedRequest::new(version, &self.request).with_arrival(self.arrived_at);
        for (position, Batch { replica, records }) in batches {
            // A leader checks the order when it appends, because earlier batches may still be on their way.
            let in_order = match route.leader == call.node.id {
                true => Ok(()),
                false => call.node.failed_batches.check(&replica, &records),
            };
            match in_order.and_then(|()| replica.validate(records, ProduceVersion(version))) {
                Ok(records) => {
                    if call.forwarded.is_none() {
                        call.count_produced(&replica, records.len() as u64);
                    }
                    self.outcomes.set(position, Outcome::Forwarded(replica.index));
                    request.push(replica, records);
                    positions.push(position);
                }
                Err(error) => self.outcomes.set(position, Outcome::Rejected(error)),
            }
            if request.is_full(&call.node.transport) {
                break;
            }
        }
        (!positions.is_empty()).then_some((request, positions))
    }

    /// Waits for the leaders' results until the request times out. This method is cancel safe.
    pub(super) async fn await_forwarded(&mut self, timer: &mut LazyTimer) {
        let (deadline, version) = (self.leader_deadline(), self.call.head.api_version);
        while let Some((positions, pending)) = self.forwarded.last_mut() {
            tokio::select! {
                biased;
                results = pending => {
                    let mut results = results.unwrap_or_default().into_iter();
                    for position in positions {
                        if let Some(outcome) = self.outcomes.0.get_mut(*position) {
                            *outcome = from_leader(outcome.partition(), results.next(), version);
                        }
                    }
                }
                () = timer.sleep_until(deadline) => {}
            }
            self.forwarded.pop();
            self.record_failures();
        }
    }

    /// Returns the time until which a batch may wait for its leader.
    pub(super) fn leader_deadline(&self) -> Instant {
        if self.request.acks == 0 { self.arrived_at + MAX_WAIT } else { self.deadline }
    }
}

impl Destination {
    fn route(self) -> Option<Route> {
        if let Destination::Leader(route) = self { Some(route) } else { None }
    }
}

/// Converts a leader's result for a client with API `version`. The leader has handled a request of a later version.
fn from_leader(index: i32, result: Option<BatchResult>, version: i16) -> Outcome {
    use ResponseError::{KafkaStorageError, NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition};
    let Some(result) = result else {
        return Outcome::Rejected(PartitionError::new(
            index,
            NotLeaderOrFollower,
            "the leader did not respond",
        ));
    };
    let error_code = match result.error_code.err() {
        Some(UnknownTopicId) if version < BY_TOPIC_ID => UnknownTopicOrPartition.code(),
        Some(KafkaStorageError) if version < KNOWS_STORAGE_ERROR => NotLeaderOrFollower.code(),
        _ => result.error_code,
    };
    Outcome::FromLeader(index, BatchResult { error_code, ..result })
}
