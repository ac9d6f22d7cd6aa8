use bytes::BufMut as _;
use futures::future::join_all;
use kafka_protocol::messages::{FetchRequest, fetch_request::FetchTopic};
use milena_cluster_protocol::{
    Endpoint, Introduction, KeyPair, PublicKey, Tls, introduce, known_states, log_ends, read_frame,
};
use milena_control::cluster::BrokerInfo;
use milena_crds::partition::Generation;
use milena_peers::{
    probe::reach,
    wire::{Hello, PartitionRequest, RequestFrame},
};
use milena_protocol::client::records_from;
use milena_records::BatchHeader;
use milena_replicas::{
    Partition,
    testing::{TEST_TIMEOUT, leads, leads_in, one_record, until},
};
use milena_replication::{Source, Successor};
use milena_standalone::Standalone;
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::*;
use crate::testing;

const FOLLOWER: &str = "1.00000002-0";
const LOOPBACK: [u8; 4] = [127, 0, 0, 1];

/// Broker 0 and its internal listener. It leads a partition that brokers 1 and 2 may follow.
struct Fixture {
    cluster: Arc<Standalone>,
    broker: Arc<Broker>,
    partition: Arc<Partition>,
    port: u16,
    keys: [KeyPair; 3],
    stop: watch::Sender<bool>,
    folder: TempDir,
}

impl Fixture {
    async fn new() -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        let keys = [(); 3].map(|()| KeyPair::generate().unwrap());
        let cluster = testing::cluster(folder.path());
        let broker = testing::broker_of(&cluster, 0, folder.path(), &keys[0]);
        let partition = Arc::new(leads(4));
        let listener = Listener::bind((LOOPBACK, 0).into(), "").await.unwrap();
        let port = listener.address().port();
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(serve_internal_port(listener, broker.clone(), stopped));
        let fixture = Fixture { cluster, broker, partition, port, keys, stop, folder };
        fixture.register(0, info(Some((port, fixture.keys[0].public()))));
        fixture.register(1, info(Some((1, fixture.keys[1].public()))));
        fixture.register(2, info(Some((1, fixture.keys[2].public()))));
        fixture.lead();
        fixture
    }

    fn register(&self, id: i32, info: BrokerInfo) {
        self.cluster.register(id, info, Generation { disk: 7, unclean_starts: 0 }, false);
        self.cluster.decide().unwrap();
    }

    /// Makes broker 0 the leader in a new epoch.
    fn lead(&self) {
        let epoch = self.partition.state().leader_epoch + 1;
        let state = format!(
            "replicas=0,1 leader=0 leaderEpoch={epoch} partitionEpoch={epoch}0 isr=0.00000001-0,{FOLLOWER} elr="
        );
        self.partition.act_on(&state.parse().unwrap(), Source::Store);
        assert!(self.partition.is_leader());
        testing::host(&self.broker.peers, &self.partition);
    }

    /// Returns replication frames that claim to come from broker 1: a fetch, and then an announcement of a
    /// newer leader. If they are accepted, broker 0 steps down as leader.
    fn forged(&self) -> Vec<u8> {
        let hello = Hello { follower: FOLLOWER.parse().unwrap(), leader: 0 };
        let (topic, epoch) = (self.partition.topic_id, self.partition.state().leader_epoch);
        let fetch = milena_replication::FollowerFetch {
            replica: hello.follower,
            leader_epoch: epoch,
            offset: 1,
            last_epoch: 2,
        };
        let mut requests = RequestFrame::default();
        requests.push(0, &PartitionRequest::Fetch { topic, partition: 0, fetch, log_start: 0, committed: 0 });
        requests.push(0, &PartitionRequest::Replaced(Successor { leader: 1, epoch: epoch + 1 }));
        [frame(&hello.encode()), frame(&requests.take_frame())].concat()
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect((std::net::Ipv4Addr::from(LOOPBACK), self.port)).await.unwrap()
    }

    /// Connects with `key` and authenticates as `from`.
    async fn present(&self, key: &KeyPair, from: Member) -> io::Result<TlsStream<TcpStream>> {
        let connector = tokio_rustls::TlsConnector::from(Tls::new(key).unwrap().client);
        let mut stream = connector.connect(Tls::server_name().unwrap(), self.connect().await).await?;
        introduce(&mut stream, Introduction { from, to: 0, encrypt: true }).await?;
        Ok(stream)
    }
}

