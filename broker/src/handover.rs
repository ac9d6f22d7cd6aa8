//! Prepares leaders for planned elections (safety rule 11): pauses their appends, and waits until the earlier ones
//! are committed. The election then neither truncates a batch nor makes a producer send a stored batch again.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use milena_cluster_protocol::handovers::{self, MAX_WAIT};
use milena_crds::names;
use milena_node::node::Node;
use milena_replicas::Partition;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

/// Maximum time for which a former leader relays a connection's `acks=0` batches. kafka-go refreshes its metadata within
/// 6 seconds.
pub(crate) const MAX_RELAY_PERIOD: Duration = Duration::from_secs(7);
/// Interval between checks for uncommitted appends.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The time limits of a handover.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum time for which the election waits for commits.
    pub commit: Duration,
    /// Time after which appends resume without an election.
    pub pause: Duration,
}

impl Limits {
    /// The limits of every handover, except that of `object-storage` topics at a shutdown.
    pub(crate) const DEFAULT: Limits = Limits { commit: MAX_WAIT, pause: Duration::from_secs(2) };
}

/// Prepares the partitions that the controller has requested.
pub(crate) async fn handle_request(node: &Node, request: &handovers::Request) -> handovers::Response {
    let begun = Instant::now();
    let view = node.view();
    let hosted = request.partitions.iter().filter_map(|(key, leader_epoch)| {
        Some((view.hosted.partition(key.topic_id, key.partition)?.clone(), *leader_epoch))
    });
    let hosted: Vec<_> = hosted.collect();
    // The request can overtake the metadata, as when a preferred election follows the end of a reassignment.
    let knows_epochs = || hosted.iter().all(|(replica, epoch)| replica.state().leader_epoch >= *epoch);
    node.wait_for(MAX_WAIT, |_| knows_epochs().then_some(())).await;
    let commit = MAX_WAIT.saturating_sub(begun.elapsed());
    prepare(hosted, Limits { commit, ..Limits::DEFAULT }).await;
    handovers::Response { broker: node.id }
}

/// Pauses the replicas that lead in the given leader epochs, and waits until their appends are committed.
pub(crate) async fn prepare(mut replicas: Vec<(Arc<Partition>, i32)>, limits: Limits) {
    // Only coordinators write to internal topics, and their clients' retries are harmless.
    replicas.retain(|(replica, _)| !names::is_internal(&replica.topic));
    replicas.retain(|(replica, leader_epoch)| replica.pause_appends(*leader_epoch, limits.pause));
    let paused = replicas.iter().map(|(replica, epoch)| (Arc::downgrade(replica), *epoch));
    tokio::spawn(report_missing_elections(paused.collect(), limits.pause));
    let committed = async {
        loop {
            replicas.retain(|(replica, _)| replica.awaits_commit());
            if replicas.is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    // A stalled follower or disk must not prevent the election.
    if timeout(limits.commit, committed).await.is_err() {
        warn!(
            partitions = replicas.len(),
            "handover timed out before all appends were committed; producers without idempotence may repeat them"
        );
    }
}

async fn report_missing_elections(paused: Vec<(Weak<Partition>, i32)>, pause: Duration) {
    sleep(pause).await;
    let still_led =
        paused.iter().filter(|(replica, epoch)| replica.upgrade().is_some_and(|it| it.leads_in(*epoch)));
    let partitions = still_led.count();
    if partitions > 0 {
        warn!(partitions, "handover timed out before another leader was elected; resuming appends");
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use milena_replicas::testing::{ME, leads};
    use milena_replication::Source;

    use super::*;
    use crate::testing;

    #[tokio::test(start_paused = true)]
    async fn request_that_overtakes_the_metadata_waits_for_its_leader_epoch() {
        let folder = tempfile::tempdir().unwrap();
        let broker = testing::broker(folder.path());
        let partition = Arc::new(leads(4));
        testing::host(&broker.peers, &partition);
        let request = handovers::Request { partitions: [(partition.key(), 6)].into() };
        let mut response = pin!(handle_request(&broker.node, &request));
        assert!(poll!(&mut response).is_pending());
        let state = format!("replicas=0,1 leader=0 leaderEpoch=6 partitionEpoch=8 isr={ME} elr=");
        partition.act_on(&state.parse().unwrap(), Source::Store);
        broker.node.announce_change();
        assert!(poll!(&mut response).is_ready());
    }
}
