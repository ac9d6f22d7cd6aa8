//! Producer state and transaction state have budgets that refuse only new producers and transactional ids.

use kafka_protocol::{
    ResponseError,
    messages::{add_partitions_to_txn_request::AddPartitionsToTxnTopic, produce_request::*, *},
};
use milena_records::BatchBuilder;
use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, batch, create, name, produce, until, wait_for,
};

use super::responses::text;

/// An eighth of the limit in `start`.
const BUDGET: u64 = 4 << 20;

fn start(args: &[&str]) -> Process {
    let args = [&["--config", "transaction.state.log.num.partitions=2"], args].concat();
    Process::start_with(&args, &[("MILENA_MEMORY_LIMIT", "32Mi")])
}

fn used(broker: &Process, budget: &str) -> u64 {
    broker.metric(&format!("milena_memory_used_bytes{{budget=\"{budget}\"}}"))
}

/// Returns a long id, so that a few hundred fill the budget.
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
    let topic = AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(0))
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    client.ask(3, &request).results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
}

/// Writes one batch with `sequence` for each of the producers.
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
fn new_transactional_ids_are_refused_and_known_ones_go_on() {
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

    broker.kill_and_restart();
    let mut client = broker.connect();
    let again = wait_for_init(&mut client, 0);
    until("all ids are loaded", || used(&broker, "transaction_state") >= BUDGET);
    assert_eq!((again.producer_id, again.producer_epoch), (first.producer_id, first.producer_epoch + 1));
    assert_eq!(add_partition(&mut client, &again), 0);
    assert_eq!(init(&mut client, accepted).error_code, ResponseError::CoordinatorNotAvailable.code());
}

#[test]
fn expired_transactional_ids_free_their_memory() {
    let broker = start(&["--config", "transactional.id.expiration.ms=1000"]);
    wait_for_init(&mut broker.connect(), 0);
    until("the id has expired", || used(&broker, "transaction_state") == 0);
}

#[test]
fn new_producers_are_refused_and_known_ones_stay_deduplicated() {
    const PRODUCERS: i64 = 12_000;
    let mut broker = start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "t", 1);
    let transactional = wait_for_init(&mut client, 0);
    let responses = write(&mut client, 0..PRODUCERS, 0);
    let accepted = responses.iter().take_while(|response| response.error_code == 0).count();
    assert!(accepted > 5_000, "{accepted}");
    assert_eq!(responses[accepted].error_code, ResponseError::NotEnoughReplicas.code());
    assert!(responses[accepted].error_message.as_ref().unwrap().contains("4 MiB"));
    assert!((BUDGET..BUDGET + 1024).contains(&used(&broker, "producer_state")));
    let retriable = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(add_partition(&mut client, &transactional), retriable, "its marker would add a producer");
    produce(&mut client, topic, 0, batch(10));

    broker.kill_and_restart();
    let mut client = broker.connect();
    until("the partition has a leader", || write(&mut client, 7..8, 0)[0].error_code == 0);
    assert_eq!(write(&mut client, 7..8, 0)[0].base_offset, 7, "a retry is recognized");
    assert_eq!(write(&mut client, 7..8, 1)[0].error_code, 0);
    assert_eq!(
        write(&mut client, PRODUCERS..PRODUCERS + 1, 0)[0].error_code,
        ResponseError::NotEnoughReplicas.code()
    );
}
