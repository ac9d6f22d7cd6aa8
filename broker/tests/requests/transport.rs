//! Replication through object storage. Broker 0 is the leader, and brokers 1 and 2 are ingresses.

mod cluster;

use std::io::Write as _;

use kafka_protocol::{
    ResponseError,
    messages::{delete_records_request::*, list_offsets_request::*, offset_for_leader_epoch_request::*, *},
};
use milena_peers::transport::wire::Request;
use milena_records::BatchBuilder;
use milena_test_support::{
    skip::skip_without_loopback_range,
    wire::{TEST_TIMEOUT_MS, batch, name, until},
};

use crate::{
    transactions::client::{Producer, transactional},
    zones::{connect, running},
};
use cluster::{Zones, expect, fetch, leader, numbered, produce, request, send};

#[test]
fn metadata_names_the_replica_in_the_clients_zone() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    zones.create("plain", &[[0, 1, 2]], &[("milena.replication.transport", "direct")]);
    let (_, epoch) = leader(zones.local(0), "orders");
    // Zone 4 has no broker, and zone 5 is unknown.
    for (zone, ingress) in [(1, 0), (2, 1), (3, 2), (4, 0), (5, 0)] {
        for broker in 0..3 {
            assert_eq!(leader(connect(&zones.process, broker, zone), "orders"), (ingress, epoch));
        }
    }
    assert_eq!(leader(zones.local(1), "plain").0, 0);
    assert_eq!(leader(running("milena", zones.local(1)), "orders").0, 0);

    let mut mixed = request("plain", 0, batch(10));
    mixed.topic_data.extend(request("orders", 0, batch(10)).topic_data);
    for (broker, codes) in [(0, [0, 0]), (1, [ResponseError::NotLeaderOrFollower.code(), 0])] {
        let topics = zones.local(broker).ask(9, &mixed).responses;
        assert_eq!([0, 1].map(|topic| topics[topic].partition_responses[0].error_code), codes);
    }
}

#[test]
fn replicas_are_identical_and_no_record_crosses_a_zone() {
    if skip_without_loopback_range() {
        return;
    }
    let rewriting = [
        ("compression.type", "zstd"),
        ("message.timestamp.type", "LogAppendTime"),
        ("cleanup.policy", "compact"),
    ];
    for config in [&[][..], &rewriting] {
        let zones = Zones::start(config);
        for (broker, acks) in [(0, 1), (1, -1), (2, 0)] {
            let (mut client, first) = (zones.local(broker), i32::from(broker) * 100);
            send(&mut client, first..first + 100, acks);
            if acks != 0 {
                expect(&mut client, first..first + 100);
            }
        }
        zones.assert_replicas_have(300);
        let (direct, through_bucket) = zones.traffic();
        assert!(direct == 0 && through_bucket > 0, "{direct} {through_bucket}");
    }
}

#[test]
fn duplicate_and_rejected_batches_leave_no_reference_behind() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    let send = |broker, sequence| {
        let result = produce(
            &mut zones.local(broker),
            numbered(BatchBuilder::new(0).producer(7, 0, sequence), sequence),
        );
        (result.error_code, result.base_offset)
    };
    assert_eq!([send(1, 0), send(2, 0)], [(0, 0); 2]);
    assert_eq!(send(1, 5), (ResponseError::OutOfOrderSequenceNumber.code(), -1));
    assert_eq!(send(0, 1), (0, 1));
    zones.assert_replicas_have(2);
}

#[test]
fn unknown_producer_is_refused_only_behind_a_failed_batch() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    for broker in [0, 1] {
        let send = |producer_id: i64, sequence, bytes| {
            let mut batch = BatchBuilder::new(0).producer(producer_id + i64::from(broker), 0, sequence);
            batch.append(0, None, Some(&vec![0; bytes]), &[]).unwrap();
            produce(&mut zones.local(broker), batch.build().unwrap()).error_code
        };
        assert_eq!(send(10, 5, 1), 0);
        assert_eq!(send(20, 5, 2 << 20), ResponseError::MessageTooLarge.code());
        assert_eq!(
            [6, 5, 6].map(|sequence| send(20, sequence, 1)),
            [ResponseError::NotEnoughReplicas.code(), 0, 0]
        );
    }
}

