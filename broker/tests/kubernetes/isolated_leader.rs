//! A leader that loses only its API server connection learns about the new leader from its followers.

use std::{
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    thread,
};

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, FetchRequest, FetchResponse, MetadataRequest, ProduceRequest, ProduceResponse,
        fetch_request::*, metadata_request::MetadataRequestTopic, produce_request::*,
    },
};
use kube::ResourceExt as _;
use milena_crds::{KafkaTopic, names};
use milena_test_support::{
    skip::skip_without_loopback_range,
    wire::{Client, Process, batch, name},
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};
use uuid::Uuid;

use crate::scene::{Scene, wait_for};

/// The old leader, the new leader, and a third broker.
const BROKERS: [i32; 3] = [3, 4, 5];
/// Timeout to send in requests. It is so long that the test fails before a pending request times out.
const LONG_TIMEOUT_MS: i32 = 3_600_000;

impl Scene {
    /// A leader that has lost its API server connection redirects clients to the new leader. That includes
    /// clients whose Produce and Fetch requests are already pending.
    pub(crate) async fn isolated_leader_learns_the_new_leader(&self) {
        if skip_without_loopback_range() {
            return;
        }
        let way = ApiProxy::to(self.plane.access.server.authority().unwrap().as_str().parse().unwrap()).await;
        let direct = self.plane.kubeconfig();
        let [leader, next, third] = BROKERS;
        let old = self.start_one(leader, &self.plane.kubeconfig_by(&format!("https://{}", way.address)));
        let others = [next, third].map(|id| self.start_one(id, &direct));
        self.make("moved", "demo", None).await;
        let topic = self.api::<KafkaTopic>().get("moved").await.unwrap().topic_id().unwrap();
        let mut isr = Vec::new();
        for id in BROKERS {
            let lease = self.registered_in(&format!("demo-{id}"), 1).await;
            isr.push(format!("{id}.{}", lease.annotations()[names::LOG_GENERATION]));
        }
        // The leader would remove a broker from the ISR if it had not seen that broker's Lease yet.
        wait_for("the leader knows all three brokers", async || {
            let brokers = old.connect().ask(9, &MetadataRequest::default()).brokers;
            let listed: Vec<i32> = brokers.iter().map(|broker| broker.node_id.0).collect();
            if BROKERS.iter().all(|id| listed.contains(id)) { Ok(()) } else { Err(listed) }
        })
        .await;
        let led_by = |leader: i32, epoch: i32| {
            let isr = isr.join(",");
            let state = format!(
                "replicas=3,4,5 leader={leader} leaderEpoch={epoch} partitionEpoch={epoch} isr={isr} elr="
            );
            self.write_states([(format!("{topic}/0"), state)].into())
        };
        led_by(leader, 1).await;
        wait_for("a record is replicated to all three brokers", async || {
            match produce(&mut old.connect(), topic) {
                (0, ..) => Ok(()),
                other => Err(other),
            }
        })
        .await;

        way.cut.send_replace(true);
        // Stop the third broker. Without the API server, the old leader cannot remove it from the ISR, so
        // `acks=all` produce requests block.
        let [next_one, third_one] = others;
        drop(third_one);
        let (mut writer, mut reader) = (old.connect(), old.connect());
        let request_counts = || (old.asked("Produce"), old.asked("Fetch"));
        let before = request_counts();
        let writes = thread::spawn(move || produce(&mut writer, topic));
        let reads = thread::spawn(move || fetch(&mut reader, topic));
        wait_for("both requests have arrived", async || match request_counts() {
            now if now == (before.0 + 1, before.1 + 1) => Ok(()),
            now => Err(now),
        })
        .await;
        assert!(!writes.is_finished() && !reads.is_finished(), "both requests must still be pending");
        led_by(next, 2).await;
        let elsewhere = (ResponseError::NotLeaderOrFollower.code(), next, 2);
        assert_eq!(writes.join().unwrap(), elsewhere);
        assert_eq!(reads.join().unwrap(), elsewhere);
        assert_eq!(produce(&mut old.connect(), topic), elsewhere, "the old leader must reject writes");
        assert_eq!(
            leader_by(&mut old.connect()),
            (next, 2),
            "metadata must name the new leader despite the stale image"
        );
        drop(next_one);
    }

