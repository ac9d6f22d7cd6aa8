//! An EndTxn on an older connection than its transaction uses (KAFKA-17754). [`Producer`] opens a new connection
//! for each request.

use kafka_protocol::{
    ResponseError,
    messages::{AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, EndTxnResponse},
    protocol::Decodable,
};
use milena_test_support::wire::{Client, Process, create, three::PATIENT, wait_for};

use super::{
    ONE_PARTITION,
    client::{Producer, committed_offset, group_id, is_passing, transactional, until_committed},
};

const TOPIC: &str = "orders";

fn start() -> Process {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), TOPIC, 1);
    process
}

fn add_offsets(connection: &mut Client, producer: &Producer<'_>) {
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(transactional(producer.id))
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(group_id("group"));
    wait_for("the group is added", || match connection.ask(3, &request).error_code {
        0 => Ok(()),
        code => Err(code),
    });
}

/// Returns the error code of an EndTxn, or `None` if the broker closes the connection.
fn end(connection: &mut Client, producer: &Producer<'_>, version: i16, is_commit: bool) -> Option<i16> {
    let request = EndTxnRequest::default()
        .with_transactional_id(transactional(producer.id))
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.epoch)
        .with_committed(is_commit);
    wait_for("the coordinator is ready", || {
        let body = connection.ask_raw(version, &request);
        let code = body.map(|mut body| EndTxnResponse::decode(&mut body, version).unwrap().error_code);
        if code.is_some_and(is_passing) { Err(code) } else { Ok(code) }
    })
}

#[test]
fn delayed_request_does_not_decide_the_next_transaction() {
    let process = start();
    let mut producer = Producer::begin(&process, "one");
    for version in 0..=4 {
        let mut abandoned = producer.coordinator();
        producer.write(TOPIC, 0, "committed").unwrap();
        producer.end(true).unwrap();
        producer.write(TOPIC, 0, "aborted").unwrap();
        assert_eq!(end(&mut abandoned, &producer, version, true), None);
        producer.end(false).unwrap();
    }
    until_committed(&producer.cluster, TOPIC, 0, &["committed"; 5]);

    let mut abandoned = producer.coordinator();
    producer.commit_offset("group", TOPIC, 5).unwrap();
    // Another delayed request does not make its connection the newest.
    add_offsets(&mut abandoned, &producer);
    assert_eq!(end(&mut abandoned, &producer, 3, false), None);
    producer.end(true).unwrap();
    assert_eq!(committed_offset(&producer.cluster, "group", TOPIC), 5);
}

#[test]
fn older_connection_is_served_if_the_request_is_unambiguous() {
    let process = start();
    let mut producer = Producer::begin(&process, "one");
    let mut older = producer.coordinator();
    producer.add(TOPIC, 0).unwrap();
    producer.end(true).unwrap();
    assert_eq!(end(&mut older, &producer, 3, true), Some(0), "no transaction is open");
    add_offsets(&mut older, &producer);
    assert_eq!(end(&mut older, &producer, 3, true), Some(0), "the transaction uses only this connection");
    producer.add(TOPIC, 0).unwrap();
    assert_eq!(end(&mut older, &producer, 5, true), Some(0), "the epoch identifies the transaction");
}

#[test]
fn connections_of_a_fenced_producer_do_not_count() {
    let (process, code) = (start(), ResponseError::ProducerFenced.code());
    let fenced = Producer::begin(&process, "one");
    let (mut oldest, mut older) = (fenced.coordinator(), fenced.coordinator());
    fenced.add(TOPIC, 0).unwrap();
    let successor = Producer::begin(&process, "one");
    add_offsets(&mut older, &successor);
    assert_eq!(fenced.add(TOPIC, 0), Err(code));
    assert_eq!(end(&mut oldest, &fenced, 3, true), Some(code));
    assert_eq!(end(&mut older, &successor, 3, true), Some(0));
}

#[test]
fn connections_of_mirrors_do_not_count() {
    let process = start();
    let producer = Producer::begin(&process, "one");
    let (mut own, mut mirror) = (producer.coordinator(), producer.coordinator());
    let software = ApiVersionsRequest::default().with_client_software_name("milena".into());
    mirror.ask(3, &software.with_client_software_version("0.2.2".into()));
    add_offsets(&mut mirror, &producer);
    assert_eq!(end(&mut own, &producer, 3, true), Some(0));
    producer.add(TOPIC, 0).unwrap();
    assert_eq!(end(&mut mirror, &producer, 3, true), Some(0));
}

#[test]
fn connections_of_brokers_do_not_count() {
    let process = Process::start_several(3, &[&PATIENT[..], &ONE_PARTITION].concat());
    create(&mut process.connect(), TOPIC, 2);
    let mut producer = Producer::begin(&process, "one").newer();
    let mut own = producer.coordinator();
    // The leaders add these partitions, and at most one of them is the coordinator.
    producer.write(TOPIC, 0, "a").unwrap();
    producer.write(TOPIC, 1, "b").unwrap();
    assert_eq!(end(&mut own, &producer, 4, true), Some(0));
}
