//! Produce at a leader, for requests that an ingress forwarded or a former leader relayed. That broker has checked
//! permissions and quotas. All other checks are the same as for a client's request.
//!
//! A batch spends hundreds of milliseconds on its way, so every leader change catches some. Rejecting them would
//! lose those with `acks=0`, so the former leader relays them to the next one.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_crds::partition::PartitionKey;
use milena_net::{LazyTimer, Peer};
use milena_node::{
    auth::Requester,
    memory::Reservation,
    transport_state::{self, BatchResult, Route},
};
use milena_peers::transport::wire::{PRODUCE_VERSION, leader_epochs};
use milena_protocol::{ApiKey, ProduceRequest, RequestHead};
use milena_replicas::{ObjectBytes, Partition};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    Batch, Call, CallError, Destination, Outcome, Outcomes, ProduceCall, Step, relay::LEADER_CHANGE_WAIT,
};
use crate::{api::Forwarded, broker::Broker};

/// First version that allows zstd. The ingress may have recompressed the records of an older client.
const ALLOWS_ZSTD: i16 = 7;
/// Maximum time for which an `acks=0` request waits to learn of an election that its sender has seen.
const ELECTION_WAIT: Duration = Duration::from_secs(30);

/// A request that an ingress forwarded.
pub(crate) struct IngressRequest {
    pub head: transport_state::RequestHead,
    pub body: Bytes,
    /// The part of a transport object that contains `body`, if any.
    pub source: Option<ObjectBytes>,
    pub received_at: Instant,
}

/// Handles the requests of one ingress.
pub(crate) struct IngressLink<'a> {
    broker: &'a Broker,
    ingress: Arc<Requester>,
    unconfirmed: Mutex<Unconfirmed>,
}

/// The leader epoch and the number of each partition's batches that have failed with NOT_LEADER_OR_FOLLOWER, or
/// still may. Later batches are not relayed, because they would overtake the retries.
#[derive(Default)]
struct Unconfirmed(HashMap<PartitionKey, (i32, usize)>);

impl Unconfirmed {
    fn add(&mut self, key: PartitionKey, epoch: i32) {
        let entry = self.0.entry(key).or_default();
        *entry = (epoch, if entry.0 == epoch { entry.1 + 1 } else { 1 });
    }

    fn confirm(&mut self, key: PartitionKey, epoch: i32) {
        match self.0.get_mut(&key).filter(|entry| entry.0 == epoch) {
            Some((_, 1)) => _ = self.0.remove(&key),
            Some((_, count)) => *count -= 1,
            None => {}
        }
    }
}

impl<'a> IngressLink<'a> {
    pub(crate) fn new(broker: &'a Broker, ingress: Arc<Peer>) -> Self {
        IngressLink { broker, ingress: Requester::new(ingress), unconfirmed: Mutex::default() }
    }

    /// Appends or relays a request's batches. The returned future waits for the result of each batch.
    ///
    /// # Errors
    /// The request is malformed.
    pub(crate) async fn dispatch(
        &self,
        request: IngressRequest,
    ) -> Result<impl Future<Output = Vec<BatchResult>>, CallError> {
        let IngressRequest { head, body, source, received_at } = request;
        let (node, api_version) = (&self.broker.node, head.version.max(ALLOWS_ZSTD));
        let call = Call {
            node: node.clone(),
            requester: self.ingress.clone(),
            head: RequestHead {
                api_key: ApiKey::Produce as i16,
                api_version,
                correlation_id: 0,
                client_id: None,
            },
            permissions: self.ingress.rights(&node.authorizer),
            memory: Reservation::unlimited(),
            forwarded: Some(Box::new(Forwarded { source })),
        };
        let mut produce =
            ProduceCall::new(call, ProduceRequest::read(PRODUCE_VERSION, body.clone())?, Outcomes::default());
        produce.authorize(&node.view());
        let is_local = |outcome: &Outcome| match outcome {
            Outcome::Routed(batch, _) => accepts_appends(&batch.replica),
            other => !matches!(other, Outcome::Misdirected(_)),
        };
        if !produce.outcomes.0.iter().all(is_local) {
            self.route_to_next_leaders(&mut produce, body, received_at).await;
        }
        let mut local = Vec::new();
        for (position, Batch { replica, .. }, destination) in produce.outcomes.routed() {
            if matches!(destination, Destination::Log(_)) && produce.request.acks != 0 {
                let (key, epoch) = (replica.key(), replica.state().leader_epoch);
                self.unconfirmed.lock().add(key, epoch);
                local.push((position, key, epoch));
            }
        }
        produce.next = Step::Forward;
        produce.dispatch(self.broker, &mut None).await;
        // The session's next request gets another proxy, and could overtake these batches.
        produce.await_proxied().await;
        // Free the transport object now, because replication can stall for as long as the request's timeout.
        produce.call.forwarded = None;
        produce.request.release_frame();
        Ok(self.await_results(produce, local))
    }

    /// Waits until the leader of each batch is known, and routes the batch there. This broker must know at
    /// least the sender's leader epoch. Otherwise it may be the next leader itself, and would send the batch back.
    async fn route_to_next_leaders(&self, produce: &mut ProduceCall, body: Bytes, received_at: Instant) {
        let (node, epochs) = (&self.broker.node, leader_epochs(body).unwrap_or_default());
        for (outcome, epoch) in produce.outcomes.0.iter_mut().zip(epochs) {
            if let Outcome::Misdirected(batch) = outcome {
                batch.min_leader_epoch = epoch;
            }
            let Outcome::Routed(Batch { replica, .. }, destination) = outcome else { continue };
            replica.until_unpaused().await;
            // With `acks=0`, nobody retries a batch that is rejected because this broker has not seen the election yet.
            let is_behind = produce.request.acks == 0 && replica.state().leader_epoch < epoch;
            let wait = if is_behind { ELECTION_WAIT } else { LEADER_CHANGE_WAIT };
            let leader = node.wait_for(wait.saturating_sub(received_at.elapsed()), |_| {
                let leader = replica.leader().filter(|known| known.epoch >= epoch)?.leader;
                (leader != node.id || replica.is_leader()).then_some(leader)
            });
            if let Some(leader) = leader.await.filter(|leader| *leader != node.id)
                && (produce.request.acks == 0 || !self.unconfirmed.lock().0.contains_key(&replica.key()))
            {
                *destination = Destination::Leader(Route { leader, through_bucket: false });
            }
        }
    }

    /// `local` has the position, partition and leader epoch of the batches that count as [`Unconfirmed`].
    async fn await_results(
        &self,
        mut produce: ProduceCall,
        local: Vec<(usize, PartitionKey, i32)>,
    ) -> Vec<BatchResult> {
        produce.acknowledged(&Arc::default(), &mut LazyTimer::default()).await;
        // Wait even with `acks=0`, because the results allow the ingress to send later batches to the next leader.
        produce.await_forwarded(&mut LazyTimer::default()).await;
        let results: Vec<_> = produce.outcomes.0.into_iter().map(Outcome::into_result).collect();
        for (position, key, epoch) in local {
            if results
                .get(position)
                .is_some_and(|result| result.error_code != ResponseError::NotLeaderOrFollower.code())
            {
                self.unconfirmed.lock().confirm(key, epoch);
            }
        }
        results
    }
}

fn accepts_appends(replica: &Partition) -> bool {
    replica.is_leader() && !replica.is_paused()
}