fn info(internal: Option<(u16, PublicKey)>) -> BrokerInfo {
    let internal = internal.map(|(port, key)| Endpoint { port, key });
    BrokerInfo { internal, ..testing::broker_info(true) }
}

fn frame(bytes: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_u32(u32::try_from(bytes.len()).unwrap());
    frame.put_slice(bytes);
    frame
}

/// Sends `said` and returns everything received until the peer closes the connection.
async fn hear(mut stream: impl AsyncRead + AsyncWrite + Unpin, said: &[u8]) -> Vec<u8> {
    let mut heard = Vec::new();
    // The peer may have closed the connection already.
    let _ = stream.write_all(said).await;
    let _ = stream.flush().await;
    let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut heard)).await.expect("it hangs up");
    heard
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_peer_cannot_read_or_change_state() {
    let fixture = Fixture::new().await;
    let old = fixture.keys[1].clone();
    let new = KeyPair::generate().unwrap();
    fixture.register(1, info(Some((1, new.public()))));
    let (unknown, other) = (KeyPair::generate().unwrap(), &fixture.keys[2]);
    let refused = [(&unknown, 1), (&unknown, 7), (other, 1), (&old, 1)].map(|(key, id)| {
        let fixture = &fixture;
        async move { fixture.present(key, Member::Broker(id)).await.err().map(|error| error.kind()) }
    });
    let refused = async { assert_eq!(join_all(refused).await, [Some(io::ErrorKind::PermissionDenied); 4]) };
    let operator = async {
        let error = fixture.present(&new, Member::Operator).await.err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "a broker's key is not the operator's");
    };
    // Send a query in plaintext, without any key.
    let question = log_ends::Request::default().encode();
    let plain = async {
        for said in [fixture.forged(), question.clone(), b"GET / HTTP/1.1\r\n\r\n".to_vec()] {
            let heard = hear(fixture.connect().await, &said).await;
            assert!(heard.len() < 16, "more than an alert of TLS: {heard:?}");
        }
    };
    tokio::join!(refused, operator, plain);
    assert!(fixture.partition.is_leader() && !fixture.broker.peers.replication.has_session(1));
    // A broker can neither impersonate another broker nor send operator queries.
    let broker_2 = fixture.present(other, Member::Broker(2)).await.unwrap();
    assert!(hear(broker_2, &fixture.forged()).await.is_empty());
    let broker_2 = fixture.present(other, Member::Broker(2)).await.unwrap();
    assert!(hear(broker_2, &question).await.is_empty());
    assert!(fixture.partition.is_leader() && !fixture.broker.peers.replication.has_session(1));
    // The same frames are accepted from broker 1 itself.
    let broker_1 = fixture.present(&new, Member::Broker(1)).await.unwrap();
    let follows = tokio::spawn({
        let said = fixture.forged();
        async move { hear(broker_1, &said).await }
    });
    until("it has stepped down", || !fixture.partition.is_leader());
    fixture.stop.send_replace(true);
    follows.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_asks_with_the_key_that_the_lease_names() {
    let fixture = Fixture::new().await;
    let mut operator = loop {
        let (key, begun) = (KeyPair::generate().unwrap(), std::time::Instant::now());
        let publish_key = async {
            // Publish the operator's key only after the operator has started to connect, so that the broker
            // must wait for the key.
            tokio::time::sleep(Duration::from_millis(50)).await;
            let own = info(Some((1, fixture.keys[0].public())));
            fixture.register(0, BrokerInfo { operator: Some(key.public()), ..own });
            begun.elapsed()
        };
        let (operator, took) = tokio::join!(fixture.present(&key, Member::Operator), publish_key);
        // The broker waits only a short time for the operator's key. If the test machine stalled, the key may
        // have been published too late, so try again. Any other failure fails the test.
        if operator.is_ok() || took < Duration::from_secs(2) {
            break operator.unwrap();
        }
    };
    operator.write_all(&known_states::Request::default().encode()).await.unwrap();
    operator.flush().await.unwrap();
    let response = read_frame(&mut operator, 1024).await.unwrap();
    assert_eq!(known_states::Response::decode(&response).unwrap().broker, 0);
    // Another operator replica takes over.
    let next = KeyPair::generate().unwrap().public();
    fixture.register(0, BrokerInfo { operator: Some(next), ..info(Some((1, fixture.keys[0].public()))) });
    assert!(hear(operator, &[]).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_on_another_broker_gets_batches_without_records() {
    let (fixture, folder) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let partition = Arc::new(leads_in(folder.path(), 0));
    let header = BatchHeader::parse(&one_record()).unwrap().emptied();
    let empty = BatchHeader { base_offset: 1, partition_leader_epoch: 5, ..header }.to_bytes();
    partition.with_log(|log| log.append_as_follower(&empty, 0).unwrap());
    partition.write_test_batch(&one_record()).unwrap();
    testing::host(&fixture.broker.peers, &partition);
    let other = testing::broker_of(&fixture.cluster, 1, &folder.path().join("other"), &fixture.keys[1]);
    let topic = FetchTopic::default()
        .with_topic_id(partition.topic_id)
        .with_partitions(vec![records_from(0, 1, 1000)]);
    let request = FetchRequest::default().with_topics(vec![topic]);
    let response = other.peers.ask(0, 13, &request, TEST_TIMEOUT).await.unwrap();
    assert!(
        response.responses[0].partitions[0].records.as_ref().unwrap().starts_with(&empty),
        "{response:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_closes_when_peer_is_replaced() {
    let fixture = Fixture::new().await;
    let folder = fixture.folder.path().join("other");
    let other = testing::broker_of(&fixture.cluster, 1, &folder, &fixture.keys[1]);
    let connection = reach(&other.peers, 0).await.unwrap();
    assert!(!connection.is_encrypted(), "records go without a copy");
    fixture.register(1, info(Some((1, KeyPair::generate().unwrap().public()))));
    assert!(hear(connection, &[]).await.is_empty(), "it hangs up");
}

#[tokio::test(flavor = "multi_thread")]
async fn inter_broker_ssl_encrypts_connections() {
    let fixture = Fixture::new().await;
    let folder = fixture.folder.path().join("other");
    let other = testing::broker_of(&fixture.cluster, 1, &folder, &fixture.keys[1]);
    let config = [("security.inter.broker.protocol".to_owned(), "SSL".into())].into();
    let config = milena_config::BrokerConfig::new(milena_config::Values::new(config).unwrap());
    // Only one of the two brokers requires encryption, which is enough to encrypt their connection.
    fixture.broker.node.set_config(Arc::new(config));
    assert!(reach(&other.peers, 0).await.unwrap().is_encrypted());
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_encrypt_where_clients_do_unless_a_setting_says_otherwise() {
    let fixture = Fixture::new().await;
    let folder = fixture.folder.path().join("other");
    let other = testing::broker_of(&fixture.cluster, 1, &folder, &fixture.keys[1]);
    assert!(!reach(&other.peers, 0).await.unwrap().is_encrypted());
    let served = r#"{"listeners": [{"name": "tls", "port": 9093, "tls": {"certificate": "", "key": ""}}]}"#;
    let served = Some(Arc::new(serde_json::from_str(served).unwrap()));
    fixture.cluster.set_listeners(0, milena_control::listeners::WantedListeners { served, refused: None });
    assert!(reach(&other.peers, 0).await.unwrap().is_encrypted());
    let config = [("security.inter.broker.protocol".to_owned(), "PLAINTEXT".into())].into();
    let config = milena_config::BrokerConfig::new(milena_config::Values::new(config).unwrap());
    fixture.broker.node.set_config(Arc::new(config));
    assert!(!reach(&other.peers, 0).await.unwrap().is_encrypted());
}
