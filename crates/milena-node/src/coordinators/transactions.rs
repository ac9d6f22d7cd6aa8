//! Hosts the transaction coordinator on the partitions of `__transaction_state` that this broker leads.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use milena_config::BrokerConfig;
use milena_coordinators::transactions::{Config, Coordinator, Event, Response};
use milena_crds::mirror::Phase;
use tokio::{sync::oneshot, time::sleep};
use tracing::info;

use super::{Coordinators, HostedMachine, Shards, markers, shard::Shard};
use crate::memory::ClientState;

/// The topic whose partitions hold the transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Lowest producer id that Milena assigns. Kafka and compatible systems count their ids up from 0 and never
/// get this high, so their ids cannot collide with Milena's.
const FIRST_PRODUCER_ID: i64 = 1 << 48;
/// Delay before [`release_anchors`] retries after a pending write kept it from finishing.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Returns an unused producer id. Ids are random, so brokers need no coordination, even with a mirrored
/// cluster. The chance of a collision is negligible.
pub fn new_producer_id() -> i64 {
    rand::random_range(FIRST_PRODUCER_ID..=i64::MAX)
}

/// All transactional ids of a partition of `__transaction_state`.
pub type TransactionCoordinator = Coordinator<oneshot::Sender<Response>>;

impl HostedMachine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const SUBJECT: &'static str = "transactions";
    const BUDGET: Option<ClientState> = Some(ClientState::Transactions);

    fn all(coordinators: &Coordinators) -> &Shards<Self> {
        &coordinators.transactions
    }

    fn settings(config: &BrokerConfig) -> Config {
        Config {
            max_timeout_ms: config.transaction_max_timeout_ms,
            id_expiration_ms: config.transactional_id_expiration_ms,
        }
    }

    fn handle_events(shard: &Shard<Self>, events: Vec<Event>) {
        for event in events {
            match event {
                Event::Initialized { id, producer } => {
                    info!(
                        id = &*id,
                        producer = producer.id,
                        epoch = producer.epoch,
                        "transactional producer initialized"
                    );
                }
                Event::TimedOut { id } => info!(id = &*id, "transaction timed out; aborting it"),
                Event::MarkersDue => shard.news.notify_one(),
            }
        }
    }

    fn run_background(coordinators: Arc<Coordinators>, shard: Arc<Shard<Self>>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                () = markers::send(coordinators.clone(), shard.clone()) => {}
                () = release_anchors(&coordinators, &shard) => {}
            }
        })
    }
}

/// Re-enables the local timeout of open transactions that a mirror's source cluster no longer coordinates.
/// That happens when the mirror is cut over, is deleted, or no longer selects their transactional id. The
/// mirror's own task cannot do this, because it may no longer exist.
async fn release_anchors(coordinators: &Coordinators, shard: &Shard<TransactionCoordinator>) {
    let mut views = coordinators.node.view_changes();
    loop {
        let image = coordinators.node.view().image.clone();
        // A metadata image from the on-disk cache may lack the KafkaMirrors, so treat every transactional id
        // as mirrored until a current image arrives.
        let is_mirrored = |id: &str| {
            image.from_memory
                || image.mirrors.values().any(|plan| {
                    !matches!(plan.phase, Phase::Here | Phase::Returning)
                        && plan.transactional_ids.matches(id)
                })
        };
        let is_done = shard
            .act(|coordinator, now_ms, effects| coordinator.release_anchors(is_mirrored, now_ms, effects))
            .unwrap_or(false);
        drop(image);
        if !is_done || views.changed().await.is_err() {
            sleep(RELEASE_RETRY_DELAY).await;
        }
    }
}
