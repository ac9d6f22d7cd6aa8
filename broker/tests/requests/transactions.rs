//! Transactions are atomic for producers and consumers, including across broker failures.

mod batched_add;
pub(crate) mod client;
mod delayed_end;

use std::collections::BTreeSet;

use milena_test_support::wire::{
    Process, create, name,
    three::{self, PATIENT, Three},
    wait_for,
};

use client::{
    Cluster, Producer, TRANSACTION, committed, committed_offset, is_passing, read, transactional,
    until_committed,
};
use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest, InitProducerIdResponse,
        ListTransactionsRequest, ProducerId, WriteTxnMarkersRequest,
        write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
    protocol::{Decodable, Request, StrBytes},
};

const ONE_PARTITION: [&str; 4] =
    ["--config", "transaction.state.log.num.partitions=1", "--config", "offsets.topic.num.partitions=1"];

#[test]
fn only_committed_transactions_are_visible() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 2);
    let cluster = Cluster(&process);
    let mut producer = Producer::begin(&process, "one");
    producer.write("sample", 0, "a").unwrap();
    producer.write("sample", 1, "b").unwrap();
    producer.commit_offset("group", "sample", 5).unwrap();
    assert_eq!(committed(&cluster, "sample", 0), Vec::<String>::new());
    producer.end(true).unwrap();
    until_committed(&cluster, "sample", 0, &["a"]);
    until_committed(&cluster, "sample", 1, &["b"]);
    assert_eq!(committed_offset(&cluster, "group", "sample"), 5);

    producer.write("sample", 0, "never").unwrap();
    producer.commit_offset("group", "sample", 9).unwrap();
    producer.end(false).unwrap();
    producer.write("sample", 0, "c").unwrap();
    producer.end(true).unwrap();
    until_committed(&cluster, "sample", 0, &["a", "c"]);
    assert_eq!(committed_offset(&cluster, "group", "sample"), 5);
}

#[test]
fn the_first_write_makes_a_partition_part_of_a_transaction() {
    let process = Process::start_several(3, &PATIENT);
    create(&mut process.connect(), "sample", 2);
    let cluster = Cluster(&process);
    let mut producer = Producer::begin(&process, "one").newer();
    for round in 0..6 {
        let epoch = producer.epoch;
        producer.write("sample", 0, &format!("{round}")).unwrap();
        producer.write("sample", 0, "and").unwrap();
        producer.write("sample", 1, &format!("{round}")).unwrap();
        producer.commit_offset("group", "sample", round).unwrap();
        producer.end(round % 2 == 0).unwrap();
        assert_eq!(producer.epoch, epoch + 1, "each transaction bumps the epoch");
    }
    producer.end(false).unwrap();
    until_committed(&cluster, "sample", 0, &["0", "and", "2", "and", "4", "and"]);
    until_committed(&cluster, "sample", 1, &["0", "2", "4"]);
    assert_eq!(committed_offset(&cluster, "group", "sample"), 4);
}

#[test]
fn a_partition_that_is_not_part_of_a_transaction_refuses_its_records() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    // Simulate a client that skips AddPartitionsToTxn. If its records were accepted, the coordinator would
    // never write a commit or abort marker to this partition.
    let producer = Producer::begin(&process, "one");
    assert_eq!(producer.produce("sample", 0, "never", 9), Err(ResponseError::InvalidTxnState.code()));
    let nameless = Producer { id: "", ..producer };
    assert_eq!(nameless.produce("sample", 0, "never", 9), Err(ResponseError::InvalidTxnState.code()));
    until_committed(&Cluster(&process), "sample", 0, &[]);
}

