//! Quotas: a client over its byte rate is served and throttled, and one over its partition mutation rate is
//! rejected.

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, batch, create, name};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        alter_client_quotas_request::*, create_topics_request::CreatableTopic, fetch_request::*,
        produce_request::*, *,
    },
    protocol::StrBytes,
};
use uuid::Uuid;

/// Sets the default user quotas.
fn limit(client: &mut Client, quotas: &[(&str, f64)]) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let op = |(key, value): &(&str, f64)| OpData::default().with_key(text(key)).with_value(*value);
    let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(None);
    let ops = quotas.iter().map(op).collect();
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(ops);
    let answer = client.ask(1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    assert_eq!(answer.entries[0].error_code, 0, "{answer:?}");
}

fn produce(client: &mut Client, topic: Uuid, records: Bytes) -> i32 {
    let data = PartitionProduceData::default().with_records(Some(records));
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    let answer = client.ask(13, &request);
    assert_eq!(
        answer.responses[0].partition_responses[0].error_code, 0,
        "a throttled request still succeeds"
    );
    answer.throttle_time_ms
}

fn fetch(client: &mut Client, topic: Uuid) -> i32 {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic_id(topic).with_partitions(vec![partition]);
    let request =
        FetchRequest::default().with_max_bytes(1 << 20).with_session_epoch(-1).with_topics(vec![topic]);
    let answer = client.ask(16, &request);
    assert!(answer.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
    answer.throttle_time_ms
}

#[test]
fn client_over_quota_is_throttled() {
    let broker = Process::start(&[]);
    let topic = create(&mut broker.connect(), "t", 1);
    assert_eq!(produce(&mut broker.connect(), topic, batch(100_000)), 0);
    assert_eq!(fetch(&mut broker.connect(), topic), 0);
    limit(&mut broker.connect(), &[("producer_byte_rate", 5_000.0), ("consumer_byte_rate", 5_000.0)]);

    // The burst allowance is 10 seconds of quota. The throttle time is the excess divided by the rate.
    let wait = produce(&mut broker.connect(), topic, batch(100_000));
    assert!((5_000..20_000).contains(&wait), "{wait}");
    let again = produce(&mut broker.connect(), topic, batch(50_000));
    assert!(again > wait, "reconnecting must not reset the quota: {again} after {wait}");
    let wait = fetch(&mut broker.connect(), topic);
    assert!(wait > 5_000, "{wait}");
}

#[test]
fn excess_partition_creation_is_rejected() {
    let broker = Process::start(&[]);
    limit(&mut broker.connect(), &[("controller_mutation_rate", 0.5)]);
    // This request exceeds the burst but succeeds, because usage is recorded afterward.
    create(&mut broker.connect(), "many", 100);
    let asked =
        CreatableTopic::default().with_name(name("more")).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![asked]).with_timeout_ms(TEST_TIMEOUT_MS);
    let answer = broker.connect().ask(7, &request);
    assert_eq!(answer.topics[0].error_code, ResponseError::ThrottlingQuotaExceeded.code());
    assert!(answer.throttle_time_ms > 0);
}
