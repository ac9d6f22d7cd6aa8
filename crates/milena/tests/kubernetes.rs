//! Runs `milena` against real brokers behind a mock API server, which stands in for the kubelet's
//! port-forwarding.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::{Arc, Mutex},
    thread,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use milena_test_support::standalone::Broker;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// An API server with one KafkaCluster. It also accepts CONNECT, and so serves as a proxy to itself.
struct ApiServer {
    address: SocketAddr,
    /// The request line and headers of each request.
    requests: Arc<Mutex<Vec<String>>>,
}

impl ApiServer {
    /// Starts the mock API server. Its KafkaCluster's status lists `service` as the bootstrap address, and
    /// every port-forward leads to the address `pod`.
    fn start(service: &str, pod: &str) -> ApiServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = ApiServer { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let status = json!({ "listeners": [{ "name": "internal", "bootstrapServers": service }] });
        let cluster =
            json!({ "metadata": { "name": "demo", "namespace": "default" }, "spec": {}, "status": status });
        let (list, pod, requests) =
            (json!({ "items": [cluster] }).to_string(), pod.to_owned(), server.requests.clone());
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (list, pod, requests) = (list.clone(), pod.clone(), requests.clone());
                thread::spawn(move || serve(&stream?, &list, &pod, &requests));
            }
        });
        server
    }

    fn take_requests(&self) -> String {
        std::mem::take(&mut *self.requests.lock().unwrap()).concat()
    }
}

fn serve(
    mut stream: &TcpStream,
    list: &str,
    pod: &str,
    requests: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        requests.lock().unwrap().push(head.clone());
        if let Some(key) = head.lines().find_map(|line| line.strip_prefix("sec-websocket-key: ")) {
            let accept = digest(
                &SHA1_FOR_LEGACY_USE_ONLY,
                format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11").as_bytes(),
            );
            write!(
                stream,
                "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
                 sec-websocket-protocol: v4.channel.k8s.io\r\nsec-websocket-accept: {}\r\n\r\n",
                BASE64_STANDARD.encode(accept)
            )?;
            return forward(stream, &TcpStream::connect(pod)?);
        } else if head.starts_with("CONNECT") {
            write!(stream, "HTTP/1.1 200 OK\r\n\r\n")?;
        } else {
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}", list.len())?;
        }
    }
}

/// Copies between WebSocket frames (RFC 6455) and a broker. The first byte of each message is a channel number.
fn forward(mut client: &TcpStream, mut broker: &TcpStream) -> std::io::Result<()> {
    let [low, high] = 9092_u16.to_le_bytes();
    client.write_all(&[0x82, 3, 0, low, high, 0x82, 3, 1, low, high])?;
    let (mut from_broker, mut to_client) = (broker.try_clone()?, client.try_clone()?);
    thread::spawn(move || {
        let mut bytes = [0; 124];
        while let Ok(length @ 1..) = from_broker.read(&mut bytes) {
            let _ = to_client
                .write_all(&[&[0x82, u8::try_from(length).unwrap() + 1, 0], &bytes[..length]].concat());
        }
    });
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        client.read_exact(&mut bytes).map(|()| bytes)
    };
    while let Ok(&[0x82, length]) = read(2).as_deref() {
        let length = match length & 0x7f {
            126 => read(2)?.into_iter().fold(0, |length, byte| length << 8 | usize::from(byte)),
            length => length.into(),
        };
        let (mask, masked) = (read(4)?, read(length)?);
        let message: Vec<u8> =
            masked.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        broker.write_all(&message[1..])?;
    }
    broker.shutdown(Shutdown::Both)
}

/// Writes a kubeconfig in which the context `main` uses `cluster`. The current context is a different one,
/// whose cluster does not exist.
fn kubeconfig(cluster: &Value) -> NamedTempFile {
    let config = json!({
        "current-context": "other",
        "contexts": [
            { "name": "other", "context": { "cluster": "missing" } },
            { "name": "main", "context": { "cluster": "main", "user": "me" } },
        ],
        "clusters": [{ "name": "main", "cluster": cluster }],
        "users": [{ "name": "me", "user": { "token": "s3cret", "as": "alice", "as-groups": ["admins"] } }],
    });
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();
    file
}

