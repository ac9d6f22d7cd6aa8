//! Producer, transaction and group state each have a memory budget. When a budget is full, new producers,
//! transactional IDs or groups are refused to the client that holds the most, and existing ones keep working.

use kafka_protocol::{
    ResponseError,
    messages::{
        add_partitions_to_txn_request::AddPartitionsToTxnTopic, offset_commit_request::*, produce_request::*,
        *,
    },
};
use milena_records::BatchBuilder;
use milena_test_support::{
    skip::skip_without,
    wire::{Client, Process, TEST_TIMEOUT_MS, batch, create, name, produce, until, wait_for},
};

use super::{
    conditions,
    limit::{LIMIT_KIB, peak_kib},
    responses::text,
};

/// Size in bytes of each memory budget for producer, transaction or group state: an eighth of the memory
/// limit that `start` sets.
const BUDGET: u64 = 4 << 20;

fn start(args: &[&str]) -> Process {
    let args = [&["--config", "transaction.state.log.num.partitions=2"], args].concat();
    Process::start_with(&args, &[("MILENA_MEMORY_LIMIT", "32Mi")])
}

fn bystander(broker: &Process) -> Client {
    let mut client = broker.connect();
    client.client_id = "bystander";
    client
}

fn used(broker: &Process, budget: &str) -> u64 {
    broker.metric(&format!("milena_memory_used_bytes{{budget=\"{budget}\"}}"))
}

/// Returns a long transactional ID, so that a few hundred of them fill the memory budget.
fn transactional_id(index: usize) -> TransactionalId {
    TransactionalId(text(format!("{index:010000}")))
}

fn init(client: &mut Client, index: usize) -> InitProducerIdResponse {
    let request = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id(index)));
    client.ask(4, &request.with_transaction_timeout_ms(600_000))
}

fn wait_for_init(client: &mut Client, index: usize) -> InitProducerIdResponse {
    wait_for("the transactional id is accepted", || {
        client.ask(3, &FindCoordinatorRequest::default().with_key_type(1).with_key(text("any")));
        let response = init(client, index);
        if response.error_code == 0 { Ok(response) } else { Err(response.error_code) }
    })
}

fn add_partition(client: &mut Client, producer: &InitProducerIdResponse) -> i16 {
    add_partition_as(client, transactional_id(0), producer)
}

fn add_partition_as(client: &mut Client, id: TransactionalId, producer: &InitProducerIdResponse) -> i16 {
    let topic = AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id)
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    client.ask(3, &request).results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
}

/// Produces one batch with the sequence number `sequence` for each producer ID in `producers`.
fn write(
    client: &mut Client,
    producers: std::ops::Range<i64>,
    sequence: i32,
) -> Vec<produce_response::PartitionProduceResponse> {
    let data = |id| {
        let mut batch = BatchBuilder::new(0).producer(id, 0, sequence);
        batch.append(milena_replicas::clock::now_ms(), None, Some(b"v"), &[]).unwrap();
        PartitionProduceData::default().with_records(Some(batch.build().unwrap()))
    };
    let topic =
        TopicProduceData::default().with_name(name("t")).with_partition_data(producers.map(data).collect());
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    client.ask(9, &request).responses.remove(0).partition_responses
}

