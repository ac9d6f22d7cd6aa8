//! Fixtures for the tests of this crate and of the crates that build on it.
#![allow(clippy::unwrap_used)]

use std::{path::Path, sync::Arc};

use milena_config::{BrokerConfig, Values};
use milena_control::{
    cluster::BrokerInfo,
    embedded::{Embedded, files::ObjectFiles},
};
use milena_internal::KeyPair;
use milena_replicas::{Hosted, HostedTopic, Partition, View};
use milena_storage::{LogDirs, Owner};
use uuid::Uuid;

use crate::{
    advertised::Advertised,
    coordinators::Coordinators,
    metrics::Metrics,
    node::Node,
    peers::{Identity, Peers},
};

/// Returns the peers of broker 0, whose data is in `folder`.
pub fn peers(folder: &Path) -> Arc<Peers> {
    let config = Arc::new(BrokerConfig::new(Values::default()));
    let metrics = Metrics::new(std::iter::empty());
    let node = Node::new(0, Advertised::AsRegistered, config, cluster(folder), log_dirs(0, folder), metrics);
    Arc::new(Peers::new(Arc::new(node), Identity::new(&KeyPair::generate().unwrap()).unwrap()))
}

/// Returns the coordinators of broker 0, whose data is in `folder`.
pub fn coordinators(folder: &Path) -> Arc<Coordinators> {
    Arc::new(Coordinators::new(peers(folder)))
}

/// Opens a standalone control plane whose state is in `folder`.
pub fn cluster(folder: &Path) -> Arc<Embedded> {
    let objects = ObjectFiles::open(folder.join("objects")).unwrap();
    Arc::new(Embedded::open(objects, Uuid::max()).unwrap())
}

/// Opens a log directory for broker `id` in `folder`.
pub fn log_dirs(id: i32, folder: &Path) -> Arc<LogDirs> {
    let owner = Owner { cluster_id: None, node_id: id };
    Arc::new(LogDirs::open(&[folder.join(format!("logs-{id}"))], owner).unwrap())
}

/// Returns a broker entry for a metadata image.
pub fn broker_info(alive: bool) -> BrokerInfo {
    BrokerInfo {
        host: None,
        port: 9092,
        pod_ip: None,
        rack: None,
        alive,
        offline: Arc::default(),
        features: Default::default(),
        internal: None,
        operator: None,
    }
}

/// Makes `partition` the only replica that the broker hosts.
pub fn host(peers: &Peers, partition: &Arc<Partition>) {
    let topic = HostedTopic { open: [(0, partition.clone())].into(), ..HostedTopic::default() };
    let mut hosted = Hosted::default();
    hosted.put(partition.topic_id, Arc::new(topic));
    peers.set_view(View { hosted, ..View::default() });
}
