//! A broker child process and a minimal Kafka protocol client.

pub mod three;

use std::{
    fmt::Debug,
    io::{Read, Write},
    net::{Ipv4Addr, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    thread::sleep,
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        CreateTopicsRequest, ProduceRequest, RequestHeader, TopicName, create_topics_request::CreatableTopic,
        produce_request::*,
    },
    protocol::{Encodable, Request, StrBytes},
};
use milena_records::BatchBuilder;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use uuid::Uuid;

/// Timeout for every wait. It is long enough for any slow machine, so only a failing test reaches it.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(240);
/// Timeout to put in requests. It is shorter than [`TEST_TIMEOUT`], so that the broker responds first.
pub const TEST_TIMEOUT_MS: i32 = 180_000;

/// Polls until `look` succeeds. On timeout, panics with the last error.
pub fn wait_for<T, E: Debug>(what: &str, mut look: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match look() {
            Ok(found) => return found,
            Err(instead) => assert!(Instant::now() < deadline, "{what}: {instead:?}"),
        }
        sleep(Duration::from_millis(10));
    }
}

/// Waits until `holds` returns true.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, || holds().then_some(()).ok_or("never"));
}

/// A broker process that is killed on drop.
pub struct Process {
    child: Child,
    host: Ipv4Addr,
    pub port: u16,
    pub data: TempDir,
    args: Vec<String>,
    variables: Vec<(String, String)>,
    open_file_limit: Option<usize>,
}

impl Process {
    /// Starts a broker on a free port with an empty data directory.
    pub fn start(args: &[&str]) -> Process {
        Process::start_with(args, &[])
    }

    /// Starts a broker with additional environment variables.
    pub fn start_with(args: &[&str], variables: &[(&str, &str)]) -> Process {
        Process::start_at(Ipv4Addr::LOCALHOST, free_ports(2) + 1, args, variables)
    }

    /// Starts `brokers` brokers in one process, on consecutive ports.
    pub fn start_several(brokers: u16, args: &[&str]) -> Process {
        Process::start_at(Ipv4Addr::LOCALHOST, free_ports(brokers + 1) + 1, args, &[])
    }

    /// Like [`Process::start_several`], for a process that may have at most `files` open files.
    pub fn start_with_file_limit(brokers: u16, args: &[&str], files: usize) -> Process {
        Process::launch(Ipv4Addr::LOCALHOST, free_ports(brokers + 1) + 1, args, &[], Some(files))
    }

    /// Starts a broker on a local address. It serves metrics on `port - 1`.
    pub fn start_at(host: Ipv4Addr, port: u16, args: &[&str], variables: &[(&str, &str)]) -> Process {
        Process::launch(host, port, args, variables, None)
    }

    fn launch(
        host: Ipv4Addr,
        port: u16,
        args: &[&str],
        variables: &[(&str, &str)],
        open_file_limit: Option<usize>,
    ) -> Process {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let variables: Vec<(String, String)> =
            variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let data = tempfile::tempdir().unwrap();
        let child = spawn(host, port, &data, &args, &variables, open_file_limit);
        let mut process = Process { child, host, port, data, args, variables, open_file_limit };
        process.wait();
        process
    }

    fn wait(&mut self) {
        wait_for("the broker serves", || {
            assert!(self.is_running(), "the broker has exited");
            TcpStream::connect((self.host, self.port))
        });
    }

    /// Kills the process with SIGKILL and restarts it.
    pub fn kill_and_restart(&mut self) {
        self.kill_change_restart(|_| {});
    }

