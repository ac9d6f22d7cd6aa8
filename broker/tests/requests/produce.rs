//! Error reporting in Produce responses.

use std::{io::Write, thread};

use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, batch, create, frame, name,
    three::{self, Three},
    until,
};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        ApiVersionsRequest, CreateTopicsRequest, DescribeProducersRequest, ProduceRequest, TopicName,
        create_topics_request::*,
        describe_producers_request::TopicRequest,
        describe_producers_response::PartitionResponse,
        produce_request::*,
        produce_response::{PartitionProduceResponse, TopicProduceResponse},
    },
    protocol::StrBytes,
};
use milena_records::{BatchBuilder, Compression};

/// Version 9 identifies topics by name and supports `acks=0`.
const VERSION: i16 = 9;

fn request(topic: TopicName, acks: i16, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(0).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(topic).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic])
}

/// Sends a request with `acks=0` and returns whether the connection stays open.
fn is_open_after(client: &mut Client, topic: TopicName) -> bool {
    client.stream.write_all(&frame(VERSION, 77, &request(topic, 0, batch(100)))).unwrap();
    client.ask_raw(0, &ApiVersionsRequest::default()).is_some()
}

#[test]
fn rejected_records_close_an_acks_0_connection() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    assert!(is_open_after(&mut client, name("t")));
    assert!(is_open_after(&mut client, name("t")));
    assert!(!is_open_after(&mut client, name("no such topic")));
}

#[test]
fn non_leader_closes_an_acks_0_connection() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", |partition| partition.isr_nodes.len() == 3);
    let leader = three.leader(0);
    for broker in 0..3 {
        let mut client = three.connect(broker).unwrap();
        assert_eq!(
            is_open_after(&mut client, three::name()),
            broker == leader,
            "broker {broker} of {leader}"
        );
    }
}

/// Each partition's result is independent of the other partitions in the request.
#[test]
fn partitions_in_one_request_get_independent_results() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "a", 1);
    create(&mut client, "b", 3);
    let topic = |topic, partitions: &[i32]| {
        let data =
            |index: &i32| PartitionProduceData::default().with_index(*index).with_records(Some(batch(10)));
        let partitions = partitions.iter().map(data).collect();
        TopicProduceData::default().with_name(name(topic)).with_partition_data(partitions)
    };
    let topics = vec![topic("a", &[0, 7]), topic("none", &[1]), topic("a", &[]), topic("b", &[2, 0, 1])];
    let request =
        ProduceRequest::default().with_acks(1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(topics);
    let response = client.ask(VERSION, &request);
    let reported = |topic: &TopicProduceResponse| {
        let partitions = topic.partition_responses.iter().map(|one| (one.index, one.error_code));
        (topic.name.to_string(), partitions.collect::<Vec<_>>())
    };
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    let expected = [
        ("a", vec![(0, 0), (7, unknown)]),
        ("none", vec![(1, unknown)]),
        ("a", vec![]),
        ("b", vec![(2, 0), (0, 0), (1, 0)]),
    ];
    let expected = expected.map(|(topic, partitions)| (topic.to_owned(), partitions));
    assert_eq!(response.responses.iter().map(reported).collect::<Vec<_>>(), expected);
}

fn create_with(client: &mut Client, topic: &str, setting: &str, value: &str) {
    let config = CreatableTopicConfig::default()
        .with_name(StrBytes::from_string(setting.to_owned()))
        .with_value(Some(StrBytes::from_string(value.to_owned())));
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![config]);
    let response = client
        .ask(7, &CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS));
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

