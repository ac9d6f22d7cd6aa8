//! Brokers for unit tests.

use std::{path::Path, sync::Arc};

use milena_cluster_protocol::KeyPair;
use milena_config::{BrokerConfig, Values};
pub(crate) use milena_node::testing::broker_info;
use milena_node::{advertised::Advertised, testing::log_dirs};
use milena_peers::Identity;
pub(crate) use milena_peers::testing::host;
use milena_standalone::Standalone;
pub(crate) use milena_standalone::testing::cluster;

use crate::{api, broker::Broker};

/// Returns broker 0 of a new cluster whose data is in `folder`.
pub(crate) fn broker(folder: &Path) -> Arc<Broker> {
    broker_of(&cluster(folder), 0, folder, &KeyPair::generate().unwrap())
}

/// Returns broker `id` of `cluster`, which identifies itself with `key`.
pub(crate) fn broker_of(cluster: &Arc<Standalone>, id: i32, folder: &Path, key: &KeyPair) -> Arc<Broker> {
    let (dirs, identity) = (log_dirs(id, folder), Identity::new(key).unwrap());
    let config = Arc::new(BrokerConfig::new(Values::default()));
    Arc::new(Broker::new(id, Advertised::AsRegistered, config, cluster.clone(), dirs, identity, api::names()))
}
