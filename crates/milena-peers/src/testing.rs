//! Fixtures for the tests of this crate and of the crates that build on it.
#![allow(clippy::unwrap_used)]

use std::{path::Path, sync::Arc};

use milena_cluster_protocol::KeyPair;
use milena_control::ControlPlane;
use milena_node::testing::node;
use milena_replicas::{Hosted, HostedTopic, Partition, View};

use crate::{Identity, Peers};

/// Returns the peers of broker 0, whose data is in `folder`.
pub fn peers(control: Arc<dyn ControlPlane>, folder: &Path) -> Arc<Peers> {
    Arc::new(Peers::new(node(control, folder), Identity::new(&KeyPair::generate().unwrap()).unwrap()))
}

/// Makes `partition` the only replica that the broker hosts.
pub fn host(peers: &Peers, partition: &Arc<Partition>) {
    let topic = HostedTopic { open: [(0, partition.clone())].into(), ..HostedTopic::default() };
    let mut hosted = Hosted::default();
    hosted.put(partition.topic_id, Arc::new(topic));
    peers.set_view(View { hosted, ..View::default() });
}