/// Builds records with the given timestamps. Records with timestamp 0 have no key.
fn records(codec: Compression, times: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(codec);
    for time in times {
        let key = (*time != 0).then_some(&b"k"[..]);
        builder.append(*time, key, Some(b"v"), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn refusal(client: &mut Client, version: i16, topic: &str, batch: Bytes) -> PartitionProduceResponse {
    client.ask(version, &request(name(topic), 1, batch)).responses.remove(0).partition_responses.remove(0)
}

#[test]
fn invalid_records_are_identified() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create_with(&mut client, "compacted", "cleanup.policy", "compact");
    create_with(&mut client, "timed", "message.timestamp.before.max.ms", "3600000");
    create(&mut client, "plain", 1);
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let future = now + 86_400_000;
    let (record, time) = (ResponseError::InvalidRecord.code(), ResponseError::InvalidTimestamp.code());
    for codec in [Compression::None, Compression::Lz4] {
        for (topic, times, code, at_fault) in [
            ("compacted", [now, 0, 0], record, [1, 2]),
            ("timed", [1_000, now, 2_000], time, [0, 2]),
            ("plain", [now, future, future], time, [1, 2]),
        ] {
            let response = refusal(&mut client, 8, topic, records(codec, &times));
            assert_eq!(response.error_code, code, "{topic} {codec}");
            let named: Vec<i32> = response.record_errors.iter().map(|error| error.batch_index).collect();
            assert_eq!(named, at_fault, "{topic} {codec}");
            assert!(response.record_errors.iter().all(|error| error.batch_index_error_message.is_some()));
            assert!(response.error_message.unwrap().starts_with("One or more records have been rejected"));
            let old = refusal(&mut client, 7, topic, records(codec, &times));
            assert_eq!((old.error_code, old.record_errors.len()), (code, 0));
        }
        assert_eq!(refusal(&mut client, 8, "timed", records(codec, &[now, now])).error_code, 0);
    }
}

fn sequenced(sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(7, 0, sequence);
    builder.append(1_000, None, Some(b"v"), &[]).unwrap();
    builder.build().unwrap()
}

#[test]
fn idle_producers_expire_as_configured() {
    let out_of_order = ResponseError::OutOfOrderSequenceNumber.code();
    let expiration = ["--config", "producer.id.expiration.ms=100"];
    let check = ["--config", "producer.id.expiration.check.interval.ms=100"];
    // Run with the default config, in which an idle producer is remembered for a day plus up to 10 minutes,
    // and then with an expiration of 100 ms.
    for args in [&[][..], &[expiration, check].concat()] {
        let broker = Process::start(args);
        let mut client = broker.connect();
        create(&mut client, "t", 1);
        assert_eq!(refusal(&mut client, 8, "t", sequenced(0)).error_code, 0);
        let mut code = || refusal(&mut client, 8, "t", sequenced(5)).error_code;
        if args.is_empty() {
            assert_eq!(code(), out_of_order);
        } else {
            until("the producer is forgotten", || code() == 0);
        }
    }
}

/// Records that were appended but not replicated in time may still be committed later, so the error is a
/// timeout.
#[test]
fn unreplicated_records_time_out() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", |partition| partition.isr_nodes.len() == 3);
    let leader = three.leader(0);
    let mut client = three.connect(leader).unwrap();
    let record = request(three::name(), -1, batch(100));
    assert_eq!(refusal_of(&mut client, &record), 0);
    let record = record.with_timeout_ms(200);
    let (late, few) = (ResponseError::RequestTimedOut.code(), ResponseError::NotEnoughReplicas.code());
    thread::scope(|scope| {
        let stopped = scope.spawn(|| {
            for broker in (0..3).filter(|id| *id != leader) {
                three.done(&["stop", &broker.to_string()]);
            }
        });
        until("too few replicas are left", || {
            let code = refusal_of(&mut client, &record);
            assert!([0, late, few].contains(&code), "{code}");
            code == few && stopped.is_finished()
        });
    });
}

fn refusal_of(client: &mut Client, request: &ProduceRequest) -> i16 {
    client.ask(VERSION, request).responses[0].partition_responses[0].error_code
}

fn producers(client: &mut Client, topic: &str) -> PartitionResponse {
    let topic = TopicRequest::default().with_name(name(topic)).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    client.ask(0, &request).topics.remove(0).partitions.remove(0)
}

#[test]
fn describe_producers_reports_the_last_write() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    milena_test_support::wire::produce(&mut client, topic, 0, batch(10));
    assert!(
        producers(&mut client, "t").active_producers.is_empty(),
        "a producer without an id is not among them"
    );
    let mut batch = BatchBuilder::new(0).producer(77, 3, 0);
    [1_000, 2_000].iter().for_each(|time| batch.append(*time, None, Some(b"v"), &[]).unwrap());
    milena_test_support::wire::produce(&mut client, topic, 0, batch.build().unwrap());
    let found = producers(&mut client, "t").active_producers;
    let [one] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((one.producer_id.0, one.producer_epoch, one.last_sequence), (77, 3, 1));
    assert_eq!((one.last_timestamp, one.current_txn_start_offset), (2_000, -1));
    let missing = producers(&mut client, "missing");
    assert_eq!(missing.error_code, ResponseError::UnknownTopicOrPartition.code());
}
