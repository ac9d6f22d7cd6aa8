//! A fake cluster, and a harness that acts as the server's clients.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use crate::{
    Broker, Client, Cluster, ClusterChange, Code, Config, ConnectionId, Endpoint, Limits, Now, Output,
    Partition, PartitionState, Server, acl,
    jute::{Frame, Reader},
};

/// Fake cluster metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fake {
    pub topics: BTreeMap<String, (Vec<Partition>, Config)>,
    pub brokers: Vec<i32>,
    pub configs: BTreeMap<Option<i32>, Config>,
}

/// Returns a partition led by broker 1.
pub(crate) fn partition(version: i32) -> Partition {
    let state = PartitionState { leader: Some(1), leader_epoch: 3, version, isr: vec![1] };
    Partition { replicas: vec![1, 2], state: Some(state) }
}

impl Cluster for Fake {
    fn id(&self) -> String {
        "IptFdKloRV6Jl-v5QcPmbQ".to_owned()
    }
    fn brokers(&self) -> Vec<i32> {
        self.brokers.clone()
    }
    fn broker(&self, id: i32, _: &Client) -> Option<Broker> {
        let port = u16::try_from(9090 + id).unwrap();
        let plain = Endpoint { protocol: "PLAINTEXT", host: "localhost".to_owned(), port };
        let encrypted = Endpoint { protocol: "SSL", host: "::1".to_owned(), port };
        // Broker 1 has no plaintext listener.
        let endpoints = if id == 1 { vec![encrypted] } else { vec![plain] };
        self.brokers.contains(&id).then_some(Broker { endpoints, rack: None })
    }
    fn topics(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }
    fn topic_count(&self) -> usize {
        self.topics.len()
    }
    fn has_topic(&self, name: &str) -> bool {
        self.topics.contains_key(name)
    }
    fn partitions(&self, topic: &str) -> Option<Vec<Partition>> {
        self.topics.get(topic).map(|(partitions, _)| partitions.clone())
    }
    fn partition(&self, topic: &str, index: i32) -> Option<Partition> {
        self.partitions(topic)?.get(usize::try_from(index).ok()?).cloned()
    }
    fn topic_config(&self, topic: &str) -> Option<Config> {
        self.topics.get(topic).map(|(_, config)| config.clone())
    }
    fn broker_config(&self, broker: Option<i32>) -> Config {
        self.configs.get(&broker).cloned().unwrap_or_default()
    }
    fn configured_brokers(&self) -> Vec<i32> {
        self.configs.keys().copied().flatten().collect()
    }
    fn check_topic_config(&self, config: &Config) -> Result<(), String> {
        if config.contains_key("nonsense") { Err("nonsense".to_owned()) } else { Ok(()) }
    }
}

/// A server with a manual clock and a record of its output.
pub(crate) struct Harness {
    pub server: Server<Fake>,
    pub now: Duration,
    sent: Vec<Output>,
}

/// Something that a client receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// A response: xid, error code and body.
    Response(i32, i32, Vec<u8>),
    /// A watch event: type and path.
    Event(i32, String),
    /// The connection is closed.
    Closed,
}

impl Harness {
    pub(crate) fn new(cluster: Fake) -> Harness {
        let limits = Limits { nodes: 1000, bytes: 1 << 20 };
        let now = Now { unix_ms: 1_800_000_000_000, uptime: Duration::ZERO };
        Harness { server: Server::new(cluster, limits, 5, now), now: Duration::ZERO, sent: Vec::new() }
    }

    pub(crate) fn time(&self) -> Now {
        let ms = i64::try_from(self.now.as_millis()).unwrap();
        Now { unix_ms: 1_800_000_000_000 + ms, uptime: self.now }
    }

    /// Connects with a 10-second timeout. Returns the session ID and password, which are zero if no session
    /// is granted.
    pub(crate) fn connect(&mut self, id: ConnectionId, session: (i64, [u8; 16])) -> (i64, [u8; 16]) {
        let mut frame = Frame::new();
        frame.int(0).long(0).int(10_000).long(session.0).buffer(Some(&session.1)).bool(false);
        let address = ([127, 0, 0, 1], 40_000).into();
        let ends = Client { remote: address, local: address };
        let password = [u8::try_from(id).unwrap(); 16];
        self.server.connect(id, ends, &frame.finish()[4..], password, self.time()).unwrap();
        self.sent.extend(self.server.take_output());
        let Some(frame) = self.frames(id).into_iter().next() else { return (0, [0; 16]) };
        let mut reader = Reader::new(&frame[4..]);
        let (version, timeout, session) = (reader.int(), reader.int(), reader.long().unwrap());
        assert_eq!((version, timeout), (Ok(0), Ok(if session == 0 { 0 } else { 10_000 })));
        (session, reader.buffer().unwrap().unwrap().try_into().unwrap())
    }