/// After an abort, librdkafka reuses the aborted transaction's sequence numbers, as if its records had never
/// been sent. The broker must reject the new batches that have those numbers.
#[test]
fn reused_sequence_after_an_abort_is_rejected() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let mut producer = Producer::begin(&process, "one");
    producer.write("sample", 0, "aborted").unwrap();
    producer.end(false).unwrap();
    producer.sequences = [0; 2];
    let unknown = Err(ResponseError::UnknownProducerId.code());
    assert_eq!(producer.write("sample", 0, "lost"), unknown);
    producer.end(false).unwrap();
    let mut next = producer.go_on().unwrap();
    next.write("sample", 0, "committed").unwrap();
    next.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["committed"]);
}

/// librdkafka, which sends EndTxn v1, can ask for an abort after it has missed the response to a commit. With a
/// recoverable error, it would report a successful abort, and the application would write the records again.
#[test]
fn abort_after_a_commit_is_fatal() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let mut producer = Producer::begin(&process, "one");
    producer.write("sample", 0, "a").unwrap();
    producer.end(true).unwrap();
    let abort = EndTxnRequest::default()
        .with_transactional_id(transactional("one"))
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.epoch);
    for version in 0..=4 {
        let aborted = wait_for("the transaction markers are written", || {
            let code = producer.coordinator().ask(version, &abort).error_code;
            if is_passing(code) { Err(code) } else { Ok(code) }
        });
        assert_eq!(aborted, ResponseError::InvalidTxnState.code(), "version {version}");
    }
    let mut next = producer.go_on().unwrap();
    next.write("sample", 0, "b").unwrap();
    next.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a", "b"]);
}

#[test]
fn producer_retries_an_epoch_bump_after_a_broker_crash() {
    let mut process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let first = Producer::begin(&process, "one");
    let (id, epoch) = (first.producer_id, first.epoch);
    first.go_on().unwrap();
    process.kill_and_restart();
    let first = Producer {
        cluster: Cluster(&process),
        is_newer: false,
        id: "one",
        producer_id: id,
        epoch,
        sequences: [0; 2],
    };
    let mut next = first.go_on().unwrap();
    assert_eq!((next.producer_id, next.epoch), (id, epoch + 1));
    next.write("sample", 0, "a").unwrap();
    next.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a"]);
}

#[test]
fn transactions_survive_broker_restarts() {
    let three = Three::start();
    three.create(2);
    let cluster = Cluster(&three.process);
    let (older, newer) = (Producer::begin(&three.process, "older"), Producer::begin(&three.process, "newer"));
    let mut producers = [older, newer.newer()];
    let topic = three::name();
    let mut expected = Vec::new();
    for round in 0..6 {
        let broker = format!("{}", round % 3);
        for (index, producer) in producers.iter_mut().enumerate() {
            let value = format!("{index}-{round}");
            producer.write(&topic, 0, &value).unwrap();
            producer.write(&topic, 1, &value).unwrap();
            if index == 0 {
                three.done(&["stop", &broker]);
            }
            producer.end(round % 3 != 1).unwrap();
            expected.extend((round % 3 != 1).then_some(value));
        }
        three.done(&["start", &broker]);
        three.until("all replicas are in sync again", |partition| partition.isr_nodes.len() == 3);
    }
    expected.sort();
    for (partition, broker) in [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2)] {
        wait_for("all that is committed is read, from followers, too", || {
            let mut found = read(&topic, partition, &|| cluster.connect(broker).unwrap());
            found.sort();
            if found == expected { Ok(()) } else { Err(found) }
        });
    }
}

#[test]
fn the_next_producer_of_an_id_fences_the_last_one() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let mut first = Producer::begin(&process, "one");
    first.write("sample", 0, "never").unwrap();
    let mut second = Producer::begin(&process, "one");
    assert_eq!(second.producer_id, first.producer_id);
    assert_eq!(first.end(true), Err(ResponseError::ProducerFenced.code()));
    assert_eq!(first.write("sample", 0, "late"), Err(ResponseError::ProducerFenced.code()));
    second.write("sample", 0, "a").unwrap();
    second.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a"]);
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let too_long = Producer::begin_with(&process, "one", i32::MAX);
    assert_eq!(too_long.err(), Some(ResponseError::InvalidTransactionTimeout.code()));
    let mut slow = Producer::begin_with(&process, "one", 1).unwrap();
    // Ignore the result, because the 1 ms transaction timeout may expire before or after this write.
    let _ = slow.write("sample", 0, "never");
    let mut other = Producer::begin(&process, "two");
    other.write("sample", 0, "a").unwrap();
    other.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a"]);
    assert_eq!(slow.end(true), Err(ResponseError::ProducerFenced.code()));
}

