//! Memory stays bounded under any client behavior: many connections, many partitions, slow or stalled
//! readers, huge fetches, and unlimited pipelining.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

mod limit;
mod parsers;
mod responses;
mod state;

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

use kafka_protocol::{
    messages::{
        ConsumerGroupHeartbeatRequest, DescribeClusterRequest, FetchRequest, FindCoordinatorRequest, GroupId,
        ListGroupsRequest, MetadataRequest, OffsetCommitRequest, fetch_request::*, offset_commit_request::*,
    },
    protocol::StrBytes,
};
use milena_protocol::tags::CONDITIONS_TAG;
use milena_test_support::{
    platform::uses_fallbacks,
    skip::skip_without,
    wire::{Client, Process, batch, create, frame, name, produce, until, wait_for},
};
use uuid::Uuid;

const MIB: u64 = 1024;

/// Waits until the broker uses at most `kib` KiB more than `before`.
fn takes_at_most(broker: &Process, before: u64, kib: u64, what: &str) {
    let taken = || broker.resident_kib().saturating_sub(before);
    println!("{what}: {} KiB taken, {kib} allowed", taken());
    until(what, || taken() <= kib);
    broker.connect().ask(12, &MetadataRequest::default().with_topics(Some(Vec::new())));
}

/// Starts a broker whose sockets cannot take a whole large response. The fallbacks do not limit unsent bytes, so
/// they need a small send buffer.
fn start_with_unsent_limit(args: &[&str]) -> Process {
    let limit: &[&str] = if uses_fallbacks() { &["--config", "socket.send.buffer.bytes=65536"] } else { &[] };
    Process::start(&[args, limit].concat())
}

/// Sends a request without reading the response.
fn send_without_reading(broker: &Process, request: &[u8]) -> TcpStream {
    let mut stream = broker.connect().stream;
    stream.write_all(request).unwrap();
    stream
}

/// Waits for the first byte of the response, which shows that the broker has built it.
fn begins_to_arrive(stream: &TcpStream) {
    assert_eq!(stream.peek(&mut [0]).unwrap(), 1);
}

/// Reads a whole response and returns its length.
fn read_response(stream: &mut TcpStream) -> io::Result<u64> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u64::try_from(i32::from_be_bytes(length)).unwrap();
    match io::copy(&mut stream.take(length), &mut io::sink())? {
        read if read == length => Ok(length),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn fill(client: &mut Client, topic: Uuid, mib: usize) {
    for _ in 0..mib {
        produce(client, topic, 0, batch(1_000_000));
    }
}

/// Builds a request that fetches the whole log in one response.
fn everything(topic: Uuid, by_name: Option<&str>) -> FetchRequest {
    let requested = FetchPartition::default().with_partition_max_bytes(i32::MAX);
    let topic = match by_name {
        Some(text) => FetchTopic::default().with_topic(name(text)),
        None => FetchTopic::default().with_topic_id(topic),
    };
    FetchRequest::default()
        .with_max_bytes(i32::MAX)
        .with_session_epoch(-1)
        .with_topics(vec![topic.with_partitions(vec![requested])])
}

#[test]
fn idle_connections() {
    if skip_without("/proc") {
        return;
    }
    const COUNT: u32 = 5_000;
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    let before = broker.resident_kib();
    let held: Vec<TcpStream> = (0..COUNT)
        .map(|_| {
            let mut client = broker.connect();
            client.ask(12, &MetadataRequest::default().with_topics(Some(Vec::new())));
            client.stream
        })
        .collect();
    takes_at_most(&broker, before, u64::from(COUNT) * 16, "idle connections");
    drop(held);
}

#[test]
fn idle_partitions() {
    if skip_without("/proc") {
        return;
    }
    const COUNT: i32 = 2_000;
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "warm", 10);
    let before = broker.resident_kib();
    create(&mut client, "many", COUNT);
    takes_at_most(&broker, before, u64::try_from(COUNT).unwrap() * 8, "idle partitions");
}

/// A consumer joins the group, commits an offset, and leaves.
fn pass_through(client: &mut Client, group: &str) {
    let group = GroupId(StrBytes::from_string(group.to_owned()));
    let beat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id(StrBytes::from_static_str("a member with an id as long as an uuid"));
    let join = beat
        .clone()
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    let epoch = wait_for("it joins", || {
        client.ask(3, &FindCoordinatorRequest::default().with_key(group.0.clone()));
        let joined = client.ask(1, &join);
        if joined.error_code == 0 { Ok(joined.member_epoch) } else { Err(joined.error_code) }
    });
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
    let topic = OffsetCommitRequestTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(group)
        .with_generation_id_or_member_epoch(epoch)
        .with_member_id(beat.member_id.clone())
        .with_topics(vec![topic]);
    assert_eq!(client.ask(9, &commit).topics[0].partitions[0].error_code, 0);
    assert_eq!(client.ask(1, &beat.with_member_epoch(-1)).error_code, 0);
}

#[test]
fn groups_without_members() {
    if skip_without("/proc") {
        return;
    }
    const COUNT: u32 = 2_000;
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    (0..100).for_each(|group| pass_through(&mut client, &format!("warm-{group}")));
    let before = broker.resident_kib();
    (0..COUNT).for_each(|group| pass_through(&mut client, &format!("group-{group}")));
    takes_at_most(&broker, before, u64::from(COUNT) * 3, "groups without members");
}

