//! A batch of a producer that the log does not know is refused only if an earlier batch has failed.

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeProducersRequest, ProduceRequest, describe_producers_request::TopicRequest,
        produce_request::*,
    },
};
use milena_records::BatchBuilder;
use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, batch, create, produce,
    three::{self, Three},
    until,
};

const PRODUCER_ID: i64 = 7;
const RETRY: Option<ResponseError> = Some(ResponseError::NotEnoughReplicas);
const TOO_LARGE_BYTES: usize = 2 << 20;

/// Sends one record. Its timestamp is so old that the producer expires at the next check.
fn send_sized(client: &mut Client, producer_id: i64, sequence: i32, bytes: usize) -> Option<ResponseError> {
    let mut batch = BatchBuilder::new(0).producer(producer_id, 0, sequence);
    batch.append(1, None, Some(&vec![0; bytes]), &[]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(three::name()).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    ResponseError::try_from_code(client.ask(9, &request).responses[0].partition_responses[0].error_code)
}

fn send(client: &mut Client, sequence: i32) -> Option<ResponseError> {
    send_sized(client, PRODUCER_ID, sequence, 1)
}

fn create_writable_topic(client: &mut Client) {
    let topic = create(client, &three::name(), 1);
    produce(client, topic, 0, batch(1));
}

fn wait_for_expiration(client: &mut Client) {
    let topic = TopicRequest::default().with_name(three::name()).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    until("the producer has expired", || {
        let partition = client.ask(0, &request).topics.remove(0).partitions.remove(0);
        partition.error_code == 0 && partition.active_producers.is_empty()
    });
}

#[test]
fn unknown_producer_continues_without_an_error() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create_writable_topic(&mut client);
    assert!(send_sized(&mut client, PRODUCER_ID + 1, 0, TOO_LARGE_BYTES).is_some());
    assert_eq!([5, 6].map(|sequence| send(&mut client, sequence)), [None; 2]);
}

#[test]
fn batches_do_not_overtake_a_batch_that_arrived_before_its_topic() {
    let broker = Process::start(&[]);
    assert_eq!(send(&mut broker.connect(), 0), Some(ResponseError::UnknownTopicOrPartition));
    let mut client = broker.connect();
    create_writable_topic(&mut client);
    assert_eq!([1, 2, 0, 1, 2].map(|sequence| send(&mut client, sequence)), [RETRY, RETRY, None, None, None]);
}

#[test]
fn batch_is_refused_until_the_producer_gives_up_on_the_failed_batch() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create_writable_topic(&mut client);
    for _ in 0..2 {
        let error = send_sized(&mut client, PRODUCER_ID, 5, TOO_LARGE_BYTES);
        assert_eq!(error, Some(ResponseError::MessageTooLarge));
        assert_eq!([6, 7].map(|sequence| send(&mut client, sequence)), [RETRY; 2]);
    }
    assert_eq!([6, 7].map(|sequence| send(&mut client, sequence)), [None; 2]);
}

#[test]
fn new_leader_remembers_only_the_failures_that_no_retry_has_resolved() {
    let three = Three::start_with(&["--config", "producer.id.expiration.check.interval.ms=1000"]);
    three.create(1);
    let old = three.leader(0);
    let followers = || (0..3).filter(|id| *id != old).map(|id| three.connect(id).unwrap());
    for mut follower in followers() {
        assert!(send(&mut follower, 0).is_some());
        assert!(send_sized(&mut follower, PRODUCER_ID + 1, 0, 1).is_some());
    }
    until("the retry succeeds", || send(&mut three.connect(old).unwrap(), 0).is_none());
    three.done(&["stop", &old.to_string()]);
    three.until("another broker leads", |partition| ![-1, old].contains(&partition.leader_id.0));
    let mut client = three.connect(three.leader(0)).unwrap();
    until("the new leader accepts writes", || send_sized(&mut client, PRODUCER_ID + 2, 0, 1).is_none());
    wait_for_expiration(&mut client);
    assert_eq!(send(&mut client, 1), None);
    assert_eq!(send_sized(&mut client, PRODUCER_ID + 1, 1, 1), RETRY);
}

#[test]
fn batches_do_not_overtake_a_batch_that_another_replica_rejected() {
    let three = Three::start_with(&[]);
    three.create(1);
    let id = three.leader(0);
    let [mut leader, mut follower] = [id, (id + 1) % 3].map(|id| three.connect(id).unwrap());
    let [healthy, gives_up] = [PRODUCER_ID + 1, PRODUCER_ID + 2];
    until("the leader accepts writes", || send_sized(&mut leader, PRODUCER_ID + 3, 0, 1).is_none());
    until("the follower knows the topic", || {
        send_sized(&mut follower, PRODUCER_ID + 4, 0, 1) == Some(ResponseError::NotLeaderOrFollower)
    });
    for producer_id in [PRODUCER_ID, gives_up] {
        assert_eq!(send_sized(&mut follower, producer_id, 0, 1), Some(ResponseError::NotLeaderOrFollower));
    }
    assert_eq!(send_sized(&mut leader, healthy, 5, 1), None);
    assert_eq!([1, 2, 0, 1, 2].map(|sequence| send(&mut leader, sequence)), [RETRY, RETRY, None, None, None]);
    assert_eq!([1, 1].map(|sequence| send_sized(&mut leader, gives_up, sequence, 1)), [RETRY, None]);
}
