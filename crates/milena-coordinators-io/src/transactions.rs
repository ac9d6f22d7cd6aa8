//! Hosts the transaction coordinator on the partitions of `__transaction_state` that this broker leads.

use std::sync::Arc;

use futures::future::BoxFuture;
use milena_config::BrokerConfig;
use milena_coordinators::transactions::{Config, Coordinator, Event, Response};
use milena_isolation::aside;
use milena_node::memory::ClientState;
use tokio::sync::oneshot;
use tracing::info;

use super::{Coordinators, HostedMachine, Shards, anchors, markers, shard::Shard};

/// The topic whose partitions hold the transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Lowest producer id that Milena assigns. Kafka and compatible systems count their ids up from 0 and never
/// get this high, so their ids cannot collide with Milena's.
pub const FIRST_PRODUCER_ID: i64 = 1 << 48;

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

    fn prepare(&mut self, coordinators: &Coordinators) {
        if aside(true, || coordinators.node.dirs.kafka_metadata()).is_some() {
            self.share_epochs();
        }
    }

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
        let follow_mirrors = anchors::follow_mirrors(coordinators.clone(), shard.clone());
        Box::pin(async move {
            tokio::select! {
                () = markers::send(coordinators, shard) => {}
                () = follow_mirrors => {}
            }
        })
    }
}