#[test]
fn decided_transactions_complete_after_all_brokers_crash() {
    let args = [&PATIENT[..], &ONE_PARTITION].concat();
    let mut process = Process::start_several(3, &args);
    create(&mut process.connect(), "sample", 2);
    for round in 0..3 {
        let value = format!("{round}");
        let mut producer = Producer::begin(&process, "one");
        producer.write("sample", 0, &value).unwrap();
        producer.write("sample", 1, &value).unwrap();
        producer.commit_offset("group", "sample", round).unwrap();
        producer.end(true).unwrap();
        producer.write("sample", 0, "open").unwrap();
        // Kill the broker immediately, when most partitions do not have their transaction marker yet.
        process.kill_and_restart();
    }
    // Initializing a new producer aborts the previous one's open transaction.
    Producer::begin(&process, "one");
    let cluster = Cluster(&process);
    until_committed(&cluster, "sample", 0, &["0", "1", "2"]);
    until_committed(&cluster, "sample", 1, &["0", "1", "2"]);
    assert_eq!(committed_offset(&cluster, "group", "sample"), 2);
}

#[test]
fn transactions_are_listed_by_pattern_and_duration() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    Producer::begin(&process, "orders-1");
    Producer::begin(&process, "orders-2").add("sample", 0).unwrap();
    Producer::begin(&process, "payments").add("sample", 0).unwrap();
    let list = |pattern: &'static str, duration| {
        let pattern = Some(StrBytes::from_static_str(pattern));
        let request = ListTransactionsRequest::default()
            .with_transactional_id_pattern(pattern)
            .with_duration_filter(duration);
        let response = process.connect().ask(2, &request);
        let ids = response.transaction_states.iter().map(|one| one.transactional_id.to_string());
        (response.error_code, ids.collect::<BTreeSet<_>>())
    };
    let all = |ids: &[&str]| (0, ids.iter().map(|id| (*id).to_owned()).collect());
    assert_eq!(list("", -1), all(&["orders-1", "orders-2", "payments"]));
    assert_eq!(list("orders-.", -1), all(&["orders-1", "orders-2"]));
    assert_eq!(list("orders", -1), all(&[]), "the whole id has to match");
    assert_eq!(list("", 3_600_000), all(&[]));
    wait_for("the transaction has a nonzero duration", || {
        let found = list("orders-.", 0);
        if found == all(&["orders-2"]) { Ok(()) } else { Err(found) }
    });
    assert_eq!(list("orders-(", -1), (ResponseError::InvalidRegularExpression.code(), BTreeSet::new()));
}

/// After a restart, Flink commits a transaction with its saved producer ID and epoch. At that point Flink has
/// not negotiated API versions yet, so it uses the transaction protocol from before KIP-890.
#[test]
fn another_process_ends_a_transaction_by_the_older_protocol() {
    let process = Process::start(&ONE_PARTITION);
    create(&mut process.connect(), "sample", 1);
    let mut first = Producer::begin(&process, "one").newer();
    first.write("sample", 0, "a").unwrap();
    let mut resumed = Producer { cluster: Cluster(&process), is_newer: false, ..first };
    resumed.end(true).unwrap();
    // Commit again, as a producer does if the first EndTxn response was lost.
    resumed.end(true).unwrap();
    assert_eq!(resumed.end(false), Err(ResponseError::InvalidTxnState.code()));
    let mut next = Producer::begin(&process, "one").newer();
    next.write("sample", 0, "b").unwrap();
    next.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a", "b"]);
}

