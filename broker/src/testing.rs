//! What tests of several modules have in common.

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
    api,
    broker::Broker,
    coordinators::Coordinators,
    peers::{Identity, Peers},
};

/// Broker 0, on disks that go with the folder.
pub fn broker(folder: &Path) -> Arc<Broker> {
    broker_of(&cluster(folder), 0, folder, &KeyPair::generate().unwrap())
}

/// The peers of broker 0.
pub fn peers(folder: &Path) -> Arc<Peers> {
    broker(folder).peers.clone()
}

/// The coordinators of broker 0.
pub fn coordinators(folder: &Path) -> Arc<Coordinators> {
    broker(folder).coordinators.clone()
}

/// A cluster whose state goes with the folder.
pub fn cluster(folder: &Path) -> Arc<Embedded> {
    let objects = ObjectFiles::open(folder.join("objects")).unwrap();
    Arc::new(Embedded::open(objects, Uuid::max()).unwrap())
}

/// One of the brokers of that cluster, with that key.
pub fn broker_of(cluster: &Arc<Embedded>, id: i32, folder: &Path, key: &KeyPair) -> Arc<Broker> {
    let owner = Owner { cluster_id: None, node_id: id };
    let dirs = Arc::new(LogDirs::open(&[folder.join(format!("logs-{id}"))], owner).unwrap());
    let config = Arc::new(BrokerConfig::new(Values::default()));
    let identity = Identity::new(key).unwrap();
    Arc::new(Broker::new(id, Advertised::AsRegistered, config, cluster.clone(), dirs, identity, api::names()))
}

/// A broker as the picture of the cluster has it.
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

/// Has it host that partition alone.
pub fn host(peers: &Peers, partition: &Arc<Partition>) {
    let topic = HostedTopic { open: [(0, partition.clone())].into(), ..HostedTopic::default() };
    let mut hosted = Hosted::default();
    hosted.put(partition.topic_id, Arc::new(topic));
    peers.set_view(View { hosted, ..View::default() });
}
