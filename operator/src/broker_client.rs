//! Sends the operator's requests to brokers. It asks them for:
//!
//! - log end offsets, for recovery elections (safety rule 8)
//! - the topics on their disks, before it creates topics (safety rule 12)
//! - their last known partition states, after an etcd restore (safety rule 13)
//! - disk usage and traffic, for load balancing
//! - the progress of mirrors (safety rule 15)
//! - a pause of their appends, before planned elections (safety rule 11)

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_cluster_protocol::{
    DecodeError, Endpoint, MAX_FRAME, disk_topics, handovers,
    known_states::{self, PartitionRequest},
    log_ends, mirrors, read_frame, schemas, usage,
};
use milena_controller::mirrors::Reports;
use milena_crds::mirror::MirrorReport;
use milena_crds::partition::PartitionKey;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{sleep, timeout};

use crate::brokers::Process;
use crate::failure_detector::{ProbeOutcome, probe};
use crate::identity::Identity;
use crate::state::{Handle, State};

/// Minimum delay between two batches of requests to the same broker.
const REQUEST_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a request for a broker's mirroring progress. It is short because a cutover or failback may be
/// blocking clients while the operator waits for the response.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a schema registry request. It is long because a broker may have to forward a write to another
/// broker, and the first write creates the `_schemas` topic.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends requests to brokers, with at most one background task per broker.
#[derive(Clone)]
pub(crate) struct BrokerClient {
    identity: Identity,
    in_flight: Arc<Mutex<BTreeSet<i32>>>,
}

/// The information that the controller needs from one broker.
#[derive(Clone, Debug, Default)]
struct PendingRequests {
    /// Partitions whose log end offset is needed for an election.
    log_ends: Vec<(PartitionKey, log_ends::PartitionRequest)>,
    /// Whether to list the topics in the broker's log directories that it does not serve.
    disk_topics: bool,
    /// Partitions whose last known state is needed.
    known_states: Vec<(PartitionKey, PartitionRequest)>,
    /// Whether to ask for disk usage and traffic.
    usage: bool,
}

fn pending_requests(state: &State) -> BTreeMap<i32, PendingRequests> {
    let mut wanted: BTreeMap<i32, PendingRequests> = BTreeMap::new();
    for (broker, logs) in state.controller.wanted_log_ends() {
        wanted.entry(broker).or_default().log_ends = logs;
    }
    for broker in state.controller.wanted_disk_topics() {
        wanted.entry(broker).or_default().disk_topics = true;
    }
    for (broker, states) in state.controller.wanted_known_states() {
        wanted.entry(broker).or_default().known_states = states;
    }
    for broker in state.controller.wanted_usage() {
        wanted.entry(broker).or_default().usage = true;
    }
    wanted
}

impl BrokerClient {
    /// Creates a client that authenticates with `identity`.
    pub(crate) fn new(identity: Identity) -> Self {
        Self { identity, in_flight: Arc::default() }
    }

    /// Asks each broker, in a background task, for the information that the partition controller currently
    /// needs from it. Skips brokers whose previous task is still running.
    pub(crate) fn send(&self, handle: &Arc<Handle>) {
        let (processes, wanted) = {
            let state = handle.state();
            (state.brokers.processes(), pending_requests(&state))
        };
        for (id, wanted) in wanted {
            let Some(broker) = processes.get(&id).and_then(|process| self.broker(id, process)) else {
                continue;
            };
            if !self.in_flight().insert(id) {
                continue;
            }
            let (broker_client, handle) = (self.clone(), Arc::clone(handle));
            tokio::spawn(async move {
                broker.send_all(&handle, wanted).await;
                // Anything that the broker could not answer yet is requested again after this delay.
                sleep(REQUEST_RETRY_DELAY).await;
                broker_client.in_flight().remove(&id);
                handle.wake_partitions.notify_one();
            });
        }
    }

    /// Announces the planned elections to their leaders, in a background task. The elections take place together,
    /// so that they share their writes.
    pub(crate) fn request_handovers(&self, handle: &Arc<Handle>) {
        let requests = handle.state().controller.take_handover_requests();
        if requests.is_empty() {
            return;
        }
        let processes = handle.state().brokers.processes();
        let leaders: Vec<(Broker, Vec<u8>)> = requests
            .iter()
            .filter_map(|(id, request)| Some((self.broker(*id, processes.get(id)?)?, request.encode())))
            .collect();
        let handle = Arc::clone(handle);
        tokio::spawn(async move {
            futures::future::join_all(leaders.iter().map(|(leader, request)| leader.hand_over(request)))
                .await;
            for request in requests.values() {
                handle.state().controller.finish_handovers(request);
            }
            handle.wake_partitions.notify_one();
        });
    }

