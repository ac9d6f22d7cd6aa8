//! The part of a shutdown in which a broker gives up its leaderships, and still serves the clients that have not
//! found the new leaders (safety rule 11).

use std::{sync::Arc, time::Duration};

use milena_node::node::Node;
use milena_replicas::Partition;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use crate::handover::{self, Limits, MAX_RELAY_PERIOD};

/// Maximum time to wait for leadership to move.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which the broker keeps redirecting clients to the new leaders. It is long enough for every active
/// client to send a request.
const REDIRECT_PERIOD: Duration = Duration::from_secs(1);
/// Time without a relayed batch that ends the relaying. By default, kafka-go sends a batch every second.
const RELAY_SILENCE: Duration = Duration::from_millis(1500);
/// Maximum time to wait for batches that are on their way through the bucket.
const MAX_BUCKET_WAIT: Duration = Duration::from_secs(3);
/// The limits for `object-storage` topics, whose producers write to an ingress and do not notice a leader change. A
/// follower that is merely slow must fit into the wait, and the pause covers a whole shutdown.
const BUCKET_LIMITS: Limits = Limits { commit: Duration::from_secs(10), pause: Duration::from_secs(30) };

/// Calls `request_elections` to request new leaders, and serves until leadership has moved. Partitions without
/// another in-sync replica cannot move.
///
/// The broker then keeps redirecting clients to the new leaders for a short time. Otherwise a client would only see
/// a closed connection, and would ask another broker for metadata. That Metadata response omits the stopped broker,
/// which makes librdkafka forget the new leaders.
pub(crate) async fn hand_over(node: &Node, request_elections: impl FnOnce()) {
    // Check this first, because clients must be redirected even if all leaderships move in the meantime.
    let is_leader = has_movable_leaders(node);
    flush_forwarded(node).await;
    // The longer wait comes first, so that it does not use up the pause of the other topics.
    handover::prepare(movable_leaders(node, Partition::may_be_ingress), BUCKET_LIMITS).await;
    handover::prepare(movable_leaders(node, |replica| !replica.may_be_ingress()), Limits::DEFAULT).await;
    request_elections();
    let requested_at = Instant::now();
    if is_leader {
        await_elections(node).await;
        resume_appends(node);
        sleep(REDIRECT_PERIOD.max(ingress_period(node))).await;
    }
    await_last_relay(node, requested_at + MAX_RELAY_PERIOD).await;
}

/// Sends the batches that were collected for the bucket to their leaders now, and later batches without delay.
pub(crate) async fn flush_forwarded(node: &Node) {
    // `Running::stop` waits again, and reports requests that are left.
    let _ = timeout(MAX_BUCKET_WAIT, node.transport.begin_shutdown()).await;
}

/// Ends the pause of the partitions that have not moved.
pub(crate) fn resume_appends(node: &Node) {
    node.view().hosted.replicas().for_each(|replica| replica.resume_appends());
}

fn can_move(replica: &Partition) -> bool {
    replica.is_leader() && replica.state().isr.len() > 1
}

fn has_movable_leaders(node: &Node) -> bool {
    node.view().hosted.replicas().any(|replica| can_move(replica))
}

/// Returns the selected replicas whose leadership can move, with their leader epochs.
fn movable_leaders(node: &Node, is_selected: impl Fn(&Partition) -> bool) -> Vec<(Arc<Partition>, i32)> {
    let view = node.view();
    let selected = view.hosted.replicas().filter(|replica| can_move(replica) && is_selected(replica));
    selected.map(|replica| (replica.clone(), replica.state().leader_epoch)).collect()
}

async fn await_elections(node: &Node) {
    let moved = node.wait_for(ELECTION_TIMEOUT, |_| (!has_movable_leaders(node)).then_some(()));
    if moved.await.is_none() {
        warn!(
            broker = node.id,
            "timed out handing over leadership; some partitions will be briefly unavailable"
        );
    }
}

/// Returns the time for which an ingress's batches can still arrive at a former leader.
fn ingress_period(node: &Node) -> Duration {
    if !node.view().hosted.replicas().any(|replica| replica.may_be_ingress()) {
        return Duration::ZERO;
    }
    let config = node.config();
    config.transport_linger + config.transport_timeout.min(MAX_BUCKET_WAIT)
}

/// Waits until no more `acks=0` batches arrive for other leaders, or until `deadline`.
async fn await_last_relay(node: &Node, deadline: Instant) {
    loop {
        let Some(relayed_at) = *node.transport.relayed_at.lock() else { return };
        let end = deadline.min(relayed_at + RELAY_SILENCE);
        if end <= Instant::now() {
            return;
        }
        sleep_until(end).await;
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, pin::pin};

    use futures::poll;
    use milena_replicas::testing::{leads, one_record};
    use milena_replication::Source;
    use tempfile::TempDir;

    use super::*;
    use crate::{broker::Broker, testing};

    fn elect(partition: &Partition, leader: i32) {
        let isr = "0.00000001-0,1.00000002-0";
        let epoch = 6 + leader;
        let state = format!(
            "replicas=0,1 leader={leader} leaderEpoch={epoch} partitionEpoch={epoch}0 isr={isr} elr="
        );
        partition.act_on(&state.parse().unwrap(), Source::Store);
    }

    /// Returns a broker that leads a partition with a silent follower.
    fn leader() -> (Arc<Broker>, Arc<Partition>, TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let broker = testing::broker(folder.path());
        let partition = Arc::new(leads(4));
        elect(&partition, 0);
        testing::host(&broker.peers, &partition);
        (broker, partition, folder)
    }

    #[tokio::test(start_paused = true)]
    async fn handover_keeps_redirecting_clients_briefly() {
        let (broker, partition, _folder) = leader();
        let requested = Cell::new(false);
        let mut handing_over = pin!(hand_over(&broker.node, || requested.set(true)));
        assert!(poll!(&mut handing_over).is_pending() && requested.get());
        elect(&partition, 1);
        broker.node.announce_change();
        let moved = Instant::now();
        handing_over.await;
        assert_eq!(moved.elapsed().as_secs(), REDIRECT_PERIOD.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn election_waits_one_second_for_a_stalled_follower() {
        let (broker, partition, _folder) = leader();
        partition.write_test_batch(&one_record()).unwrap();
        let begun = Instant::now();
        let waited = Cell::new(None);
        hand_over(&broker.node, || waited.set(Some(begun.elapsed().as_secs()))).await;
        assert_eq!(waited.get(), Some(1));
        assert!(!partition.is_paused());
    }

    #[tokio::test(start_paused = true)]
    async fn relaying_prolongs_a_shutdown_only_while_batches_arrive() {
        for (writing_seconds, stop_seconds) in [(3, 3), (60, MAX_RELAY_PERIOD.as_secs())] {
            let (broker, partition, _folder) = leader();
            let node = broker.node.clone();
            let writer = tokio::spawn(async move {
                for _ in 0..writing_seconds {
                    *node.transport.relayed_at.lock() = Some(Instant::now());
                    sleep(Duration::from_secs(1)).await;
                }
            });
            let begun = Instant::now();
            hand_over(&broker.node, || elect(&partition, 1)).await;
            assert_eq!(begun.elapsed().as_secs(), stop_seconds);
            writer.abort();
        }
    }
}
