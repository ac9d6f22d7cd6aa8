//! The share coordinator, which stores state in `__share_group_state`, and the routing of requests to it.

mod remote;

use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use milena_config::BrokerConfig;
use milena_control::{Refusal, cluster::ClusterImage};
use milena_coordinators::share_state::{
    Config, Coordinator, Error, Event, Request, Response, SharePartitionKey, State, Summary,
};
use milena_crds::names::SHARE_STATE_TOPIC;
use milena_node::topics;
use milena_replicas::View;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep},
};
use tracing::debug;

use super::{Coordinators, HostedMachine, Shards, shard::Shard};

/// Time limit for retries while a coordinator is moving or loading.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff between retries.
const RETRY_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(10))
    .with_max_delay(Duration::from_millis(250))
    .without_max_times();
/// Maximum number of concurrent requests to one broker. Each uses its own connection.
const MAX_REQUESTS_PER_BROKER: usize = 32;

/// The share coordinator for one partition of `__share_group_state`. It holds the state of every share
/// partition that is stored there.
pub(crate) type ShareCoordinator = Coordinator<oneshot::Sender<Response>>;

/// Limits on concurrent requests to remote share coordinators, by broker.
#[derive(Default)]
pub(crate) struct RequestLimits(Mutex<HashMap<i32, Arc<Semaphore>>>);

impl HostedMachine for ShareCoordinator {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    const SUBJECT: &'static str = "share partitions";

    fn all(coordinators: &Coordinators) -> &Shards<Self> {
        &coordinators.share_state
    }

    fn settings(config: &BrokerConfig) -> Config {
        Config {
            updates_per_snapshot: config.share_state_updates_per_snapshot,
            write_timeout_ms: i64::try_from(config.share_state_write_timeout.as_millis()).unwrap_or(i64::MAX),
            // Use intervals of at least 1 second, because both periodic tasks scan all share partitions.
            prune_interval_ms: config.share_state_prune_interval_ms.max(1_000),
            cold_snapshot_interval_ms: config.share_state_cold_snapshot_interval_ms.max(1_000),
        }
    }

    fn handle_events(shard: &Shard<Self>, events: Vec<Event>) {
        for Event::Prunable(offset) in events {
            if offset > shard.partition.reader().log_start_offset() {
                let partition = shard.partition.clone();
                tokio::task::spawn_blocking(move || {
                    if let Err(error) = partition.delete_records(offset) {
                        debug!(partition = partition.name(), %error, "cannot prune the share state log");
                    }
                });
            }
        }
    }

    fn run_background(coordinators: Arc<Coordinators>, shard: Arc<Shard<Self>>) -> BoxFuture<'static, ()> {
        // Delete the share state of topics that were deleted while no coordinator was loaded for this
        // partition.
        let image = coordinators.node.view().image.clone();
        let _ = shard.act(|coordinator, now_ms, effects| {
            coordinator.delete_topics(&|id| image.deleted.contains(&id), now_ms, effects);
        });
        Box::pin(pending())
    }
}

impl Coordinators {
    /// Initializes a share partition at `start_offset`. With -1, `share.auto.offset.reset` decides.
    ///
    /// # Errors
    /// As [`Coordinators::ask_share_coordinator`].
    pub(crate) async fn initialize_share_state(
        &self,
        key: &SharePartitionKey,
        state_epoch: i32,
        start_offset: i64,
    ) -> Result<(), Refusal> {
        self.ask_share_coordinator(key, &Request::Initialize { state_epoch, start_offset }).await.map(drop)
    }

    /// Deletes the state of a share partition.
    ///
    /// # Errors
    /// As [`Coordinators::ask_share_coordinator`].
    pub(crate) async fn delete_share_state(&self, key: &SharePartitionKey) -> Result<(), Refusal> {
        self.ask_share_coordinator(key, &Request::Delete).await.map(drop)
    }

    /// Returns the state summary of a share partition.
    ///
    /// # Errors
    /// As [`Coordinators::ask_share_coordinator`].
    pub async fn summarize_share_state(&self, key: &SharePartitionKey) -> Result<Summary, Refusal> {
        Ok(self.ask_share_coordinator(key, &Request::Summarize).await?.summary)
    }

