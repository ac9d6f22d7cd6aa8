//! Unauthenticated clients that send internal requests to any port can neither read nor change anything.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use bytes::BufMut as _;
use kafka_protocol::{
    ResponseError,
    messages::{
        MetadataRequest, ProducerId, WriteTxnMarkersRequest,
        metadata_request::MetadataRequestTopic,
        write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};
use milena_cluster_protocol::{
    Introduction, KeyPair, Member, Tls, disk_topics, introduce, known_states, log_ends,
};
use milena_crds::partition::PartitionKey;
use milena_test_support::{
    skip::skip_without,
    wire::{
        Process,
        three::{Three, Writer, name, read},
        wait_for,
    },
};
use uuid::Uuid;

/// A partition's public metadata.
struct PartitionInfo {
    topic: Uuid,
    leader: i32,
    epoch: i32,
}

fn known(three: &Three) -> PartitionInfo {
    let topic = MetadataRequestTopic::default().with_name(Some(name()));
    let mut response = three.any().ask(12, &MetadataRequest::default().with_topics(Some(vec![topic])));
    let mut topic = response.topics.remove(0);
    let partition = topic.partitions.remove(0);
    PartitionInfo { topic: topic.topic_id, leader: partition.leader_id.0, epoch: partition.leader_epoch }
}

fn frame(body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_u32(u32::try_from(body.len()).unwrap());
    frame.put_slice(body);
    frame
}

/// Builds forged replication messages, in which `follower` claims to have caught up and then announces a new
/// leader.
fn follower_leaves(partition: &PartitionInfo, follower: i32) -> Vec<u8> {
    let mut hello = Vec::new();
    hello.put_i16(0x4d49);
    hello.put_i16(1);
    hello.put_i32(follower);
    hello.put_u64(0);
    hello.put_i32(partition.leader);
    hello.put_i16(4);
    let mut requests = Vec::new();
    requests.put_u32(2);
    requests.put_u32(0);
    requests.put_u8(7);
    requests.put_slice(partition.topic.as_bytes());
    requests.put_i32(0);
    requests.put_i32(partition.epoch);
    requests.put_i64(0);
    requests.put_i32(-1);
    requests.put_i64(0);
    requests.put_i64(0);
    requests.put_u32(0);
    requests.put_u8(4);
    requests.put_i32(follower);
    requests.put_i32(partition.epoch + 1);
    [frame(&hello), frame(&requests)].concat()
}

/// Returns the ports that the process listens on. Omits the HTTP port for probes and metrics. Also omits the
/// schema registry's default port, because another test's broker may have bound it.
fn ports(three: &Three) -> Vec<u16> {
    let pid = three.process.pid();
    let own: Vec<String> = fs::read_dir(format!("/proc/{pid}/fd"))
        .unwrap()
        .filter_map(|file| fs::read_link(file.unwrap().path()).ok())
        .filter_map(|link| Some(link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned()))
        .collect();
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap();
    let listening = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, port) = fields[1].split_once(':')?;
        (fields[3] == "0A" && own.contains(&fields[9].to_owned()))
            .then(|| u16::from_str_radix(port, 16).unwrap())
    });
    listening
        .filter(|port| ![three.process.port - 1, milena_crds::names::SCHEMAS_PORT].contains(port))
        .collect()
}

/// Sends `said` and returns everything received until the connection closes.
fn hear(port: u16, said: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut heard = Vec::new();
    // The broker may close the connection before it has read everything.
    let _ = stream.write_all(said);
    let _ = stream.read_to_end(&mut heard);
    heard
}

#[test]
fn internal_requests_are_rejected_on_every_port() {
    if skip_without("/proc") {
        return;
    }
    let three = Three::start();
    three.create(1);
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    writer.write(&three);
    let partition = known(&three);
    let key = PartitionKey { topic_id: partition.topic, partition: 0 };
    let request = known_states::PartitionRequest { leader_epoch: partition.epoch + 5, refuse: true };
    let log_end = log_ends::PartitionRequest { leader_epoch: partition.epoch + 5, missed_deletion: None };
    let messages = [
        follower_leaves(&partition, (partition.leader + 1) % 3),
        log_ends::Request { partitions: [(key, log_end)].into() }.encode(),
        known_states::Request { partitions: [(key, request)].into() }.encode(),
        disk_topics::Request::default().encode(),
        Introduction { from: Member::Operator, to: partition.leader, encrypt: false }.encode(),
    ];
    let ports = ports(&three);
    assert_eq!(ports.len(), 6, "each broker has one for clients and one for brokers: {ports:?}");
    for port in &ports {
        for message in &messages {
            let heard = hear(*port, message);
            assert!(heard.len() < 16, "more than an alert of TLS: {heard:?}");
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let refused = runtime.block_on(futures::future::join_all(ports.iter().map(|port| admitted(*port))));
    assert_eq!(refused, vec![false; 6]);
    assert_broker_only_apis_are_denied(&three, partition.leader);

    writer.write(&three);
    let now = known(&three);
    assert_eq!((now.leader, now.epoch), (partition.leader, partition.epoch), "the leader must not change");
    assert_eq!(read(&three, 0), ["0-0", "0-1"]);
}

/// Idle connections must not block probes, because the kubelet restarts a broker that fails them.
#[test]
fn idle_connections_do_not_block_probes() {
    let broker = Process::start(&[]);
    let port = broker.port - 1;
    let begin = |_| {
        let mut stream =
            wait_for("the port opens after the Kafka port", || TcpStream::connect(("127.0.0.1", port)));
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost:").unwrap();
        stream
    };
    let _silent: Vec<TcpStream> = (0..600).map(begin).collect();
    let probe = b"GET /livez HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n";
    assert!(hear(port, probe).starts_with(b"HTTP/1.1 200"));
}

/// Connects to `port` as broker 1, but with a newly generated key that the cluster does not know. Returns
/// whether the connection is accepted.
async fn admitted(port: u16) -> bool {
    let connector = tokio_rustls::TlsConnector::from(Tls::new(&KeyPair::generate().unwrap()).unwrap().client);
    let tcp = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let Ok(mut stream) = connector.connect(Tls::server_name().unwrap(), tcp).await else { return false };
    let introduction = Introduction { from: Member::Broker(1), to: 0, encrypt: true };
    introduce(&mut stream, introduction).await.is_ok()
}

/// Checks that a client cannot send the Kafka requests that are reserved for brokers, such as a commit marker
/// in WriteTxnMarkers.
fn assert_broker_only_apis_are_denied(three: &Three, leader: i32) {
    let refused = ResponseError::ClusterAuthorizationFailed.code();
    let mut client = three.connect(leader).unwrap();
    let topic = WritableTxnMarkerTopic::default().with_name(name()).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(1))
        .with_transaction_result(true)
        .with_topics(vec![topic]);
    let response = client.ask(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, refused);
}