    fn in_flight(&self) -> MutexGuard<'_, BTreeSet<i32>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks all brokers for the progress of their mirrors. Brokers that do not respond are left out of the
    /// result.
    pub(crate) async fn mirror_reports(&self, processes: &BTreeMap<i32, Process>) -> Reports {
        let brokers: Vec<Broker> =
            processes.iter().filter_map(|(id, process)| self.broker(*id, process)).collect();
        futures::future::join_all(brokers.iter().map(Broker::mirror_report))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Sends a request to a broker's schema registry. Returns None if there is no valid response.
    pub(crate) async fn send_to_registry(
        &self,
        id: i32,
        process: &Process,
        request: &schemas::Request,
    ) -> Option<schemas::Response> {
        let (broker, request) = (self.broker(id, process)?, request.encode());
        let frame = timeout(REGISTRY_TIMEOUT, broker.exchange(&request, schemas::MAX_RESPONSE)).await.ok()?;
        let frame =
            frame.inspect_err(|error| tracing::debug!(broker = id, %error, "schema registry request failed"));
        schemas::Response::decode(&frame.ok()?).ok()
    }

    fn broker(&self, id: i32, process: &Process) -> Option<Broker> {
        let (address, endpoint) = process.target()?;
        Some(Broker { id, address, identity: self.identity.clone(), endpoint })
    }
}

/// The target of a request.
struct Broker {
    id: i32,
    address: SocketAddr,
    identity: Identity,
    endpoint: Endpoint,
}

impl Broker {
    /// Sends the broker every request in `wanted`, and passes the responses to the controller.
    async fn send_all(&self, handle: &Handle, wanted: PendingRequests) {
        for some in wanted.log_ends.chunks(log_ends::MAX_PARTITIONS) {
            let request = log_ends::Request { partitions: some.iter().copied().collect() };
            let response =
                self.send(&request.encode(), log_ends::Response::decode, |response| response.broker).await;
            self.apply_response(handle, response, |state, response| {
                for (key, report) in response.reports {
                    state.controller.apply_log_end(self.id, key, report);
                }
            });
        }
        if wanted.disk_topics {
            // Ask for the topics on the broker's disks before asking for its last known partition states. The
            // controller needs both to recover a partition. In this order, it can recover each partition as
            // soon as the state arrives.
            let response = self.disk_topics().await;
            self.apply_response(handle, response, |state, response| {
                let disk_topics::Response { epoch, generation, topics, .. } = response;
                state.controller.apply_disk_topics(self.id, epoch, generation, topics.unwrap_or_default());
            });
        }
        for some in wanted.known_states.chunks(known_states::MAX_PARTITIONS) {
            let request = known_states::Request { partitions: some.iter().copied().collect() };
            let response = self
                .send(&request.encode(), known_states::Response::decode, |response| response.broker)
                .await;
            self.apply_response(handle, response, |state, response| {
                for (key, known) in response.partitions {
                    state.controller.apply_known_state(self.id, response.generation, key, known);
                }
            });
        }
        if wanted.usage {
            let response = self
                .send(&usage::Request {}.encode(), usage::Response::decode, |response| response.broker)
                .await;
            self.apply_response(handle, response, |state, response| state.controller.apply_usage(response));
        }
    }

    fn apply_response<T>(&self, handle: &Handle, response: Option<T>, apply: impl FnOnce(&mut State, T)) {
        if let Some(response) = response {
            apply(&mut handle.state(), response);
            handle.wake_partitions.notify_one();
        }
    }

    /// Returns the topics that have logs in the broker's log directories but that the broker does not serve.
    /// Returns None if the request fails or the broker cannot list them yet.
    async fn disk_topics(&self) -> Option<disk_topics::Response> {
        let (mut request, mut all) = (disk_topics::Request::default(), BTreeMap::new());
        loop {
            let response = self
                .send(&request.encode(), disk_topics::Response::decode, |response| response.broker)
                .await?;
            let topics = response.topics?;
            request.after = topics.keys().next_back().copied();
            all.extend(topics);
            if !response.more || request.after.is_none() {
                return Some(disk_topics::Response { topics: Some(all), ..response });
            }
        }
    }

    /// Waits until the broker is ready for the elections in `request`, or has had enough time.
    async fn hand_over(&self, request: &[u8]) {
        let response = self.send(request, handovers::Response::decode, |response| response.broker);
        if !matches!(timeout(handovers::MAX_WAIT, response).await, Ok(Some(_))) {
            tracing::warn!(broker = self.id, "the leader did not confirm its handover; electing anyway");
        }
    }

    async fn mirror_report(&self) -> Option<(i32, Vec<MirrorReport>)> {
        let request = mirrors::Request {}.encode();
        let frame =
            timeout(REPORT_TIMEOUT, self.exchange(&request, mirrors::MAX_RESPONSE)).await.ok()?.ok()?;
        let response =
            mirrors::Response::decode(&frame).ok().filter(|response| response.broker == self.id)?;
        Some((self.id, response.mirrors))
    }

    /// Sends one request. Returns None if it fails or if a different broker responds.
    async fn send<T>(
        &self,
        request: &[u8],
        decode: impl FnOnce(&[u8]) -> Result<T, DecodeError>,
        broker_of: impl FnOnce(&T) -> i32,
    ) -> Option<T> {
        let broker = self.id;
        let frame = match timeout(REQUEST_TIMEOUT, self.exchange(request, MAX_FRAME)).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => {
                tracing::debug!(broker, %error, "request to a broker failed");
                return None;
            }
            Err(_) => {
                tracing::debug!(broker, "request to a broker timed out");
                return None;
            }
        };
        let response = decode(&frame)
            .inspect_err(|error| tracing::debug!(broker, %error, "cannot decode a broker's response"));
        let response = response.ok()?;
        let responder = broker_of(&response);
        if responder != broker {
            tracing::warn!(broker, responder, "a different broker responded at this broker's address");
            return None;
        }
        Some(response)
    }

    /// Sends a request frame and returns the response frame, which may have at most `limit` bytes.
    async fn exchange(&self, request: &[u8], limit: usize) -> io::Result<Vec<u8>> {
        let ProbeOutcome::Connected(stream) = probe(self.address).await else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let mut stream = self.identity.authenticate(stream, self.id, self.endpoint).await?;
        stream.write_all(request).await?;
        stream.flush().await?;
        read_frame(&mut stream, limit).await
    }
}