    /// Sends a request, and calls `fulfil` if it requests a cluster change.
    pub(crate) fn call_and(
        &mut self,
        id: ConnectionId,
        kind: i32,
        write: impl FnOnce(&mut Frame),
        fulfil: impl FnOnce(&mut Server<Fake>, &ClusterChange) -> Result<(), Code>,
    ) -> Result<Vec<u8>, i32> {
        let mut frame = Frame::new();
        write(frame.int(77).int(kind));
        let now = self.time();
        if let Some(request) = self.server.receive(id, &frame.finish()[4..], now).unwrap() {
            let outcome = fulfil(&mut self.server, &request.wish);
            self.server.answer(request, outcome, now);
        }
        self.sent.extend(self.server.take_output());
        let position = self.sent.iter().position(|output| {
            matches!(output, Output::Send(to, frame) if *to == id && Reader::new(&frame[4..]).int() == Ok(77))
        });
        let Output::Send(_, frame) = self.sent.remove(position.unwrap()) else { panic!("no answer") };
        let mut reader = Reader::new(&frame[4..]);
        let (_, _, error) = (reader.int(), reader.long(), reader.int().unwrap());
        if error == 0 { Ok(reader.rest().to_vec()) } else { Err(error) }
    }

    pub(crate) fn call(
        &mut self,
        id: ConnectionId,
        kind: i32,
        write: impl FnOnce(&mut Frame),
    ) -> Result<Vec<u8>, i32> {
        self.call_and(id, kind, write, |_, change| panic!("{change:?}"))
    }

    /// Creates a node and returns its path.
    pub(crate) fn create(&mut self, id: ConnectionId, path: &str, flags: i32) -> Result<String, i32> {
        let made = self.call(id, 1, |frame| create(frame, path, b"data", flags))?;
        Ok(Reader::new(&made).text().unwrap().to_owned())
    }

    pub(crate) fn data(&mut self, id: ConnectionId, path: &str, watch: bool) -> Result<String, i32> {
        let response = self.call(id, 4, |frame| {
            frame.text(path).bool(watch);
        })?;
        let data = Reader::new(&response).buffer().unwrap().unwrap_or_default();
        Ok(String::from_utf8(data.to_vec()).unwrap())
    }

    pub(crate) fn children(&mut self, id: ConnectionId, path: &str, watch: bool) -> Result<Vec<String>, i32> {
        let response = self.call(id, 8, |frame| {
            frame.text(path).bool(watch);
        })?;
        Ok(Reader::new(&response).list(Reader::text).unwrap().into_iter().map(str::to_owned).collect())
    }

    /// Returns what a connection has received since the last call.
    pub(crate) fn heard(&mut self, id: ConnectionId) -> Vec<Received> {
        self.sent.extend(self.server.take_output());
        let is_own =
            |output: &mut Output| matches!(output, Output::Send(to, _) | Output::Close(to) if *to == id);
        self.sent
            .extract_if(.., is_own)
            .map(|output| match output {
                Output::Close(_) => Received::Closed,
                Output::Send(_, frame) => {
                    let mut reader = Reader::new(&frame[4..]);
                    let (xid, _, error) = (reader.int().unwrap(), reader.long(), reader.int().unwrap());
                    match xid {
                        -1 => {
                            let (kind, _) = (reader.int().unwrap(), reader.int());
                            Received::Event(kind, reader.text().unwrap().to_owned())
                        }
                        _ => Received::Response(xid, error, reader.rest().to_vec()),
                    }
                }
            })
            .collect()
    }

    fn frames(&mut self, id: ConnectionId) -> Vec<Bytes> {
        let is_own = |output: &mut Output| matches!(output, Output::Send(to, _) if *to == id);
        let own = self.sent.extract_if(.., is_own);
        own.filter_map(|output| if let Output::Send(_, frame) = output { Some(frame) } else { None })
            .collect()
    }
}

/// Writes the body of a create request.
pub(crate) fn create(frame: &mut Frame, path: &str, data: &[u8], flags: i32) {
    frame.text(path).buffer(Some(data)).list(&acl::open(), |frame, acl| acl.write(frame)).int(flags);
}