    /// Sends a request to the coordinator of a share partition, whether local or remote.
    ///
    /// # Errors
    /// The coordinator's error, or COORDINATOR_NOT_AVAILABLE after a timeout, in which case the request may
    /// still take effect.
    pub(crate) async fn ask_share_coordinator(
        &self,
        key: &SharePartitionKey,
        request: &Request,
    ) -> Result<State, Refusal> {
        let (began, mut delays) = (Instant::now(), RETRY_DELAYS.build());
        loop {
            match self.call_share_coordinator_once(key, request).await {
                Err(refusal) if is_transient(refusal.code) && began.elapsed() < RETRY_TIMEOUT => {
                    sleep(delays.next().unwrap_or_default()).await
                }
                Err(refusal) if is_transient(refusal.code) => return Err(unavailable(refusal.message)),
                response => return response,
            }
        }
    }

    /// Sends a request to the coordinator of a share partition, which must be local.
    ///
    /// # Errors
    /// The coordinator's error, or NOT_COORDINATOR.
    pub async fn ask_share_coordinator_here(
        &self,
        key: &SharePartitionKey,
        request: &Request,
    ) -> Result<State, Refusal> {
        self.call_share_shard(self.share_index(key)?, key, request).await
    }

    fn share_index(&self, key: &SharePartitionKey) -> Result<i32, Refusal> {
        self.share_state.index(&key.coordinator_key()).ok_or_else(|| refusal(Error::NotCoordinator))
    }

    async fn call_share_shard(
        &self,
        index: i32,
        key: &SharePartitionKey,
        request: &Request,
    ) -> Result<State, Refusal> {
        let pending = self.share_state.ask_at(index, |coordinator, token, now_ms, effects| {
            coordinator.handle(key, request, token, now_ms, effects);
        });
        pending.await.and_then(|response| response).map_err(refusal)
    }

    async fn call_share_coordinator_once(
        &self,
        key: &SharePartitionKey,
        request: &Request,
    ) -> Result<State, Refusal> {
        let has_topic = |image: &ClusterImage| image.topic(SHARE_STATE_TOPIC).is_some();
        self.node.catch_up_unless(has_topic).await.map_err(|refusal| unavailable(refusal.message))?;
        if !has_topic(&self.node.view().image) {
            match request {
                // Box the large future that creates the topic. Otherwise it would enlarge this function's
                // future for every request.
                Request::Initialize { .. } => {
                    Box::pin(topics::ensure(&self.node, SHARE_STATE_TOPIC))
                        .await
                        .map_err(|why| unavailable(format!("{SHARE_STATE_TOPIC} cannot be created: {why}")))?
                }
                Request::Delete | Request::Summarize => return Ok(State::default()),
                Request::Read { .. } | Request::Write(_) => {
                    return Err(refusal(Error::Invalid("The share partition is not initialized.")));
                }
            };
        }
        let index = self.share_index(key)?;
        let leader = self.node.view().image.leader(SHARE_STATE_TOPIC, index);
        match leader {
            None => Err(unavailable(format!("{SHARE_STATE_TOPIC}-{index} has no leader"))),
            Some(leader) if leader == self.node.id => self.call_share_shard(index, key, request).await,
            Some(leader) => {
                let new = || Arc::new(Semaphore::new(MAX_REQUESTS_PER_BROKER));
                let turns = self.share_request_limits.0.lock().entry(leader).or_insert_with(new).clone();
                let pending = Box::pin(async {
                    let _turn = turns.acquire().await;
                    remote::send_request(&self.peers, leader, key, request).await
                });
                // Stop waiting for an unresponsive broker once another broker leads the coordinator's
                // partition.
                let has_moved =
                    |view: &View| (view.image.leader(SHARE_STATE_TOPIC, index) != Some(leader)).then_some(());
                tokio::select! {
                    response = pending => response,
                    Some(()) = self.node.wait_for(RETRY_TIMEOUT, has_moved) => Err(refusal(Error::NotCoordinator)),
                }
            }
        }
    }
}

fn is_transient(code: ResponseError) -> bool {
    use ResponseError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(code, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
}

fn unavailable(message: String) -> Refusal {
    Refusal::new(ResponseError::CoordinatorNotAvailable, message)
}

fn refusal(error: Error) -> Refusal {
    let code = ResponseError::try_from_code(error.code()).unwrap_or(ResponseError::UnknownServerError);
    Refusal::new(code, error.to_string())
}