/// Runs the program with only these environment variables, and returns its stdout or, if it fails, its stderr.
fn milena(words: &[&str], variables: &[(&str, &str)]) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let output = command.env_clear().envs(variables.iter().copied()).args(words).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn list_topics(kubeconfig: &NamedTempFile, variables: &[(&str, &str)]) -> Result<String, String> {
    let path = kubeconfig.path().to_str().unwrap();
    milena(&["--kubeconfig", path, "--context", "main", "topics", "-o", "name"], variables)
}

fn broker_with_topic(topic: &str) -> Broker {
    let broker = Broker::start(1, &[]);
    milena(&["-b", &broker.address(), "topics", "create", topic], &[]).unwrap();
    broker
}

#[test]
fn pod_uses_services_only_for_its_own_cluster() {
    let (local, remote) = (broker_with_topic("local"), broker_with_topic("remote"));
    let server = ApiServer::start(&local.address(), &remote.address());
    let file = kubeconfig(&json!({ "server": format!("http://{}", server.address) }));
    let in_pod = |port: &str, cluster| {
        let host = ("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        list_topics(&file, &[host, ("KUBERNETES_SERVICE_PORT", port), ("MILENA_CLUSTER", cluster)]).unwrap()
    };
    assert_eq!(in_pod("443", "another"), "remote\n");
    assert_eq!(in_pod(&server.address.port().to_string(), "demo"), "local\n");
}

#[test]
fn kubeconfig_is_interpreted_like_kubectl() {
    let broker = broker_with_topic("orders");
    let server = ApiServer::start(&broker.address(), &broker.address());
    let url = format!("http://{}", server.address);

    // The kubeconfig flags take precedence over MILENA_BOOTSTRAP_SERVER. Also, the API server's address has
    // no URL scheme here, so the user's token must not be sent to it.
    let file = kubeconfig(&json!({ "server": format!("localhost:{}", server.address.port()) }));
    assert_eq!(list_topics(&file, &[("MILENA_BOOTSTRAP_SERVER", "unused")]).unwrap(), "orders\n");
    let requests = server.take_requests();
    assert!(requests.contains("impersonate-user: alice") && requests.contains("impersonate-group: admins"));
    assert!(!requests.contains("s3cret"), "{requests}");

    let file = kubeconfig(&json!({ "server": "http://api.invalid:80", "proxy-url": url }));
    assert_eq!(list_topics(&file, &[("NO_PROXY", "*")]).unwrap(), "orders\n");
    let requests = server.take_requests();
    assert!(
        requests.starts_with("CONNECT api.invalid:80") && requests.contains("Bearer s3cret"),
        "{requests}"
    );

    let file = kubeconfig(&json!({ "server": "http://api.invalid:80" }));
    assert_eq!(list_topics(&file, &[("HTTP_PROXY", &url), ("NO_PROXY", "127.0.0.1,")]).unwrap(), "orders\n");
}

#[test]
fn errors_name_their_cause() {
    // A connected socket holds its port and refuses connections. On macOS, one that is only bound ignores them.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let socket = runtime.block_on(socket.connect(listener.local_addr().unwrap())).unwrap();
    let closed = socket.local_addr().unwrap().to_string();
    let file = kubeconfig(&json!({ "server": "https://api.invalid", "insecure-skip-tls-verify": true }));
    let error = list_topics(&file, &[("HTTPS_PROXY", &closed)]).unwrap_err();
    assert!(
        error.contains("api.invalid") && error.contains("tunnel") && error.contains("Connection refused"),
        "{error}"
    );

    let variables = [("KUBECONFIG", file.path().to_str().unwrap())];
    for (words, expected) in [
        (&["--context", "typo", "topics"][..], "there is no context 'typo'"),
        (&["--context", "typo", "log-levels", "--operator"], "there is no context 'typo'"),
        (&["--context", "main", "-b", &closed, "topics"], "--context"),
    ] {
        let error = milena(words, &variables).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
