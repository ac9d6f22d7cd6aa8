//! ZooKeeper client input, as the frames of one connection.

use std::time::Duration;

use milena_zookeeper::{
    Broker, Client, Cluster, Code, Config, Endpoint, Limits, Now, Output, Partition, PartitionState, Server,
};

use crate::files;

/// A fake cluster with one broker and one topic, `sample`.
struct Small;

impl Cluster for Small {
    fn id(&self) -> String {
        "IptFdKloRV6Jl-v5QcPmbQ".to_owned()
    }
    fn brokers(&self) -> Vec<i32> {
        vec![0]
    }
    fn broker(&self, id: i32, _: &Client) -> Option<Broker> {
        let plain = Endpoint { protocol: "PLAINTEXT", host: "localhost".to_owned(), port: 9092 };
        (id == 0).then(|| Broker { endpoints: vec![plain], rack: None })
    }
    fn topics(&self) -> Vec<String> {
        vec!["sample".to_owned()]
    }
    fn topic_count(&self) -> usize {
        1
    }
    fn has_topic(&self, name: &str) -> bool {
        name == "sample"
    }
    fn partitions(&self, topic: &str) -> Option<Vec<Partition>> {
        self.partition(topic, 0).map(|partition| vec![partition])
    }
    fn partition(&self, topic: &str, index: i32) -> Option<Partition> {
        let state = PartitionState { leader: Some(0), isr: vec![0], ..PartitionState::default() };
        (self.has_topic(topic) && index == 0).then(|| Partition { replicas: vec![0], state: Some(state) })
    }
    fn topic_config(&self, topic: &str) -> Option<Config> {
        self.has_topic(topic).then(Config::new)
    }
    fn broker_config(&self, _: Option<i32>) -> Config {
        Config::new()
    }
    fn configured_brokers(&self) -> Vec<i32> {
        Vec::new()
    }
    fn check_topic_config(&self, _: &Config) -> Result<(), String> {
        Ok(())
    }
}

/// Splits the input into frames, and sends the first as the handshake and the others as requests. The input
/// also has one control byte per frame. If it is nonzero and the request asks for a change to the Kafka
/// cluster, that change is made to fail.
pub(crate) fn conversation(input: &[u8]) {
    let now = Now { unix_ms: 1_800_000_000_000, uptime: Duration::ZERO };
    let mut server = Server::new(Small, Limits { nodes: 100, bytes: 1 << 20 }, 2, now);
    let address = ([127, 0, 0, 1], 2181).into();
    let client = Client { remote: address, local: address };
    for (number, (kind, frame)) in files::split(input).into_iter().enumerate() {
        let read = match number {
            0 => server.connect(1, client, frame, [7; 16], now).map(|()| None),
            _ => server.receive(1, frame, now),
        };
        match read {
            Ok(Some(request)) => {
                server.answer(request, if kind == 0 { Ok(()) } else { Err(Code::SystemError) }, now)
            }
            Ok(None) => {}
            // The server closes the connection.
            Err(_) => server.disconnected(1),
        }
        for output in server.take_output() {
            let Output::Send(_, frame) = output else { continue };
            let length = frame.first_chunk().map(|head| u32::from_be_bytes(*head));
            assert_eq!(length.and_then(|length| usize::try_from(length).ok()), frame.len().checked_sub(4));
        }
    }
}

/// Returns one request of each kind.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let text =
        |text: &str| [&u32::try_from(text.len()).unwrap_or_default().to_be_bytes(), text.as_bytes()].concat();
    let connect =
        [&[0; 12][..], &10_000_i32.to_be_bytes(), &[0; 8], &text("0123456789abcdef"), &[0]].concat();
    let acl = [&[0, 0, 0, 1, 0, 0, 0, 31][..], &text("world"), &text("anyone")].concat();
    let create = |path: &str, data: &str, flags: u8| {
        [text(path), text(data), acl.clone(), vec![0, 0, 0, flags]].concat()
    };
    let watched = |path: &str| [text(path), vec![1]].concat();
    let any_version = |path: &str| [text(path), vec![0xff; 4]].concat();
    let assignment = r#"{"version":1,"partitions":{"0":[0],"1":[0]}}"#;
    let config = r#"{"version":1,"config":{"retention.ms":"5"}}"#;
    let step = |kind: u8, body: Vec<u8>| [&[0, 0, 0, kind, 0, 0xff, 0xff, 0xff, 0xff][..], &body].concat();
    let last = vec![0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff];
    let steps =
        [step(1, create("/t", "1", 0)), step(13, any_version("/t")), step(2, any_version("/t")), last]
            .concat();
    let set = |path: &str, data: &str| [text(path), text(data), vec![0xff; 4]].concat();
    let again = [vec![0; 8], vec![0, 0, 0, 1], text("/a"), vec![0; 8]].concat();
    let requests: [(i32, Vec<u8>); 20] = [
        (1, create("/a", "data", 0)),
        (15, create("/a/n-", "data", 3)),
        (3, watched("/b")),
        (4, watched("/a")),
        (8, watched("/brokers/topics")),
        (12, watched("/")),
        (5, set("/a", "more")),
        (6, text("/a")),
        (7, [text("/a"), acl.clone(), vec![0xff; 4]].concat()),
        (9, text("/")),
        (11, Vec::new()),
        (14, steps),
        (100, [vec![0; 4], text("digest"), text("me:secret")].concat()),
        (101, again),
        (1, create("/config/topics/new", config, 0)),
        (1, create("/brokers/topics/new", assignment, 0)),
        (5, set("/brokers/topics/sample", assignment)),
        (5, set("/config/topics/sample", config)),
        (2, any_version("/a")),
        (-11, Vec::new()),
    ];
    let frames: Vec<Vec<u8>> = (1_i32..)
        .zip(requests)
        .map(|(xid, (kind, body))| [&xid.to_be_bytes()[..], &kind.to_be_bytes(), &body].concat())
        .collect();
    let opened = |frames: &[Vec<u8>]| {
        files::join(
            [(0, connect.as_slice())].into_iter().chain(frames.iter().map(|frame| (0, frame.as_slice()))),
        )
    };
    let each = frames.iter().map(|frame| opened(std::slice::from_ref(frame)));
    each.chain([opened(&frames)]).collect()
}
