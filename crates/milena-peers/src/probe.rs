//! Connects to other brokers and probes whether they are running. The `health` module interprets the results.
//! Also delays client requests briefly while a dead leader is being replaced.

use std::{io, sync::Arc, time::Duration};

use milena_control::cluster::{BrokerInfo, ClusterImage};
use milena_net::Connection;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, sleep, timeout_at},
};
use tracing::info;

use super::{Peers, health::Health, identity::present};

/// Address of other brokers in the same process.
const LOOPBACK: &str = "127.0.0.1";
/// Time limit for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before each probe of a disconnected follower's port. A follower whose process is still running
/// reconnects within this time.
const PROBE_DELAY: Duration = Duration::from_millis(30);
/// Maximum number of times that a follower's port is probed after its replication session ends.
const MAX_PROBES: usize = 5;

/// Connects to another broker at its registered address and runs mutual authentication.
///
/// # Errors
/// The other broker's address is not known, it cannot be reached, or one end cannot prove its identity.
pub async fn reach(peers: &Peers, other: i32) -> io::Result<Connection> {
    let info = peers.node.control.image().borrow().brokers.get(&other).cloned().ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, "the broker is not in the cluster metadata")
    })?;
    present(connect(&info).await?, peers, other).await
}

/// Connects to a broker's internal port by its pod IP, which is known before its DNS name resolves.
async fn connect(broker: &BrokerInfo) -> io::Result<Connection> {
    let endpoint = broker.internal.ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, "the broker has not registered an internal port and a key")
    })?;
    Connection::open(broker.pod_ip.as_deref().unwrap_or(LOOPBACK), endpoint.port, CONNECT_TIMEOUT).await
}

/// Checks whether a follower's process is still running after its session ended. If its port refuses
/// connections, it is marked dead at once, so that writes do not wait for its Lease to expire.
pub(crate) async fn probe_follower(peers: Arc<Peers>, follower: i32) {
    for _ in 0..MAX_PROBES {
        sleep(PROBE_DELAY).await;
        if peers.replication.has_session(follower) {
            return;
        }
        let Some(info) = peers.node.view().image.brokers.get(&follower).cloned() else { return };
        match connect(&info).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                if !peers.replication.has_session(follower) {
                    info!(
                        me = peers.node.id,
                        follower, "follower disconnected and its port refuses connections; marking it dead"
                    );
                    peers.replication.note_no_process(follower);
                    note_hang_up(&peers, follower, error.kind());
                }
                return;
            }
            // The follower's process is running, or this broker cannot tell. Do not mark the follower as
            // dead.
            _ => {}
        }
    }
}

/// Notes that broker `other` may have died, if it leads partitions and `error` is a refused or closed
/// connection. Timeouts and unreachable networks are ignored, because clients may still reach that broker.
pub fn note_hang_up(peers: &Peers, other: i32, error: io::ErrorKind) {
    if indicates_dead_process(error) && peers.node.view().image.is_led_by(other) {
        peers.replication.health.lock().on_hang_up(other, Instant::now());
    }
}

fn indicates_dead_process(error: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(error, BrokenPipe | ConnectionAborted | ConnectionRefused | ConnectionReset | UnexpectedEof)
}

/// Waits briefly for a leader election if a broker that has just disconnected leads a partition that the
/// caller needs. `leads` returns whether the given broker leads such a partition.
pub async fn wait_for_next_leader(peers: &Peers, leads: impl Fn(&ClusterImage, i32) -> bool) {
    let leads = |id| leads(&peers.node.view().image, id);
    wait_while(&peers.replication.health, peers.node.view_changes(), leads).await;
}