#[test]
fn transaction_is_verified_and_survives_a_batch_that_overtakes() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    let producer = Producer::begin(&zones.process, "shop");
    let send = |broker, sequence| {
        let builder =
            BatchBuilder::new(0).producer(producer.producer_id, producer.epoch, sequence).transactional();
        let request = request("orders", 0, numbered(builder, sequence))
            .with_transactional_id(Some(transactional("shop")));
        zones.local(broker).ask(9, &request).responses[0].partition_responses[0].error_code
    };
    until("the partition is not in the transaction", || send(1, 0) == ResponseError::InvalidTxnState.code());
    producer.add("orders", 0).unwrap();
    until("the first batch is accepted", || send(1, 0) == 0);
    let (retry, fatal) =
        (ResponseError::NotEnoughReplicas.code(), ResponseError::OutOfOrderSequenceNumber.code());
    assert_eq!([send(2, 2), send(1, 1), send(2, 2)], [retry, 0, 0]);
    assert_eq!([send(2, 9), send(2, 9)], [retry, fatal]);
    zones.assert_replicas_have(3);
}

#[test]
fn batch_that_overtakes_the_first_of_its_epoch_can_be_retried() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    let mut producer = Producer::begin(&zones.process, "shop").newer();
    producer.write("orders", 0, "earlier").unwrap();
    producer.end(true).unwrap();
    producer.add("orders", 0).unwrap();
    let builder = BatchBuilder::new(0).producer(producer.producer_id, producer.epoch, 1).transactional();
    let request =
        request("orders", 0, numbered(builder, 1)).with_transactional_id(Some(transactional("shop")));
    let code = zones.local(1).ask(12, &request).responses[0].partition_responses[0].error_code;
    assert_eq!(code, ResponseError::NotEnoughReplicas.code());
}

#[test]
fn switching_the_transport_keeps_a_connections_order() {
    if skip_without_loopback_range() {
        return;
    }
    for broker in [0, 1] {
        let zones = Zones::start(&[]);
        let (mut client, mut sent) = (zones.local(broker), 0);
        for transport in ["direct", "object-storage"].repeat(3) {
            std::thread::scope(|scope| {
                let switch = scope.spawn(|| zones.set_transport(transport));
                let first = sent;
                while sent < first + 200 && (sent < first + 20 || !switch.is_finished()) {
                    send(&mut client, sent..sent + 1, -1);
                    sent += 1;
                    std::thread::sleep(std::time::Duration::from_millis(2));
                }
                expect(&mut client, first..sent);
            });
        }
        zones.assert_replicas_have(sent);
    }
}

#[test]
fn missing_bucket_causes_a_fallback_without_client_errors() {
    if skip_without_loopback_range() {
        return;
    }
    let (zones, mut sent) = (Zones::start(&[]), 0);
    let mut produce_everywhere = || {
        let before = zones.traffic().0;
        for mut client in [0, 1, 2].map(|broker| zones.local(broker)) {
            send(&mut client, sent..sent + 2, -1);
            expect(&mut client, sent..sent + 2);
            sent += 2;
        }
        zones.traffic().0 - before
    };
    assert_eq!(produce_everywhere(), 0);
    zones.move_bucket("bucket", "unmounted");
    assert!(produce_everywhere() > 0);
    assert_eq!(zones.process.metric("milena_transport_fallback"), 1);
    assert!(zones.process.metric("milena_transport_fallback_bytes_total") > 0);
    zones.move_bucket("unmounted", "bucket");
    until("the leader uses the bucket again", || zones.process.metric("milena_transport_fallback") == 0);
    until("all brokers use the bucket again", || produce_everywhere() == 0);
    zones.assert_replicas_have(sent);
}

#[test]
fn brokers_of_a_zone_share_their_reads() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start_with(6, "", "");
    zones.create("orders", &[[0, 4, 2], [1, 3, 5], [5, 0, 1]], &[]);
    // Broker 3 writes the objects of zone a, so broker 0 gets them from there.
    zones.create("shared", &[[0, 3, 1], [1, 3, 0]], &[]);
    let write = |topic, partition, broker| {
        let response = zones.local(broker).ask(9, &request(topic, partition, batch(10_000)));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    };
    [0, 1].into_iter().for_each(|partition| write("shared", partition, 3));
    assert_eq!(zones.process.metric("milena_transport_downloads_total"), 0);
    [(0, 4), (1, 5), (2, 0)]
        .repeat(5)
        .into_iter()
        .for_each(|(partition, broker)| write("orders", partition, broker));
    assert_eq!(zones.traffic().0, 0);
}

