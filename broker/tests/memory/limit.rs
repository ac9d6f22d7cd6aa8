//! A broker with a memory limit stays within it when every budget is used at once.

use std::{io::Write as _, thread};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        CreateTopicsRequest, ProduceRequest, ProduceResponse,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::{Decodable as _, StrBytes},
};
use milena_records::{BatchBuilder, Compression};
use milena_test_support::{
    skip::skip_without,
    wire::{Client, Process, TEST_TIMEOUT_MS, batch, create, frame, name, until},
};
use uuid::Uuid;

use super::{everything, fill, legacy_fetch, read_response};

pub(crate) const LIMIT_KIB: u64 = 128 * 1024;

pub(crate) fn start() -> Process {
    let patient = format!("milena.request.progress.ms={TEST_TIMEOUT_MS}");
    let settings = ["--config", "log.cleaner.backoff.ms=100", "--config", &patient];
    Process::start_with(&settings, &[("MILENA_MEMORY_LIMIT", "128Mi")])
}

fn create_with(client: &mut Client, topic: &str, settings: &[(&'static str, &'static str)]) -> Uuid {
    let setting = |(name, value): &(&'static str, &'static str)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(name))
            .with_value(Some(StrBytes::from_static_str(value)))
    };
    let requested =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1);
    let requested = requested.with_configs(settings.iter().map(setting).collect());
    let response = client.ask(
        7,
        &CreateTopicsRequest::default().with_topics(vec![requested]).with_timeout_ms(TEST_TIMEOUT_MS),
    );
    assert_eq!(response.topics[0].error_code, 0);
    response.topics[0].topic_id
}

/// Builds a small batch that decompresses to `megabytes` MB.
fn compressed(codec: Compression, megabytes: u32) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(0).compression(codec), vec![b'x'; 100_000]);
    for key in 0..megabytes * 10 {
        builder.append(1_000, Some(&key.to_be_bytes()), Some(&value), &[]).unwrap();
    }
    builder.build().unwrap()
}

/// Builds a Produce frame that contains the batch `times` times.
fn request(topic: Uuid, batch: &Bytes, times: usize) -> Vec<u8> {
    let data = vec![PartitionProduceData::default().with_records(Some(batch.clone())); times];
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(data);
    frame(
        13,
        1,
        &ProduceRequest::default().with_acks(1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]),
    )
}

/// Returns the first partition's error code and message, or `None` if the broker closes the connection.
fn send(broker: &Process, request: &[u8]) -> Option<(i16, String)> {
    let mut client = broker.connect();
    client.stream.write_all(request).ok()?;
    let response = ProduceResponse::decode(&mut client.receive()?.slice(5..), 13).unwrap();
    let first = &response.responses[0].partition_responses[0];
    Some((first.error_code, first.error_message.as_deref().unwrap_or_default().to_owned()))
}

/// Returns the broker's peak memory in KiB, excluding the mapped binary, which is large in debug builds and
/// reclaimable.
pub(crate) fn peak_kib(broker: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let kib = |name: &str| -> u64 {
        let line = status.lines().find(|line| line.starts_with(name)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    kib("VmHWM:").saturating_sub(kib("RssFile:"))
}

#[test]
fn producers_fetchers_conversions_and_the_cleaner_fit_together() {
    if skip_without("/proc") {
        return;
    }
    let broker = start();
    let mut client = broker.connect();
    let read = create(&mut client, "t", 1);
    fill(&mut client, read, 20);
    let plain = create(&mut client, "plain", 1);
    let recompressed = create_with(&mut client, "recompressed", &[("compression.type", "lz4")]);
    let compacted = create_with(
        &mut client,
        "compacted",
        &[("cleanup.policy", "compact"), ("segment.ms", "1"), ("max.compaction.lag.ms", "1")],
    );
    let large = compressed(Compression::Zstd, 8);
    let produces = [
        (request(plain, &batch(1_000_000), 8), 20),
        (request(recompressed, &large, 1), 10),
        (request(compacted, &large, 1), 10),
    ];
    let fetches = [(legacy_fetch(), 40), (frame(16, 1, &everything(read, None)), 10)];
    let broker = &broker;
    thread::scope(|threads| {
        for request in produces.iter().flat_map(|(request, clients)| vec![request; *clients]) {
            threads.spawn(move || assert_eq!(send(broker, request), Some((0, String::new()))));
        }
        for request in fetches.iter().flat_map(|(request, clients)| vec![request; *clients]) {
            // On a slow machine, a consumer may stall for so long that the broker disconnects it. Retry with
            // a new connection.
            threads.spawn(move || {
                until("records arrive", || {
                    let mut stream = broker.connect().stream;
                    stream.write_all(request).is_ok()
                        && read_response(&mut stream).is_ok_and(|bytes| bytes > 1_000_000)
                });
            });
        }
    });
    until("the log is compacted", || broker.metric("milena_cleaner_read_bytes_total") > 0);
    println!("{} KiB at most, of {LIMIT_KIB}", peak_kib(broker));
    assert!(peak_kib(broker) < LIMIT_KIB);
}

#[test]
fn oversized_requests_are_rejected() {
    if skip_without("/proc") {
        return;
    }
    let broker = start();
    let mut client = broker.connect();
    let plain = create(&mut client, "plain", 1);
    let huge = compressed(Compression::Zstd, 90);
    assert_eq!(
        send(&broker, &request(plain, &huge, 1)),
        Some((0, String::new())),
        "the batch is validated incrementally"
    );
    for (topic, setting) in
        [("gzip", ("compression.type", "gzip")), ("compacted", ("cleanup.policy", "compact"))]
    {
        let topic = create_with(&mut client, topic, &[setting]);
        let (code, message) = send(&broker, &request(topic, &huge, 1)).unwrap();
        assert_eq!(code, ResponseError::MessageTooLarge.code());
        assert!(message.contains("memory limit"), "{message}");
    }
    assert_eq!(
        send(&broker, &request(plain, &batch(1_000_000), 40)),
        None,
        "more than a quarter of the limit"
    );
    assert!(peak_kib(&broker) < LIMIT_KIB);
}
