//! Produce at an ingress: batches of `object-storage` topics are authorized and validated here, and then
//! forwarded to their leaders.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_node::{
    peers::transport,
    transport_state::{BatchResult, ForwardedRequest, PendingResults, Route},
};
use milena_replicas::{Partition, PartitionError, ProduceVersion, View};

use super::{Appended, Call};

/// The batches of a request that this broker does not append itself. Each is identified by its place in the
/// request.
#[derive(Default)]
pub(super) struct Forwarding {
    unsent: Vec<Unsent>,
    pending: Vec<(Vec<usize>, PendingResults)>,
    /// The leaders' results, which replace the batches' outcomes.
    pub results: BTreeMap<usize, BatchResult>,
}

struct Unsent {
    place: usize,
    replica: Arc<Partition>,
    records: Bytes,
    /// `None` for a local append that must wait for the connection's forwarded batches.
    route: Option<Route>,
}

/// Takes over a batch if it must be forwarded. Returns the error that the client gets unless the leader
/// responds.
pub(super) fn intercept(
    forwarding: &mut Option<Box<Forwarding>>,
    call: &Call,
    view: &View,
    place: usize,
    replica: &Arc<Partition>,
    records: &Bytes,
) -> Result<(), PartitionError> {
    if !replica.may_be_ingress() || call.peer().is_broker() {
        return Ok(());
    }
    let route = transport::route(&call.node, &view.image, replica);
    let session = call.requester.producer_session.get();
    if route.is_none() && session.is_none_or(|session| !session.has_route(replica.key())) {
        return Ok(());
    }
    let unsent = Unsent { place, replica: replica.clone(), records: records.clone(), route };
    forwarding.get_or_insert_default().unsent.push(unsent);
    Err(match route {
        Some(_) => PartitionError::new(
            replica.index,
            ResponseError::NotLeaderOrFollower,
            "the leader did not respond",
        ),
        None => PartitionError::diverted(replica.index),
    })
}

impl Appended {
    /// Returns whether the request has batches for [`Appended::forward`].
    pub(crate) fn is_forwarded(&self) -> bool {
        self.forwarding.is_some()
    }

    /// Queues the intercepted batches for their leaders. Call this before [`Appended::divert`].
    pub(crate) async fn forward(&mut self) {
        let Some(forwarding) = &mut self.forwarding else { return };
        let (call, version) = (&self.call, self.call.head.api_version);
        let (transport, session) =
            (&call.node.transport, call.requester.producer_session.get_or_init(Box::default));
        let mut unsent = std::mem::take(&mut forwarding.unsent);
        session
            .set_routes(&unsent.iter().map(|batch| (batch.replica.key(), batch.route)).collect::<Vec<_>>())
            .await;
        unsent.sort_by_key(|batch| batch.route);
        let mut unsent = unsent.into_iter().filter(|batch| batch.route.is_some()).peekable();
        while let Some(route) = unsent.peek().and_then(|batch| batch.route) {
            let (mut request, mut places) = (ForwardedRequest::new(version, &self.request), Vec::new());
            while let Some(Unsent { place, replica, records, .. }) =
                unsent.next_if(|batch| batch.route == Some(route))
            {
                match replica.validate(records, ProduceVersion(version)) {
                    Ok(records) => {
                        call.count_produced(&replica, records.len() as u64);
                        request.push(replica, records);
                        places.push(place);
                    }
                    Err(error) => self.outcomes.set(place, Err(error)),
                }
                // Conversion can make batches much larger, so they must enter the memory budget in parts.
                if request.is_full(transport) {
                    break;
                }
            }
            if !places.is_empty() {
                forwarding.pending.push((places, transport.forward(session, route, request).await));
            }
        }
    }
}

impl Forwarding {
    /// Waits for the leaders, which enforce the request's timeout. This method is cancel safe.
    pub async fn await_results(&mut self) {
        while let Some((places, results)) = self.pending.last_mut() {
            let results = results.await.unwrap_or_default();
            self.results.extend(places.iter().copied().zip(results));
            self.pending.pop();
        }
    }

    /// Returns whether a batch is on its way to its leader.
    pub fn is_pending(&self, place: usize) -> bool {
        self.pending.iter().any(|(places, _)| places.binary_search(&place).is_ok())
    }
}