#[test]
fn ingress_responds_for_the_leader() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    let mut client = zones.local(1);
    send(&mut client, 0..5, -1);
    expect(&mut client, 0..5);

    let topic = ListOffsetsTopic::default().with_name(name("orders"));
    let topic = topic.with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)]);
    let latest = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    for version in [1, 10, 11] {
        assert_eq!(client.ask(version, &latest).topics[0].partitions[0].offset, 5);
    }

    let epoch = OffsetForLeaderPartition::default().with_leader_epoch(leader(zones.local(1), "orders").1);
    let topic = OffsetForLeaderTopic::default().with_topic(name("orders")).with_partitions(vec![epoch]);
    let response = client.ask(2, &OffsetForLeaderEpochRequest::default().with_topics(vec![topic]));
    assert_eq!(response.topics[0].partitions[0].end_offset, 5);

    assert_eq!(client.ask(2, &delete_before(3)).topics[0].partitions[0].low_watermark, 3);
    let out_of_range = ResponseError::OffsetOutOfRange.code();
    assert_eq!(
        [2, 3, 6].map(|offset| fetch(&mut client, offset).error_code),
        [out_of_range, 0, out_of_range]
    );
}

fn delete_before(offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(name("orders")).with_partitions(vec![partition]);
    DeleteRecordsRequest::default().with_timeout_ms(TEST_TIMEOUT_MS).with_topics(vec![topic])
}

#[test]
fn ingress_enforces_acls_and_quotas() {
    if skip_without_loopback_range() {
        return;
    }
    let user = "{apiVersion: milena.dev/v1alpha1, kind: KafkaUser, metadata: {name: anonymous}, spec: {cluster: demo, \
        userName: ANONYMOUS, quotas: {producerByteRate: 1000}, authorization: {acls: [\
            {resource: {type: topic, name: '*'}, operations: [All], host: 127.0.1.9}, \
            {resource: {type: topic, name: '*'}, operations: [Write], host: 127.0.2.9}]}}}";
    let zones = Zones::start_with(3, "authorization: {}", user);
    zones.create("orders", &[[0, 1, 2]], &[]);
    let denied = ResponseError::TopicAuthorizationFailed.code();
    assert_eq!(produce(&mut zones.local(2), batch(10)).error_code, denied);
    assert_eq!(zones.local(1).ask(2, &delete_before(0)).topics[0].partitions[0].error_code, denied);
    let response = zones.local(1).ask(9, &request("orders", 0, batch(500_000)));
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 0);
    assert!(response.throttle_time_ms > 0);
}

#[test]
fn ingress_grants_the_quota_of_each_leader() {
    if skip_without_loopback_range() {
        return;
    }
    let user = "{apiVersion: milena.dev/v1alpha1, kind: KafkaUser, metadata: {name: anonymous}, spec: {cluster: demo, \
        userName: ANONYMOUS, quotas: {producerByteRate: 1000}}}";
    let zones = Zones::start_with(3, "", user);
    zones.create("orders", &[[0, 1, 2], [1, 2, 0], [2, 0, 1]], &[]);
    let throttle = |partition, bytes| {
        zones.local(1).ask(9, &request("orders", partition, batch(bytes))).throttle_time_ms
    };
    assert_eq!([0, 1, 2].map(|partition| throttle(partition, 8_000)), [0; 3]);
    assert!(throttle(0, 500_000) > 0);
}

#[test]
fn ingress_grants_consumers_the_quota_of_each_leader() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start_with(3, "", "");
    zones.create("t", &[[0, 1, 2], [1, 2, 0], [2, 0, 1]], &[]);
    (0..3).for_each(|partition| drop(zones.local(1).ask(9, &request("t", partition, batch(10_000)))));
    let fetch = || zones.local(1).ask(12, &crate::fetch_waits::request(3, 30_000, 1 << 20));
    // Wait until the ingress has all records.
    fetch();
    crate::quotas::limit(&mut zones.local(1), &[("consumer_byte_rate", 1_100.0)]);
    let response = fetch();
    assert_eq!((crate::fetch_waits::sizes(&response), response.throttle_time_ms), (vec![1; 3], 0));
}

#[test]
fn request_with_a_short_timeout_skips_the_bucket() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[]);
    let request = request("orders", 0, numbered(BatchBuilder::new(0), 0));
    zones.local(0).ask(9, &request.with_acks(1).with_timeout_ms(0));
    zones.assert_replicas_have(1);
    assert_eq!(zones.process.metric("milena_transport_uploads_total"), 0);
}

#[test]
fn clients_cannot_open_a_link_or_put_invalid_records_in_the_bucket() {
    if skip_without_loopback_range() {
        return;
    }
    let zones = Zones::start(&[("cleanup.policy", "compact")]);
    let result = produce(&mut zones.local(0), batch(10));
    assert_eq!((result.error_code, result.record_errors.len()), (ResponseError::InvalidRecord.code(), 1));
    assert_eq!(zones.process.metric("milena_transport_uploads_total"), 0);

    let (mut client, open) = (zones.local(0), [&Request::OpenLink.encode()[..], &[0; 13]].concat());
    client.stream.write_all(&[&[0, 0, 0, 16], &open[..]].concat()).unwrap();
    assert_eq!(client.receive(), None);
}
