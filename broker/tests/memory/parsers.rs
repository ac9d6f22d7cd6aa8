//! Checks that parsing schemas, YAML files and ZooKeeper frames keeps the broker within its memory limit.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    process::Command,
    thread,
};

use milena_test_support::{
    skip::skip_without,
    wire::{Process, TEST_TIMEOUT, free_ports, until, wait_for},
};
use serde_json::{Value, json};

use super::limit::{LIMIT_KIB, peak_kib};

/// Starts a broker with the additional listener that `flag` enables. Returns the broker and that listener's
/// port.
fn start_with_listener(flag: &str) -> (Process, u16) {
    let port = free_ports(1);
    let broker = Process::start(&["--memory-limit", "128Mi", flag, &format!("127.0.0.1:{port}")]);
    (broker, port)
}

fn connect(port: u16) -> TcpStream {
    let stream = wait_for("the port is open", || TcpStream::connect(("127.0.0.1", port)));
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream
}

/// Registers a schema. Returns the status and the rest of the response.
fn register(port: u16, subject: &str, body: &str) -> (u16, String) {
    let mut stream = connect(port);
    let head = format!("POST /subjects/{subject}/versions HTTP/1.1\r\nHost: t\r\nConnection: close\r\n");
    stream.write_all(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

fn list(item: &str, count: usize) -> String {
    format!("[{}]", vec![item; count].join(","))
}

fn avro_record(fields: usize) -> String {
    let field = |n| json!({"name": format!("field_{n}"), "type": ["null", "string"], "default": null, "doc": "A column."});
    json!({"type": "record", "name": "R", "fields": (0..fields).map(field).collect::<Value>()}).to_string()
}

#[test]
fn schemas_that_need_too_much_memory_are_refused() {
    if skip_without("/proc") {
        return;
    }
    let (broker, port) = start_with_listener("--schemas-listen");
    let body = |kind: &str, schema: String| json!({"schemaType": kind, "schema": schema}).to_string();
    for fields in [4_000, 4_001] {
        let (status, response) = register(port, "wide", &body("AVRO", avro_record(fields)));
        assert_eq!(status, 200, "{response}");
    }
    let reference = |n| json!({"name": format!("n{n}"), "subject": "wide", "version": 1});
    let bodies = [
        body("AVRO", format!(r#"{{"type":"int","x":{}}}"#, list("0", 900_000))),
        body("JSON", format!(r#"{{"examples":{}}}"#, list("[0]", 450_000))),
        body("PROTOBUF", format!("option (a) = {{{}}};", "a:1 ".repeat(450_000))),
        format!(r#"{{"schema":"\"int\"","x":{}}}"#, list(r#"{"":0}"#, 250_000)),
        json!({"schema": "\"int\"", "references": (0..1_500).map(reference).collect::<Value>()}).to_string(),
    ];
    thread::scope(|threads| {
        for body in bodies.iter().chain(&bodies) {
            threads.spawn(move || {
                let (status, response) = register(port, "s", body);
                assert!([413, 422].contains(&status) && response.contains("memory limit"), "{response}");
            });
        }
    });
    println!("peak: {} KiB", peak_kib(&broker));
    assert!(peak_kib(&broker) < LIMIT_KIB);
}

#[test]
fn a_file_whose_aliases_expand_too_far_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("topics.yaml");
    std::fs::write(&file, format!("a: &a {}\nb: {}\n", list("0", 10_000), list("*a", 10_000))).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_milena-broker"))
        .args(["--memory-limit", "512Mi", "--listen", &format!("127.0.0.1:{}", free_ports(1)), "--data-dir"])
        .arg(folder.path().join("data"))
        .arg("--apply")
        .arg(&file)
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(message.contains("topics.yaml") && message.contains("aliases expand"), "{message}");
}

#[test]
fn unfinished_zookeeper_frames_have_a_budget() {
    if skip_without("/proc") {
        return;
    }
    let (broker, port) = start_with_listener("--zookeeper-listen");
    let unfinished = [&1_000_000_u32.to_be_bytes()[..], &vec![0; 999_000]].concat();
    let send = |_| {
        let mut stream = connect(port);
        // The broker may close the connection before all bytes are sent, so ignore write errors.
        let _ = stream.write_all(&unfinished);
        stream.set_nonblocking(true).unwrap();
        stream
    };
    let held: Vec<TcpStream> = (0..150).map(send).collect();
    let is_open =
        |stream: &&TcpStream| stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    until("the connections beyond the budget are closed", || held.iter().filter(is_open).count() < 20);
    assert!(peak_kib(&broker) < LIMIT_KIB);
    let (mut stream, mut response) = (connect(port), String::new());
    stream.write_all(b"ruok").unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert_eq!(response, "imok");
}
