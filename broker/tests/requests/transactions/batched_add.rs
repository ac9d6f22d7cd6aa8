//! Tests a producer that sends the AddPartitionsToTxn versions that are meant for brokers, as the client
//! library `@platformatic/kafka` does. That library uses Produce v11 and EndTxn v4, so its producer epoch
//! stays the same between transactions.

use kafka_protocol::{
    ResponseError,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, ProducerId,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    },
};
use milena_test_support::wire::{Process, create, name};

use super::{
    ONE_PARTITION,
    client::{Cluster, Producer, call_with_retries, committed, transactional, until_committed},
};

const TOPIC: &str = "orders";

fn add(producer: &Producer<'_>, version: i16) -> Result<(), i16> {
    let topic = AddPartitionsToTxnTopic::default().with_name(name(TOPIC)).with_partitions(vec![0]);
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(transactional(producer.id))
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic]);
    let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
    let code = |response: &AddPartitionsToTxnResponse| match response.error_code {
        0 => response.results_by_transaction[0].topic_results[0].results_by_partition[0].partition_error_code,
        error => error,
    };
    call_with_retries("the partition is added", version, &request, || producer.coordinator(), code, drop)
}

fn write(producer: &mut Producer<'_>, add_version: i16, value: &str) {
    add(producer, add_version).unwrap();
    producer.produce(TOPIC, 0, value, 11).unwrap();
    producer.sequences[0] += 1;
}

fn end(producer: &Producer<'_>, is_commit: bool) {
    let request = EndTxnRequest::default()
        .with_transactional_id(transactional(producer.id))
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.epoch)
        .with_committed(is_commit);
    call_with_retries(
        "the transaction ends",
        4,
        &request,
        || producer.coordinator(),
        |response| response.error_code,
        drop,
    )
    .unwrap();
}

#[test]
fn batched_add_commits_aborts_and_fences_within_one_epoch() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), TOPIC, 1);
    let cluster = Cluster(&process);
    let mut producer = Producer::begin(&process, "one");
    write(&mut producer, 5, "a");
    assert!(committed(&cluster, TOPIC, 0).is_empty());
    end(&producer, true);
    write(&mut producer, 5, "aborted");
    end(&producer, false);
    write(&mut producer, 4, "b");
    end(&producer, true);
    until_committed(&cluster, TOPIC, 0, &["a", "b"]);

    write(&mut producer, 5, "fenced");
    let mut successor = Producer::begin(&process, "one");
    assert_eq!(add(&producer, 5), Err(ResponseError::ProducerFenced.code()));
    write(&mut successor, 5, "c");
    end(&successor, true);
    until_committed(&cluster, TOPIC, 0, &["a", "b", "c"]);
}