async fn wait_while(health: &Mutex<Health>, mut changes: watch::Receiver<u64>, leads: impl Fn(i32) -> bool) {
    // When another broker dies, two things happen at once: this broker's connection to it breaks, and its
    // clients ask this broker for metadata. Yield, so that the broken connection is noticed before the check
    // below.
    yield_now().await;
    loop {
        // Mark earlier metadata changes as seen before reading the metadata image, so that the wait below
        // misses no later change.
        changes.mark_unchanged();
        let elections = health.lock().elections(Instant::now());
        let ends = elections.into_iter().filter(|(id, _)| leads(*id)).map(|(_, end)| end).max();
        let Some(end) = ends else { return };
        if !matches!(timeout_at(end, changes.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;
    use milena_cluster_protocol::{Endpoint, KeyPair};
    use milena_replicas::View;
    use milena_standalone::testing::cluster;
    use tokio::{join, net::TcpSocket};

    use super::*;
    use crate::testing;

    #[test]
    fn timeouts_do_not_indicate_a_dead_process() {
        use io::ErrorKind::{ConnectionRefused, HostUnreachable, NotFound, TimedOut, UnexpectedEof};
        assert!([ConnectionRefused, UnexpectedEof].map(indicates_dead_process).iter().all(|gone| *gone));
        assert!([TimedOut, HostUnreachable, NotFound].map(indicates_dead_process).iter().all(|gone| !gone));
    }

    /// Probes a disconnected follower at `port`, and returns whether it is then considered dead.
    async fn is_considered_dead(port: u16) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let peers = testing::peers(cluster(folder.path()), folder.path());
        let mut image = ClusterImage::default();
        let internal = Some(Endpoint { port, key: KeyPair::generate().unwrap().public() });
        image.brokers.insert(1, BrokerInfo { internal, ..milena_node::testing::broker_info(true) });
        peers.set_view(View { image: Arc::new(image), ..View::default() });
        probe_follower(peers.clone(), 1).await;
        let is_dead = peers.replication.current_health().requires_isr_removals();
        assert_eq!(peers.replication.deaths.notified().now_or_never().is_some(), is_dead);
        is_dead
    }

    #[tokio::test]
    async fn follower_is_dead_only_if_its_port_refuses() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        // macOS does not refuse connections to a socket that is only bound, so connect it.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let listening = listener.local_addr().unwrap();
        let _stream = socket.connect(listening).await.unwrap();
        assert!(is_considered_dead(port).await, "the port is taken, and nothing listens there");
        assert!(!is_considered_dead(listening.port()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_for_new_leader_or_timeout() {
        let (health, leads) = (Mutex::new(Health::default()), &Cell::new(true));
        let (changes, _) = watch::channel(0);
        let begun = Instant::now();
        health.lock().on_hang_up(1, begun);
        let [(_, end)] = health.lock().elections(begun)[..] else { panic!("one has hung up") };
        let wait = end - begun;
        let wait_for_peer =
            |id| wait_while(&health, changes.subscribe(), move |other| other == id && leads.get());
        wait_for_peer(0).await;
        assert!(begun.elapsed().is_zero(), "that one has not gone");
        let elected = async {
            sleep(wait / 5).await;
            // Send a metadata change in which the leader stays the same. The request must keep waiting.
            changes.send_replace(1);
            sleep(wait / 5).await;
            leads.set(false);
            changes.send_replace(2);
        };
        join!(wait_for_peer(1), elected);
        let took = begun.elapsed();
        assert!(took >= wait * 2 / 5 && took < wait, "{took:?}");
        leads.set(true);
        wait_for_peer(1).await;
        assert!(begun.elapsed() >= wait, "no other broker was elected");
    }

    #[tokio::test(start_paused = true)]
    async fn request_concurrent_with_disconnect_also_waits() {
        let health = Arc::new(Mutex::new(Health::default()));
        let (changes, _) = watch::channel(0);
        let (begun, shared_health) = (Instant::now(), health.clone());
        tokio::spawn(async move { shared_health.lock().on_hang_up(1, begun) });
        wait_while(&health, changes.subscribe(), |other| other == 1).await;
        assert!(!begun.elapsed().is_zero());
    }
}
