//! On malformed input the broker closes the connection, keeps serving others, and does not grow its memory.

use std::io::{Read, Write};

use milena_test_support::{
    skip::skip_without,
    wire::{Process, until},
};

use kafka_protocol::messages::{ApiKey, MetadataRequest};
use rand::{Rng, SeedableRng, rngs::StdRng};

/// Seeds for the random input. A failure prints its seed.
const SEEDS: std::ops::Range<u64> = 0..200;

fn still_serves(broker: &mut Process) {
    assert!(broker.is_running(), "the broker has died");
    let response = broker.connect().ask(12, &MetadataRequest::default().with_topics(None));
    assert_eq!(response.brokers.len(), 1);
}

/// Asserts that the broker either responds or closes the connection, and does not hang.
fn assert_responds_or_closes(stream: &mut std::net::TcpStream, what: &str) {
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).unwrap_or_else(|error| panic!("{what}: {error}"));
}

#[test]
fn random_request_bodies() {
    let mut broker = Process::start(&[]);
    for seed in SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let key = random.random_range(0..=75);
        if ApiKey::try_from(key).is_err() {
            continue;
        }
        let mut body = vec![0; random.random_range(0..400)];
        random.fill(&mut body[..]);
        // Set some bytes to high values, so that length fields become huge. Such lengths are the most likely
        // to crash the broker.
        for byte in &mut body {
            match random.random_range(0..10) {
                0 => *byte = 0x7f,
                1 => *byte = 0xff,
                _ => {}
            }
        }
        let mut client = broker.connect();
        client.exchange(key, random.random_range(0..14), &body);
        assert!(broker.is_running(), "seed {seed}: the broker has died");
    }
    still_serves(&mut broker);
}

#[test]
fn invalid_frames() {
    let mut broker = Process::start(&[]);
    let cases: [(&str, &[u8]); 6] = [
        ("a length of 2 GiB", &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]),
        ("a negative length", &[0xff, 0xff, 0xff, 0xff]),
        ("an empty frame", &[0, 0, 0, 0]),
        ("a frame without a header", &[0, 0, 0, 2, 0, 3]),
        ("a browser", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        ("TLS", &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc]),
    ];
    for (what, bytes) in cases {
        let mut client = broker.connect();
        client.stream.write_all(bytes).unwrap();
        assert_responds_or_closes(&mut client.stream, what);
    }
    still_serves(&mut broker);
}

#[test]
fn claimed_lengths_reserve_nothing() {
    if skip_without("/proc") {
        return;
    }
    let mut broker = Process::start(&[]);
    let before = broker.resident_kib();
    let mut clients: Vec<_> = (0..200).map(|_| broker.connect()).collect();
    for client in &mut clients {
        // Announce 50 MiB but send only a few bytes.
        client.stream.write_all(&[0x03, 0x20, 0x00, 0x00, 0, 0, 0, 9, 0, 0]).unwrap();
    }
    until("all are connected", || broker.metric("milena_connections") >= 200);
    still_serves(&mut broker);
    let grown = broker.resident_kib().saturating_sub(before);
    assert!(grown < 32 * 1024, "{grown} KiB more for frames that never came");
}

#[test]
fn incomplete_request_times_out() {
    let mut broker = Process::start(&["--config", "connections.max.idle.ms=300"]);
    let mut client = broker.connect();
    client.stream.write_all(&[0, 0, 0, 40, 0, 3]).unwrap();
    let mut rest = Vec::new();
    assert_eq!(client.stream.read_to_end(&mut rest).unwrap(), 0, "closed after connections.max.idle.ms");
    assert!(broker.is_running(), "the broker has died");
}

#[test]
fn more_connections_than_allowed_are_refused() {
    too_many("max.connections=5");
}

#[test]
fn more_connections_of_one_address_than_allowed_are_refused() {
    too_many("max.connections.per.ip=5");
}

/// Starts a broker limited to 5 connections and checks that the limit is enforced.
fn too_many(limit: &str) {
    let mut broker = Process::start(&["--config", limit]);
    // Wait until the connection with which the test harness checked the broker's startup is gone, because it
    // would count toward the limit. Send a request first: the broker accepts connections in order, so the
    // response proves that the harness's connection was accepted and is counted in the metric.
    still_serves(&mut broker);
    until("no connection is open", || broker.metric("milena_connections") == 0);
    let held: Vec<_> = (0..5).map(|_| broker.connect()).collect();
    let mut one_more = broker.connect();
    let mut rest = Vec::new();
    // The connection may be closed or reset. Either way, no data arrives.
    let _ = one_more.stream.read_to_end(&mut rest);
    assert!(rest.is_empty());
    assert_eq!(broker.metric("milena_refused_connections_total"), 1);
    drop(held);
    until("the slots of closed connections are free again", || {
        broker.connect().ask_raw(12, &MetadataRequest::default().with_topics(None)).is_some()
    });
    until("all slots are free", || broker.metric("milena_connections") == 0);
    still_serves(&mut broker);
}