    /// Kills the process, runs `change` on its data directory, and restarts it.
    pub fn kill_change_restart(&mut self, change: impl FnOnce(&Path)) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        // With the portable fallbacks, a starting broker runs `sysctl`. That child process keeps the broker's
        // port open until it execs, even if the broker was killed meanwhile.
        until("the port is closed", || TcpStream::connect((self.host, self.port)).is_err());
        change(self.data.path());
        self.child =
            spawn(self.host, self.port, &self.data, &self.args, &self.variables, self.open_file_limit);
        self.wait();
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends SIGTERM and returns whether the process exited cleanly.
    pub fn terminate(&mut self) -> bool {
        self.signal(Signal::TERM);
        self.child.wait().unwrap().success()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's resident memory in KiB. Needs `/proc`.
    pub fn resident_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    /// Returns the response to a GET request on the HTTP port, including its headers.
    pub fn http_get(&self, path: &str) -> String {
        // The HTTP port opens after the Kafka port.
        let mut stream = wait_for("the HTTP port", || TcpStream::connect((self.host, self.port - 1)));
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    /// Returns a metric's value. With several brokers, it is the first broker's.
    pub fn metric(&self, name: &str) -> u64 {
        let text = self.http_get("/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    /// Returns the number of requests received for an API.
    pub fn asked(&self, api: &str) -> u64 {
        self.metric(&format!("milena_requests_total{{api=\"{api}\"}}"))
    }

    pub fn connect(&self) -> Client {
        Client::reach(self.host, self.port).unwrap()
    }
}

/// Returns the first of `count` consecutive free ports, unique to this test and process. They lie below the
/// ephemeral range, because a port in that range could be taken before its broker binds it.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Stay above the ports of the tests with real Kafka clients, which could take the port of a stopped
    // broker.
    let base = 20_000 + u16::try_from(std::process::id() % 700).unwrap() * 16;
    let free = |port: &u16| (*port..*port + count).all(is_free);
    let candidate = |_| base + NEXT.fetch_add(count, Ordering::Relaxed) % 1_000;
    (0..300).map(candidate).find(free).expect("free ports")
}

/// Returns whether a port is free. Binds without listening, because a process forked by another test inherits
/// the socket until it execs and would accept connections meant for a server.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}

fn spawn(
    host: Ipv4Addr,
    port: u16,
    data: &TempDir,
    args: &[String],
    variables: &[(String, String)],
    open_file_limit: Option<usize>,
) -> Child {
    let mut command = Command::new(crate::standalone::program());
    if let Some(files) = open_file_limit {
        command = Command::new("/bin/sh");
        command
            .args(["-c", &format!(r#"ulimit -n {files} && exec "$0" "$@""#)])
            .arg(crate::standalone::program());
    }
    command
        .args(["--listen", &format!("{host}:{port}"), "--log", "warn"])
        .args(["--http-listen", &format!("{host}:{}", port - 1)])
        .arg("--data-dir")
        .arg(data.path())
        .args(args)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A connection to a broker.
pub struct Client {
    pub stream: TcpStream,
    pub client_id: &'static str,
    correlation: i32,
}

impl Client {
    /// Connects to a local port.
    pub fn connect(port: u16) -> std::io::Result<Client> {
        Client::reach(Ipv4Addr::LOCALHOST, port)
    }

    fn reach(host: Ipv4Addr, port: u16) -> std::io::Result<Client> {
        let stream = TcpStream::connect((host, port))?;
        stream.set_read_timeout(Some(TEST_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Client::over(stream))
    }

    /// Wraps an open connection.
    pub fn over(stream: TcpStream) -> Client {
        Client { stream, client_id: "test", correlation: 0 }
    }

    /// Clones the connection for use on another thread.
    pub fn twin(&self) -> Client {
        Client { stream: self.stream.try_clone().unwrap(), ..*self }
    }

    /// Sends a request and returns the decoded response. A version that `kafka-protocol` lacks uses the
    /// format of the nearest one.
    pub fn ask<R: Request + Encodable>(&mut self, version: i16, request: &R) -> R::Response {
        let mut body = self.ask_raw(version, request).expect("the connection was closed");
        let schema = version.clamp(R::VERSIONS.min, R::VERSIONS.max);
        let response =
            <R::Response as kafka_protocol::protocol::Decodable>::decode(&mut body, schema).unwrap();
        assert!(body.is_empty(), "{} trailing bytes in the response of version {version}", body.len());
        response
    }

    /// Sends a request and returns the raw response body, or `None` if the connection was closed.
    pub fn ask_raw<R: Request + Encodable>(&mut self, version: i16, request: &R) -> Option<Bytes> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version.clamp(R::VERSIONS.min, R::VERSIONS.max)).unwrap();
        self.exchange(R::KEY, version, &body)
    }

    /// Sends a request with an arbitrary body.
    pub fn exchange(&mut self, key: i16, version: i16, body: &[u8]) -> Option<Bytes> {
        self.correlation += 1;
        let frame = framed(key, version, self.correlation, self.client_id, body);
        self.stream.write_all(&frame).ok()?;
        let response = self.receive()?;
        assert_eq!(response[..4], self.correlation.to_be_bytes(), "responses must arrive in request order");
        let header = if milena_protocol::response_header_version(key, version) >= 1 { 5 } else { 4 };
        Some(response.slice(header..))
    }

    /// Reads the next frame.
    pub fn receive(&mut self) -> Option<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).ok()?;
        let mut response = vec![0; usize::try_from(i32::from_be_bytes(length)).unwrap()];
        self.stream.read_exact(&mut response).ok()?;
        Some(Bytes::from(response))
    }
}

/// Encodes a request as a frame.
pub fn frame<R: Request + Encodable>(version: i16, correlation: i32, request: &R) -> Vec<u8> {
    let mut body = BytesMut::new();
    request.encode(&mut body, version).unwrap();
    framed(R::KEY, version, correlation, "test", &body).to_vec()
}

fn framed(key: i16, version: i16, correlation: i32, client_id: &'static str, body: &[u8]) -> BytesMut {
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_static_str(client_id)));
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, milena_protocol::request_header_version(key, version)).unwrap();
    frame.extend_from_slice(body);
    let length = i32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

/// Converts a string to a `TopicName`.
pub fn name(text: &str) -> TopicName {
    TopicName(StrBytes::from_string(text.to_owned()))
}

/// Creates a topic with one replica and returns its ID.
pub fn create(client: &mut Client, topic: &str, partitions: i32) -> Uuid {
    let requested = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    let request =
        CreateTopicsRequest::default().with_topics(vec![requested]).with_timeout_ms(TEST_TIMEOUT_MS);
    let response = client.ask(7, &request);
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    response.topics[0].topic_id
}

/// Builds a batch with one record whose value is `bytes` long.
pub fn batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.append(1_000, None, Some(&vec![b'x'; bytes]), &[]).unwrap();
    builder.build().unwrap()
}

/// Appends a batch with acks=1.
pub fn produce(client: &mut Client, topic: Uuid, partition: i32, batch: Bytes) {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    let response = client.ask(13, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}