/// Sends InitProducerId v6 (KIP-939), which `kafka-protocol` lacks. Returns the producer or the error code.
fn init_in_two_phases<'a>(
    process: &'a Process,
    id: &'static str,
    keeps_transaction: bool,
) -> Result<Producer<'a>, i16> {
    let cluster = Cluster(process);
    let mut body = vec![u8::try_from(id.len() + 1).unwrap()];
    body.extend_from_slice(id.as_bytes());
    // Encode a transaction timeout of 1 ms, which two-phase commit must ignore, and -1 as the producer ID and
    // epoch.
    body.extend_from_slice(&[0, 0, 0, 1]);
    body.extend_from_slice(&[0xff; 10]);
    body.extend_from_slice(&[1, u8::from(keeps_transaction), 0]);
    wait_for("the producer is initialized", || {
        let mut client = cluster.coordinator(TRANSACTION, id);
        let mut response = client.exchange(InitProducerIdRequest::KEY, 6, &body).ok_or(0_i16)?;
        let response = InitProducerIdResponse::decode(&mut response, 6).unwrap();
        match response.error_code {
            0 => {
                let (producer_id, epoch) = (response.producer_id.0, response.producer_epoch);
                let cluster = Cluster(process);
                Ok(Ok(Producer { cluster, is_newer: true, id, producer_id, epoch, sequences: [0; 2] }))
            }
            passing if is_passing(passing) => Err(passing),
            other => Ok(Err(other)),
        }
    })
}

#[test]
fn two_phase_transaction_has_no_timeout() {
    let unstable = ["--config", "unstable.api.versions.enable=true"];
    let enabled = ["--config", "transaction.two.phase.commit.enable=true"];
    let process = Process::start(&[&ONE_PARTITION[..], &unstable, &enabled].concat());
    create(&mut process.connect(), "sample", 1);
    let mut producer = init_in_two_phases(&process, "one", false).unwrap();
    producer.write("sample", 0, "a").unwrap();
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional("one")]);
    let described = producer.coordinator().ask(0, &request).transaction_states[0].clone();
    assert_eq!((&*described.transaction_state, described.transaction_timeout_ms), ("Ongoing", i32::MAX));
    let kept = init_in_two_phases(&process, "one", true).err();
    assert_eq!(kept, Some(ResponseError::UnsupportedVersion.code()), "as Kafka 4.3 answers");
    producer.end(true).unwrap();
    until_committed(&Cluster(&process), "sample", 0, &["a"]);

    let process = Process::start(&[&ONE_PARTITION[..], &unstable].concat());
    let refused = init_in_two_phases(&process, "one", false).err();
    assert_eq!(refused, Some(ResponseError::TransactionalIdAuthorizationFailed.code()));
}

/// Sends the same requests as `kafka-transactions.sh abort`.
#[test]
fn admin_aborts_a_hanging_transaction() {
    let unchecked = ["--config", "transaction.partition.verification.enable=false"];
    let process = Process::start(&[&ONE_PARTITION[..], &unchecked].concat());
    create(&mut process.connect(), "sample", 1);
    let lost = Producer::begin(&process, "lost");
    lost.produce("sample", 0, "never", 9).unwrap();
    let mut producer = Producer::begin(&process, "one");
    producer.write("sample", 0, "a").unwrap();
    producer.end(true).unwrap();
    let cluster = Cluster(&process);
    assert_eq!(
        committed(&cluster, "sample", 0),
        Vec::<String>::new(),
        "the open transaction hides later records"
    );
    let topic = WritableTxnMarkerTopic::default().with_name(name("sample")).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(lost.producer_id))
        .with_producer_epoch(lost.epoch)
        .with_topics(vec![topic]);
    let response = process.connect().ask(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, 0);
    until_committed(&cluster, "sample", 0, &["a"]);
}