    /// Starts a broker with its own IP address, as in a pod.
    pub(crate) fn start_one(&self, id: i32, kubeconfig: &str) -> Process {
        let file = self.data_dir.path().join(format!("kubeconfig-{id}"));
        std::fs::write(&file, kubeconfig).unwrap();
        let [.., high, low] = std::process::id().to_be_bytes();
        let host = Ipv4Addr::new(127, 1 + high % 250, low, u8::try_from(id).unwrap());
        let (pod, address) = (format!("demo-{id}"), host.to_string());
        let variables = [
            ("KUBECONFIG", file.to_str().unwrap()),
            ("MILENA_CLUSTER", "demo"),
            ("MILENA_NAMESPACE", "default"),
            ("MILENA_POD_NAME", &pod),
            ("MILENA_POD_IP", &address),
            // Use port 9093 for the internal listener, because these tests serve metrics on the listener's
            // default port.
            ("MILENA_INTERNAL_LISTEN", &format!("{address}:9093")),
        ];
        Process::start_at(host, names::KAFKA_PORT, &[], &variables)
    }
}

/// A proxy between one broker and the API server.
struct ApiProxy {
    address: SocketAddr,
    cut: watch::Sender<bool>,
}

impl ApiProxy {
    async fn to(server: SocketAddr) -> ApiProxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, cut) = (listener.local_addr().unwrap(), watch::Sender::new(false));
        let is_cut = cut.subscribe();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(carry(near, server, is_cut.clone()));
            }
        });
        ApiProxy { address, cut }
    }
}

/// Forwards a connection. During a network partition, data is dropped silently and the connection stays open.
async fn carry(mut near: TcpStream, server: SocketAddr, mut is_cut: watch::Receiver<bool>) {
    let Ok(mut far) = TcpStream::connect(server).await else { return };
    tokio::select! {
        biased;
        _ = is_cut.wait_for(|cut| *cut) => {}
        _ = copy_bidirectional(&mut near, &mut far) => return,
    }
    pending().await
}

/// Produces a record with `acks=all`. Returns the error code and the current leader and epoch from the
/// response.
pub(crate) fn produce(client: &mut Client, topic: Uuid) -> (i16, i32, i32) {
    let data = PartitionProduceData::default().with_records(Some(batch(10)));
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(LONG_TIMEOUT_MS).with_topic_data(vec![topic]);
    let response: ProduceResponse = client.ask(13, &request);
    let partition = &response.responses[0].partition_responses[0];
    let leader = &partition.current_leader;
    (partition.error_code, leader.leader_id.0, leader.leader_epoch)
}

/// Fetches at the log end. Returns the same values as [`produce`].
fn fetch(client: &mut Client, topic: Uuid) -> (i16, i32, i32) {
    let partition = FetchPartition::default()
        .with_fetch_offset(1)
        .with_current_leader_epoch(1)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic_id(topic).with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(LONG_TIMEOUT_MS)
        .with_min_bytes(1)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let response: FetchResponse = client.ask(16, &request);
    let partition = &response.responses[0].partitions[0];
    let leader = &partition.current_leader;
    (partition.error_code, leader.leader_id.0, leader.leader_epoch)
}

/// Returns the leader and leader epoch in this broker's metadata.
fn leader_by(client: &mut Client) -> (i32, i32) {
    let wanted = MetadataRequestTopic::default().with_name(Some(name("moved")));
    let response = client.ask(9, &MetadataRequest::default().with_topics(Some(vec![wanted])));
    let partition = &response.topics[0].partitions[0];
    (partition.leader_id.0, partition.leader_epoch)
}
