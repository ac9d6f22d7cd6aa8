//! ListOffsets and OffsetForLeaderEpoch: special timestamps, isolation, epochs, and their errors.

use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, create, name, produce,
    three::{self, Three, Writer},
    until,
};

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::{
    ResponseError,
    messages::{
        ApiKey, BrokerId, CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, ListOffsetsRequest,
        OffsetForLeaderEpochRequest,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        delete_records_request::*,
        fetch_request::*,
        list_offsets_request::*,
        list_offsets_response::ListOffsetsPartitionResponse,
        offset_for_leader_epoch_request::*,
    },
    protocol::StrBytes,
};
use milena_records::BatchBuilder;
use uuid::Uuid;

const NEWEST: i16 = 11;

/// The result when no offset matches, as in Apache Kafka 4.3 without tiered storage.
const NONE: (i64, i64, i32) = (-1, -1, -1);

fn batch_at(times: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    times.iter().for_each(|time| builder.append(*time, None, Some(b"v"), &[]).unwrap());
    builder.build().unwrap()
}

fn list(
    client: &mut Client,
    version: i16,
    isolation: i8,
    times: &[i64],
) -> Vec<ListOffsetsPartitionResponse> {
    let query = |time: &i64| {
        let requested = ListOffsetsPartition::default().with_timestamp(*time);
        let topic = ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![requested]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(isolation)
            .with_topics(vec![topic]);
        client.ask(version, &request).topics.remove(0).partitions.remove(0)
    };
    times.iter().map(query).collect()
}

fn offsets(found: &[ListOffsetsPartitionResponse]) -> Vec<(i64, i64, i32)> {
    found.iter().map(|one| (one.offset, one.timestamp, one.leader_epoch)).collect()
}

/// Starts a broker with records at offsets 0 to 4 and deletes the first two.
fn broker_with_records() -> (Process, Client, Uuid) {
    // These tests write transactional batches without a coordinator.
    let broker = Process::start(&["--config", "transaction.partition.verification.enable=false"]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    for times in [&[1_000, 2_000][..], &[5_000], &[3_000, 4_000]] {
        produce(&mut client, topic, 0, batch_at(times));
    }
    let partition = DeleteRecordsPartition::default().with_offset(2);
    let delete = DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    client
        .ask(2, &DeleteRecordsRequest::default().with_topics(vec![delete]).with_timeout_ms(TEST_TIMEOUT_MS));
    (broker, client, topic)
}

#[test]
fn timestamps_and_special_timestamps() {
    let (_broker, mut client, _) = broker_with_records();
    let found = list(&mut client, NEWEST, 0, &[-1, -2, -3, -4, -5, -6]);
    assert!(found.iter().all(|one| one.error_code == 0), "{found:?}");
    assert_eq!(offsets(&found), [(5, -1, 0), (2, -1, 0), (2, 5_000, 0), (2, -1, 0), NONE, NONE]);
    let found = list(&mut client, NEWEST, 0, &[0, 5_000, 5_001, 4_500]);
    assert_eq!(offsets(&found), [(2, 5_000, 0), (2, 5_000, 0), NONE, (2, 5_000, 0)]);
}

#[test]
fn special_timestamps_require_their_api_version() {
    let (_broker, mut client, _) = broker_with_records();
    for (time, first) in [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (-7, 12)] {
        for version in 1..=NEWEST {
            let code = list(&mut client, version, 0, &[time])[0].error_code;
            let expected = if version >= first { 0 } else { ResponseError::UnsupportedVersion.code() };
            assert_eq!(code, expected, "{time} in version {version}");
        }
    }
}

#[test]
fn duplicate_and_unknown_partitions() {
    let (_broker, mut client, _) = broker_with_records();
    let requested = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name("t"));
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic.with_partitions(vec![requested(0), requested(1), requested(0)])]);
    let codes: Vec<i16> =
        client.ask(NEWEST, &request).topics[0].partitions.iter().map(|p| p.error_code).collect();
    let (twice, missing) =
        (ResponseError::InvalidRequest.code(), ResponseError::UnknownTopicOrPartition.code());
    assert_eq!(codes, [twice, missing, twice]);
    let stale = requested(0).with_current_leader_epoch(7);
    let topic = ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![stale]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response = client.ask(NEWEST, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, ResponseError::UnknownLeaderEpoch.code());
}

