//! When a fetch waits for `min_bytes`. Requests allow more time than the test does, so a needless wait fails.

use std::thread;

use kafka_protocol::messages::{fetch_request::*, *};
use milena_test_support::wire::{Process, batch, create, name, produce, until};

use crate::retention;

/// Builds a request for the first `partitions` partitions of the topic `t`.
pub(crate) fn request(partitions: i32, min_bytes: i32, partition_bytes: i32) -> FetchRequest {
    let partition =
        |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(partition_bytes);
    let topic =
        FetchTopic::default().with_topic(name("t")).with_partitions((0..partitions).map(partition).collect());
    FetchRequest::default().with_max_wait_ms(i32::MAX).with_min_bytes(min_bytes).with_topics(vec![topic])
}

/// Returns the record bytes of each partition, in tens of kilobytes.
pub(crate) fn sizes(response: &FetchResponse) -> Vec<usize> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|data| data.records.as_ref().map_or(0, |records| records.len() / 10_000)).collect()
}

/// Sends `request`, and runs `act` once the broker has received it.
fn fetch_during(broker: &Process, request: &FetchRequest, act: impl FnOnce()) -> Vec<usize> {
    let (before, mut client) = (broker.asked("Fetch"), broker.connect());
    thread::scope(|scope| {
        let fetching = scope.spawn(|| client.ask(12, request));
        until("the fetch has arrived", || broker.asked("Fetch") > before);
        act();
        sizes(&fetching.join().unwrap())
    })
}

#[test]
fn fetch_that_is_limited_by_size_does_not_wait() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 2);
    (0..5).for_each(|_| produce(&mut client, topic, 0, batch(10_000)));
    for (request, expected) in [
        (request(2, 25_000, 25_000), vec![2, 0]),
        (request(2, 35_000, 1 << 20).with_max_bytes(35_000), vec![3, 0]),
        (request(1, 1 << 20, 25_000), vec![2]),
        (request(1, 1 << 20, 1), vec![1]),
    ] {
        assert_eq!(sizes(&client.ask(4, &request.clone().with_isolation_level(1))), expected);
        let session_id = client.ask(12, &request.clone().with_session_epoch(0)).session_id;
        let incremental = request.with_session_id(session_id).with_session_epoch(1).with_topics(Vec::new());
        assert_eq!(sizes(&client.ask(12, &incremental)), expected[..1]);
    }
    let append = || (0..3).for_each(|_| produce(&mut client, topic, 1, batch(10_000)));
    assert_eq!(
        fetch_during(&broker, &request(2, 1 << 20, 25_000), append),
        [2, 2],
        "waits until both are full"
    );
}

#[test]
fn fetch_does_not_wait_at_the_end_of_a_segment() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = retention::create(&mut client, "t", &[("segment.bytes", "1048576")]);
    let append = || (0..2).for_each(|_| produce(&mut client, topic, 0, batch(600_000)));
    let request = request(1, 5 << 20, 5 << 20);
    assert_eq!(fetch_during(&broker, &request, append), [60]);
    assert_eq!(sizes(&client.ask(12, &request)), [60]);
}

#[test]
fn unknown_partition_does_not_end_the_wait_for_others() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    assert_eq!(sizes(&client.ask(12, &request(2, 1, 1 << 20))), [0, 0]);
    let topic = create(&mut client, "t", 1);
    let append = || produce(&mut client, topic, 0, batch(10_000));
    assert_eq!(fetch_during(&broker, &request(2, 1, 1 << 20), append), [1, 0]);
}

#[test]
fn waiting_fetch_does_not_keep_producers_from_being_read() {
    let broker = Process::start(&["--config", "queued.max.request.bytes=100000"]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let large = request(1, 1, 1 << 20).with_unknown_tagged_field(99, vec![0; 60_000].into());
    assert_eq!(fetch_during(&broker, &large, || produce(&mut client, topic, 0, batch(60_000))), [6]);
}