#[test]
fn unread_fetch_responses_stay_on_disk() {
    if skip_without("/proc") {
        return;
    }
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    fill(&mut client, topic, 60);
    let before = broker.resident_kib();
    let request = frame(16, 1, &everything(topic, None));
    let mut held: Vec<TcpStream> = (0..50).map(|_| send_without_reading(&broker, &request)).collect();
    held.iter().for_each(begins_to_arrive);
    takes_at_most(&broker, before, 16 * MIB, "50 answers of 55 MiB");
    // A client that does read receives the whole response.
    assert!(read_response(&mut held[49]).unwrap() > 50_000_000);
}

/// While queued responses exceed their memory budget, large responses wait and small responses are still
/// sent. A client that does not read its response is soon disconnected.
#[test]
fn queued_responses_have_a_memory_budget() {
    const BUDGET: u64 = 1_048_576;
    let broker =
        start_with_unsent_limit(&["--config", &format!("milena.queued.max.response.bytes={BUDGET}")]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    fill(&mut client, topic, 8);
    let mut unread = wait_for("a response uses up the budget", || {
        // Old clients get message sets, which are converted in memory.
        let stream = send_without_reading(&broker, &legacy_fetch());
        begins_to_arrive(&stream);
        let queued = broker.metric("milena_queued_response_bytes");
        if queued >= BUDGET { Ok(stream) } else { Err(queued) }
    });
    let mut next = send_without_reading(&broker, &legacy_fetch());
    produce(&mut client, topic, 0, batch(10));
    assert!(read_response(&mut next).is_ok());
    assert!(read_response(&mut unread).is_err(), "the stalled client must be disconnected first");
    until("the memory is free again", || broker.metric("milena_queued_response_bytes") == 0);
}

#[test]
fn paused_consumers_stay_connected_and_block_nobody() {
    let broker = Process::start(&["--memory-limit", "128Mi", "--config", "socket.send.buffer.bytes=4096"]);
    let mut client = broker.connect();
    let (large, small) = (create(&mut client, "t", 1), create(&mut client, "small", 1));
    fill(&mut client, large, 1);
    produce(&mut client, small, 0, batch(250_000));
    let requests = [vec![frame(16, 1, &everything(small, None)); 40], vec![legacy_fetch(); 2]].concat();
    let pause = |request: &Vec<u8>| {
        let stream = send_without_reading(&broker, request);
        begins_to_arrive(&stream);
        stream
    };
    let mut paused: Vec<TcpStream> = requests.iter().map(pause).collect();
    until("the broker names the cause", || conditions(&mut client).contains("SlowReaders"));

    client.ask(12, &MetadataRequest::default().with_topics(None));
    client.ask(4, &ListGroupsRequest::default());
    pass_through(&mut client, "bystander");
    assert!(read_response(&mut pause(&requests[0])).unwrap() > 250_000);
    paused.iter_mut().for_each(|stream| assert!(read_response(stream).unwrap() > 250_000));
}

/// Returns the conditions that `milena health` shows, as JSON.
fn conditions(client: &mut Client) -> String {
    let request =
        DescribeClusterRequest::default().with_unknown_tagged_field(CONDITIONS_TAG, Default::default());
    String::from_utf8(client.ask(0, &request).unknown_tagged_fields[&CONDITIONS_TAG].to_vec()).unwrap()
}

/// Builds a Fetch v3 for the whole log by hand, because `kafka-protocol` no longer has that version.
fn legacy_fetch() -> Vec<u8> {
    let mut body: Vec<u8> = Vec::new();
    body.extend(1_i16.to_be_bytes());
    body.extend(3_i16.to_be_bytes());
    body.extend(7_i32.to_be_bytes());
    body.extend((-1_i16).to_be_bytes());
    body.extend((-1_i32).to_be_bytes());
    body.extend(100_i32.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(i32::MAX.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(1_i16.to_be_bytes());
    body.extend(b"t");
    body.extend(1_i32.to_be_bytes());
    body.extend(0_i32.to_be_bytes());
    body.extend(0_i64.to_be_bytes());
    body.extend(i32::MAX.to_be_bytes());
    let mut frame = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

#[test]
fn pipelined_requests_wait_in_the_socket() {
    const CLIENTS: u64 = 20;
    let broker = start_with_unsent_limit(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    fill(&mut client, topic, 4);
    let before = broker.asked("Fetch");
    let requests = frame(16, 1, &everything(topic, None)).repeat(100);
    let held: Vec<TcpStream> = (0..CLIENTS).map(|_| send_without_reading(&broker, &requests)).collect();
    held.iter().for_each(begins_to_arrive);
    produce(&mut client, topic, 0, batch(10));
    assert_eq!(broker.asked("Fetch"), before + CLIENTS, "only one request per client is handled");
}

/// The broker closes a connection whose request arrives too slowly. `MIN_PROGRESS_BYTES` in `milena-net`
/// defines the minimum rate.
#[test]
fn stalled_request_releases_its_memory() {
    let settings = ["queued.max.request.bytes=2097152", "milena.request.progress.ms=2000"];
    let broker = Process::start(&["--config", settings[0], "--config", settings[1]]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let mut stalled = half_a_request(&broker, 2_000_000);
    // The Produce request gets memory only after the broker closes the connection with the incomplete
    // request.
    produce(&mut client, topic, 0, batch(1_000_000));
    assert_eq!(stalled.read(&mut [0; 1]).unwrap_or(0), 0, "it is closed");
    let mut dripping = half_a_request(&broker, 2_000_000);
    until("a slow sender is also disconnected", || dripping.write_all(&[0; 100]).is_err());
}

/// Opens a connection and sends only the start of a request of `size` bytes.
fn half_a_request(broker: &Process, size: u32) -> TcpStream {
    let mut stream = broker.connect().stream;
    stream.write_all(&size.to_be_bytes()).unwrap();
    stream.write_all(&vec![0; 100_000]).unwrap();
    stream
}