#[test]
fn new_transactional_ids_are_refused_and_known_ones_keep_working() {
    let mut broker = start(&[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    let first = wait_for_init(&mut client, 0);
    let mut accepted = 1;
    while used(&broker, "transaction_state") < BUDGET {
        wait_for_init(&mut client, accepted);
        accepted += 1;
        assert!(accepted < 500, "ids are not counted");
    }
    assert_eq!(init(&mut client, accepted).error_code, ResponseError::CoordinatorNotAvailable.code());
    assert_eq!(broker.metric("milena_memory_refusals_total{budget=\"transaction_state\"}"), 1);
    assert_eq!(write(&mut client, 0..1, 0)[0].error_code, 0, "idempotent producers have their own budget");
    assert_eq!(init(&mut bystander(&broker), 1_000).error_code, 0);

    broker.kill_and_restart();
    let mut client = broker.connect();
    let again = wait_for_init(&mut client, 0);
    until("all ids are loaded", || used(&broker, "transaction_state") >= BUDGET);
    assert_eq!((again.producer_id, again.producer_epoch), (first.producer_id, first.producer_epoch + 1));
    assert_eq!(add_partition(&mut client, &again), 0);
    assert!(
        (accepted..accepted + 50).any(|index| init(&mut client, index).error_code != 0),
        "it is found again"
    );
    wait_for_init(&mut bystander(&broker), 1_001);
}

#[test]
fn expired_transactional_ids_free_their_memory() {
    let broker = start(&["--config", "transactional.id.expiration.ms=1000"]);
    wait_for_init(&mut broker.connect(), 0);
    until("the id has expired", || used(&broker, "transaction_state") == 0);
}

#[test]
fn new_producers_are_refused_and_known_ones_stay_deduplicated() {
    const PRODUCERS: i64 = 30_000;
    let mut broker = start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let transactional = wait_for_init(&mut client, 0);
    let responses: Vec<_> =
        (0..PRODUCERS).step_by(5_000).flat_map(|id| write(&mut client, id..id + 5_000, 0)).collect();
    let accepted = responses.iter().take_while(|response| response.error_code == 0).count();
    assert!(accepted > 20_000, "{accepted}");
    assert_eq!(responses[accepted].error_code, ResponseError::NotEnoughReplicas.code());
    assert!(responses[accepted].error_message.as_ref().unwrap().contains("4 MiB"));
    assert!((BUDGET..BUDGET + 1024).contains(&used(&broker, "producer_state")));
    let retriable = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(add_partition(&mut client, &transactional), retriable, "its marker would add a producer");
    produce(&mut client, topic, 0, batch(10));
    assert_eq!(write(&mut bystander(&broker), 90_000..90_001, 0)[0].error_code, 0);
    assert!(conditions(&mut client).contains(r#"The largest holder is client \"test\""#));

    broker.kill_and_restart();
    let mut client = broker.connect();
    until("the partition has a leader", || write(&mut client, 7..8, 0)[0].error_code == 0);
    assert_eq!(write(&mut client, 7..8, 0)[0].base_offset, 7, "a retry is recognized");
    assert_eq!(write(&mut client, 7..8, 1)[0].error_code, 0);
    assert_eq!(
        write(&mut client, PRODUCERS..PRODUCERS + 3_000, 0)[2_999].error_code,
        ResponseError::NotEnoughReplicas.code()
    );
    assert_eq!(write(&mut bystander(&broker), 90_001..90_002, 0)[0].error_code, 0);
}

/// Produces one batch to each of the first `partitions` partitions, and returns the number of refused batches.
fn count_refused(client: &mut Client, topic: &str, producer_id: i64, partitions: i32) -> usize {
    produce_errors(client, 9, topic, producer_id, partitions).len()
}

fn produce_errors(
    client: &mut Client,
    version: i16,
    topic: &str,
    producer_id: i64,
    partitions: i32,
) -> Vec<i16> {
    let mut batch = BatchBuilder::new(0).producer(producer_id, 0, 0);
    batch.append(milena_replicas::clock::now_ms(), None, Some(b"v"), &[]).unwrap();
    let mut batch = batch.build().unwrap().to_vec();
    // Like KafkaJS, send the leader epoch 0.
    batch[12..16].fill(0);
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let data = (0..partitions).map(|index| data.clone().with_index(index)).collect();
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(data);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    let responses = client.ask(version, &request).responses.remove(0).partition_responses;
    responses.iter().map(|response| response.error_code).filter(|code| *code != 0).collect()
}

#[test]
fn pods_with_changing_client_ids_are_refused_and_other_topics_stay_writable() {
    let broker = start(&[]);
    let mut client = broker.connect();
    for topic in ["events", "orders"] {
        create(&mut client, topic, 50);
        until("all partitions have leaders", || count_refused(&mut client, topic, 0, 50) == 0);
    }
    assert_eq!(count_refused(&mut client, "events", 1, 10), 0);
    let refused = (2..2_000_i64).find_map(|pod| {
        let suffix: String = pod.to_string().bytes().map(|digit| char::from(digit - b'0' + b'm')).collect();
        client = broker.connect();
        client.client_id = format!("importer-{suffix}").leak();
        Some(count_refused(&mut client, "events", pod, 50)).filter(|refused| *refused == 50)
    });
    assert_eq!(count_refused(&mut bystander(&broker), "orders", 9_000, 50), 0);
    assert_eq!(refused, Some(50));
    assert_eq!(count_refused(&mut client, "events", 1, 11), 1, "the producer is new to one partition");
    let like_kafkajs = produce_errors(&mut client, 7, "events", 1, 11);
    assert_eq!(like_kafkajs, [ResponseError::PolicyViolation.code(); 11]);
    assert_eq!(count_refused(&mut client, "events", 1, 10), 0);
}

/// Commits offsets with 4,000 bytes of metadata for 10 partitions, and returns the error code.
fn commit(client: &mut Client, group: usize) -> i16 {
    let partition = |index| {
        let metadata = Some(text("m".repeat(4_000)));
        OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_metadata(metadata)
    };
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions((0..10).map(partition).collect());
    let request = OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);
    client.ask(8, &request.with_generation_id_or_member_epoch(-1)).topics[0].partitions[0].error_code
}

fn group_id(index: usize) -> GroupId {
    GroupId(text(format!("group-{index}")))
}

fn join(client: &mut Client, group: usize) -> i16 {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    client.ask(1, &request).error_code
}

#[test]
fn new_groups_are_refused_and_existing_groups_keep_working() {
    let mut broker = start(&["--config", "offsets.topic.num.partitions=1"]);
    let mut client = broker.connect();
    create(&mut client, "t", 10);
    until("the coordinator serves", || {
        client.ask(3, &FindCoordinatorRequest::default().with_key(text("any")));
        commit(&mut client, 0) == 0
    });
    let mut groups = 1;
    while used(&broker, "group_state") < BUDGET {
        assert_eq!(commit(&mut client, groups), 0);
        groups += 1;
        assert!(groups < 110, "offsets are not counted");
    }
    let refused = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!((commit(&mut client, groups), join(&mut client, groups)), (refused, refused));
    assert_eq!(broker.metric("milena_memory_refusals_total{budget=\"group_state\"}"), 2);
    assert_eq!(commit(&mut bystander(&broker), 1_000), 0);
    let full = used(&broker, "group_state");
    assert_eq!((commit(&mut client, 0), used(&broker, "group_state")), (0, full));
    wait_for_init(&mut client, 0);

    broker.kill_and_restart();
    let mut client = broker.connect();
    until("the groups are loaded", || used(&broker, "group_state") == full);
    until("a member joins an existing group", || join(&mut client, 0) == 0);
    assert!(used(&broker, "group_state") > full, "members are not counted");
    client.ask(2, &DeleteGroupsRequest::default().with_groups_names((1..4).map(group_id).collect()));
    assert!(used(&broker, "group_state") < BUDGET, "deleted groups free their memory");
    assert_eq!(commit(&mut client, groups), 0);
}

/// A transactional ID with an open transaction takes several times the memory of an idle ID.
#[test]
#[ignore = "takes minutes"]
fn sixty_thousand_transactional_ids_stay_within_128_mib() {
    if skip_without("/proc") {
        return;
    }
    for opens_transaction in [false, true] {
        let broker = &Process::start(&["--memory-limit", "128Mi"]);
        let mut client = broker.connect();
        create(&mut client, "t", 1);
        wait_for_init(&mut client, 0);
        let mut accepted = 0;
        for index in 0..60_000 {
            let id = TransactionalId(text(format!("application-{index}")));
            let request = InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
            let producer = client.ask(4, &request.with_transaction_timeout_ms(600_000));
            if producer.error_code != 0 {
                assert_eq!(producer.error_code, ResponseError::CoordinatorNotAvailable.code());
                continue;
            }
            accepted += 1;
            if opens_transaction {
                assert_eq!(add_partition_as(&mut client, id, &producer), 0);
            }
        }
        println!("{accepted} ids accepted, {} KiB at most", peak_kib(broker));
        assert!(accepted > 5_000 && peak_kib(broker) < LIMIT_KIB / 2);
    }
}
