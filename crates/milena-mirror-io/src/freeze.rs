//! Keeps a broker that was frozen from proxying requests on the basis of an outdated leadership.
//!
//! A cutover does not wait for a dead broker. If that broker was only frozen, it resumes with requests in its
//! sockets, and the source cannot know that it should reject them. The broker therefore first asks the other
//! replicas who leads. It does not ask the API server, which may be down (safety rule 10).
//!
//! This protects only write-back, so it may rely on a clock. A deposed leader cannot commit a batch, and thus
//! never acknowledges one that it has proxied (safety rule 15).

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{Fuse, FusedFuture as _, join_all},
};
use kafka_protocol::messages::MetadataResponse;
use milena_crds::names::is_internal;
use milena_node::node::Node;
use milena_peers::Peers;
use milena_replicas::clock::now_ms;
use milena_replication::Successor;
use tokio::time::sleep;
use tracing::info;

use crate::{Mirror, topics::requests::metadata_of};

/// Interval at which the broker notes that it is running.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Shortest gap between ticks that counts as a freeze, in milliseconds. A Lease cannot expire sooner, because it
/// lasts 3 s and is renewed every second.
const MIN_FREEZE_MS: u64 = 2_000;
/// Time that a replica gets to respond. It is below the 5 s for which any batch may wait.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);
/// A version of Metadata that has topic IDs and leader epochs.
const METADATA_VERSION: i16 = 12;

/// Blocks proxying from a freeze until the broker has checked its leaderships.
pub(crate) struct FreezeFence {
    /// Time of the last tick at which no check was pending. It is from the wall clock, because the monotonic clock
    /// stops while the machine is suspended. A clock jump only causes an extra check.
    open_at_ms: AtomicI64,
}

impl FreezeFence {
    pub(crate) fn new() -> FreezeFence {
        FreezeFence { open_at_ms: now_ms().into() }
    }

    /// Returns whether requests may be proxied. Check the leadership after this call, because the broker steps
    /// down before the fence opens.
    pub(crate) fn is_open(&self) -> bool {
        // After a freeze, requests may run before the next tick does, so they read the clock themselves.
        self.open_at_ms.load(Ordering::Acquire).abs_diff(now_ms()) < MIN_FREEZE_MS
    }
}

/// Keeps the mirror's fence open, and reopens it after each freeze, until the task is dropped.
pub(crate) async fn maintain_fence(mirror: Arc<Mirror>, peers: Arc<Peers>) {
    let open_at_ms = &mirror.fence.open_at_ms;
    let mut last_tick_ms = open_at_ms.load(Ordering::Acquire);
    let mut check = pin!(Fuse::terminated());
    loop {
        let tick_ms = now_ms();
        let gap_ms = tick_ms.abs_diff(last_tick_ms);
        last_tick_ms = tick_ms;
        if gap_ms >= MIN_FREEZE_MS {
            info!(mirror = %mirror.name, gap_ms, "the broker was frozen or its clock jumped; checking for newer leaders");
            // This replaces a pending check, whose responses may be from before the freeze.
            check.set(check_leaderships(&peers).fuse());
        } else if check.is_terminated() {
            open_at_ms.store(tick_ms, Ordering::Release);
        }
        tokio::select! {
            () = sleep(TICK_INTERVAL) => {}
            () = &mut check => {}
        }
    }
}

/// Asks the other replicas who leads the mirrored partitions and the coordinators' partitions that this broker
/// has led so far.
async fn check_leaderships(peers: &Peers) {
    let (node, view) = (&peers.node, peers.node.view());
    let mut topics_by_broker = BTreeMap::<i32, BTreeSet<&str>>::new();
    let led = view.hosted.replicas().filter(|replica| replica.is_leader());
    for replica in led.filter(|replica| replica.is_mirrored() || is_internal(&replica.topic)) {
        for broker in replica.state().replicas.iter().filter(|broker| **broker != node.id) {
            topics_by_broker.entry(*broker).or_default().insert(&replica.topic);
        }
    }
    let requests: Vec<_> =
        topics_by_broker.into_iter().map(|(broker, topics)| (broker, metadata_of(topics, false))).collect();
    join_all(requests.into_iter().map(|(broker, request)| async move {
        if let Some(response) = peers.proxy(broker, METADATA_VERSION, &request, REPLICA_TIMEOUT).await {
            step_down_if_replaced(node, &response);
        }
    }))
    .await;
}

/// Gives up each leadership for which the response names another leader in a higher epoch (safety rule 2).
fn step_down_if_replaced(node: &Node, response: &MetadataResponse) {
    let (view, mut replaced) = (node.view(), 0);
    for topic in &response.topics {
        for partition in &topic.partitions {
            let successor = Successor { leader: partition.leader_id.0, epoch: partition.leader_epoch };
            if successor.leader >= 0
                && successor.leader != node.id
                && let Some(replica) = view.hosted.partition(topic.topic_id, partition.partition_index)
                && replica.is_leader()
            {
                replaced += usize::from(replica.step_down_for(successor));
            }
        }
    }
    if replaced > 0 {
        info!(partitions = replaced, "another replica reported a newer leader; stepping down");
        node.announce_change();
    }
}
