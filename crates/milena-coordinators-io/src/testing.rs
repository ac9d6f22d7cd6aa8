//! A group coordinator over a real log, for tests.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use milena_config::{BrokerConfig, TopicConfig, Values};
use milena_coordinators::groups::Config;
use milena_crds::partition::PartitionState;
use milena_replicas::Partition;
use milena_storage::Log;
use tempfile::TempDir;
use uuid::Uuid;

use super::{Coordinators, GroupCoordinator, load::load, shard::Shard};

pub(super) const ME: &str = "0.00000001-0";

/// Returns the state of a partition that broker 0 leads in `epoch`.
pub fn led_in(epoch: i32) -> PartitionState {
    format!("replicas=0 leader=0 leaderEpoch={epoch} partitionEpoch={epoch} isr={ME} elr=").parse().unwrap()
}

/// Creates partition 0 of the offsets topic in `dir`.
pub fn partition(dir: &TempDir) -> Arc<Partition> {
    partition_with(dir, &[])
}

pub(super) fn partition_with(dir: &TempDir, settings: &[(&str, &str)]) -> Arc<Partition> {
    let settings = [&[("cleanup.policy", "compact")], settings].concat();
    let own = settings.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    let config = Arc::new(TopicConfig::resolve(&BrokerConfig::new(Values::default()), &own));
    let id = Uuid::from_u128(1);
    let path = dir.path().join("__consumer_offsets-0");
    let log = Log::create(&path, Some(id), Arc::new(config.log.clone()), 0).unwrap();
    let name = "__consumer_offsets".into();
    let partition = Partition::new(name, id, 0, ME.parse().unwrap(), config, led_in(1), log);
    partition.act_on(&led_in(1), milena_replication::Source::Store);
    Arc::new(partition)
}

pub(super) fn config() -> Arc<Config> {
    Arc::new(Config { min_session_timeout_ms: 1, initial_rebalance_delay_ms: 0, ..Config::default() })
}

/// Loads the group coordinator of `partition`, starts its task, and returns the [`Shard`] that hosts it.
pub async fn start(partition: &Arc<Partition>) -> Arc<Shard<GroupCoordinator>> {
    let shard = Shard::new(partition.clone(), partition.state().leader_epoch);
    begin(&shard).await;
    shard
}

/// Loads the shard and spawns its task.
pub(super) async fn begin(shard: &Arc<Shard<GroupCoordinator>>) {
    let (coordinator, effects) = load(shard, config()).await.unwrap().unwrap();
    assert!(shard.activate(coordinator, effects));
    let task = shard.clone();
    tokio::spawn(async move { task.run().await });
}

/// Makes `shard` the coordinator of partition 0 of the offsets topic.
pub fn install(coordinators: &Coordinators, shard: Arc<Shard<GroupCoordinator>>) {
    coordinators.groups.shards.write().insert(0, shard);
}