/// Sends ListOffsets to one of three brokers and returns the error code and offset.
fn list_at(three: &Three, broker: i32, replica_id: i32, epoch: i32, time: i64) -> (i16, i64) {
    let requested = ListOffsetsPartition::default().with_timestamp(time).with_current_leader_epoch(epoch);
    let topic = ListOffsetsTopic::default().with_name(three::name()).with_partitions(vec![requested]);
    let request =
        ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(vec![topic]);
    let response = three.connect(broker).unwrap().ask(NEWEST, &request);
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.offset)
}

#[test]
fn only_the_leader_serves_consumers() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", |partition| partition.isr_nodes.len() == 3);
    Writer { id: 1, partition: 0, sequence: 0 }.write(&three);
    let leader = three.leader(0);
    let [not_leader, unknown_epoch] =
        [ResponseError::NotLeaderOrFollower, ResponseError::UnknownLeaderEpoch].map(|error| error.code());
    for broker in 0..3 {
        // A follower can be in sync shortly before the topic appears in its own metadata, so wait for the
        // topic.
        let missing = ResponseError::UnknownTopicOrPartition.code();
        until("the broker knows the topic", || list_at(&three, broker, -2, -1, -2).0 != missing);
        for (time, offset) in [(-1, 1), (-2, 0), (-3, 0), (-4, 0), (-5, -1), (0, 0)] {
            let expected = if broker == leader { (0, offset) } else { (not_leader, -1) };
            assert_eq!(list_at(&three, broker, -1, -1, time), expected, "{time} at {broker} of {leader}");
            assert_eq!(
                list_at(&three, broker, -2, -1, time),
                (0, offset),
                "{time} at {broker}, for debugging"
            );
        }
        // A leader epoch mismatch takes precedence over NOT_LEADER_OR_FOLLOWER, so followers report it too.
        assert_eq!(list_at(&three, broker, -1, 1_000, -2).0, unknown_epoch);
    }
}

#[test]
fn an_open_transaction_hides_what_follows() {
    let (_broker, mut client, topic) = broker_with_records();
    let mut builder = BatchBuilder::new(0).producer(7, 0, 0).transactional();
    builder.append(9_000, None, Some(b"undecided"), &[]).unwrap();
    produce(&mut client, topic, 0, builder.build().unwrap());
    produce(&mut client, topic, 0, batch_at(&[9_500]));
    for (isolation, end, newest) in [(0, 7, (6, 9_500, 0)), (1, 5, NONE)] {
        let found = list(&mut client, NEWEST, isolation, &[-1, 9_500]);
        assert_eq!(offsets(&found), [(end, -1, 0), newest], "isolation {isolation}");
        let requested = FetchPartition::default().with_fetch_offset(2).with_partition_max_bytes(1 << 20);
        let request = FetchRequest::default()
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_isolation_level(isolation)
            .with_topics(vec![FetchTopic::default().with_topic_id(topic).with_partitions(vec![requested])]);
        let response = client.ask(16, &request);
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.high_watermark, data.last_stable_offset), (7, 5));
        let batches = milena_records::Batches::new(data.records.as_ref().unwrap());
        let last = batches.map(|batch| batch.unwrap().header.last_offset()).last();
        assert_eq!(last, Some(end - 1), "isolation {isolation}");
    }
}

#[test]
fn leader_epoch_end_offsets() {
    let (mut broker, client, _) = broker_with_records();
    drop(client);
    broker.kill_and_restart();
    let mut client = broker.connect();
    let current = list(&mut client, NEWEST, 0, &[-1])[0].leader_epoch;
    assert!(current > 0, "a broker that restarts leads in a new epoch");
    for version in 2..=4 {
        let mut send = |epoch, known| {
            let requested =
                OffsetForLeaderPartition::default().with_leader_epoch(epoch).with_current_leader_epoch(known);
            let topic =
                OffsetForLeaderTopic::default().with_topic(name("t")).with_partitions(vec![requested]);
            let response =
                client.ask(version, &OffsetForLeaderEpochRequest::default().with_topics(vec![topic]));
            let response = &response.topics[0].partitions[0];
            (response.error_code, response.leader_epoch, response.end_offset)
        };
        assert_eq!(send(0, -1), (0, 0, 5));
        assert_eq!(send(current, current), (0, current, 5));
        assert_eq!(send(current + 1, -1), (0, -1, -1), "not known here");
        assert_eq!(send(0, 0).0, ResponseError::FencedLeaderEpoch.code());
        assert_eq!(send(0, current + 1).0, ResponseError::UnknownLeaderEpoch.code());
    }
}

/// Sends ListOffsets v0 and returns the error code and offsets.
fn list_before(client: &mut Client, time: i64, most: i32) -> (i16, Vec<i64>) {
    // A consumer asks for partition 0 of topic `t`.
    let mut body = vec![0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];
    body.put_i64(time);
    body.put_i32(most);
    let mut response =
        client.exchange(ApiKey::ListOffsets as i16, 0, &body).expect("the connection was closed");
    assert_eq!(response.split_to(15), body[4..19], "the same topic and partition");
    let (code, count) = (response.get_i16(), response.get_i32());
    let offsets = (0..count).map(|_| response.get_i64()).collect();
    assert!(response.is_empty());
    (code, offsets)
}

#[test]
fn version_0_returns_segment_base_offsets() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    assert_eq!(list_before(&mut client, -1, 1), (ResponseError::UnknownTopicOrPartition.code(), vec![]));
    let each_in_a_segment = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("segment.ms"))
        .with_value(Some(StrBytes::from_static_str("1")));
    let topic = CreatableTopic::default()
        .with_name(name("t"))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![each_in_a_segment]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
    let topic = client.ask(7, &request).topics[0].topic_id;
    assert_eq!(list_before(&mut client, -1, 9), (0, vec![0]), "an empty log");
    for times in [&[1_000, 1_001][..], &[2_000, 2_001], &[3_000]] {
        produce(&mut client, topic, 0, batch_at(times));
    }
    let mut reported = |time, most| {
        let (code, offsets) = list_before(&mut client, time, most);
        assert_eq!(code, 0, "{time}");
        offsets
    };
    assert_eq!(reported(-1, 9), [5, 4, 2, 0]);
    assert_eq!(reported(-1, 2), [5, 4]);
    assert_eq!(reported(-2, 9), [0]);
    assert_eq!(reported(i64::MAX, 9), [5, 4, 2, 0], "a time that is still to come");
    assert_eq!(reported(3_000, 9), [4, 2, 0]);
    assert_eq!(reported(2_999, 1), [2]);
    assert_eq!(reported(2_000, 9), [0], "a part of the second segment is newer");
    assert!(reported(1_000, 9).is_empty());
    assert!(reported(-1, 0).is_empty() && reported(-1, -1).is_empty());
    assert_eq!(list_before(&mut client, -3, 1).0, ResponseError::UnsupportedVersion.code());
}

#[test]
fn stale_leader_epoch_gets_the_current_epoch() {
    let (mut broker, client, topic) = broker_with_records();
    drop(client);
    broker.kill_and_restart();
    let mut client = broker.connect();
    let current = list(&mut client, NEWEST, 0, &[-1])[0].leader_epoch;
    for version in 12..=18 {
        let requested = FetchPartition::default().with_fetch_offset(2).with_current_leader_epoch(0);
        let fetch_topic = if version >= 13 {
            FetchTopic::default().with_topic_id(topic)
        } else {
            FetchTopic::default().with_topic(name("t"))
        };
        let request = FetchRequest::default()
            .with_session_epoch(-1)
            .with_topics(vec![fetch_topic.with_partitions(vec![requested])]);
        let response = client.ask(version, &request);
        let found = &response.responses[0].partitions[0];
        assert_eq!(found.error_code, ResponseError::FencedLeaderEpoch.code(), "version {version}");
        let reported = (found.current_leader.leader_id.0, found.current_leader.leader_epoch);
        let nodes: Vec<i32> = response.node_endpoints.iter().map(|node| node.node_id.0).collect();
        let expected = if version >= 16 { ((0, current), vec![0]) } else { ((-1, -1), vec![]) };
        assert_eq!((reported, nodes), expected, "version {version}");
    }
}
