//! Requests that pass some permission checks and fail others must change nothing.

use kafka_protocol::messages::{
    alter_share_group_offsets_request::*, produce_request::*, txn_offset_commit_request::*,
};
use milena_records::BatchBuilder;
use milena_test_support::{skip::skip_without_loopback_range, wire::TEST_TIMEOUT_MS};

use super::*;
use crate::transactions::client::{Producer, group_id, transactional};

const TRANSACTIONAL_ID: i8 = 5;

#[test]
fn denied_requests_open_no_transaction_and_create_no_group() {
    if skip_without_loopback_range() {
        return;
    }
    let guarded = Guarded::start();
    let Some(process) = &guarded._process else { return };
    let (mut admin, mut client) = (guarded.connect(ADMIN_HOST), guarded.connect(RESTRICTED_HOST));
    let [open, secret] = ["open", "secret"].map(|name| topic(&mut admin, name).0);
    let granted = [(TOPIC, open.as_str()), (GROUP, "*"), (TRANSACTIONAL_ID, "own")];
    guarded.allow(&granted.map(|(kind, name)| acl(kind, name, LITERAL, ALL, &RESTRICTED_HOST.to_string())));
    assert_eq!(commit(&mut client, "readers", &open), 0);
    let [own, foreign] = ["own", "foreign"].map(|id| Producer::begin(process, id));
    let denied = ResponseError::TopicAuthorizationFailed;

    for (producer, topic, acks, error) in [
        (&foreign, &open, -1, ResponseError::TransactionalIdAuthorizationFailed),
        (&own, &secret, -1, denied),
        (&own, &open, 2, ResponseError::InvalidRequiredAcks),
    ] {
        let mut batch =
            BatchBuilder::new(0).producer(producer.producer_id, producer.epoch, 0).transactional();
        batch.append(1_000, None, None, &[]).unwrap();
        let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
        let request = ProduceRequest::default()
            .with_transactional_id(Some(transactional(producer.id)))
            .with_acks(acks)
            .with_timeout_ms(TEST_TIMEOUT_MS)
            .with_topic_data(vec![
                TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]),
            ]);
        assert_eq!(client.ask(12, &request).responses[0].partition_responses[0].error_code, error.code());
    }

    let offsets = TxnOffsetCommitRequestTopic::default().with_name(name(&secret));
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(transactional(own.id))
        .with_group_id(group_id("readers"))
        .with_producer_id(ProducerId(own.producer_id))
        .with_producer_epoch(own.epoch)
        .with_topics(vec![offsets.with_partitions(vec![Default::default()])]);
    assert_eq!(client.ask(5, &request).topics[0].partitions[0].error_code, denied.code());

    let offsets = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(name(&secret));
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group_id("workers"))
        .with_topics(vec![offsets.with_partitions(vec![Default::default()])]);
    assert_eq!(client.ask(0, &request).responses[0].partitions[0].error_code, denied.code());

    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids([own.id, foreign.id].map(transactional).into());
    for transaction in admin.ask(0, &request).transaction_states {
        assert_eq!(&*transaction.transaction_state, "Empty", "{transaction:?}");
    }
    assert!(
        admin
            .ask(5, &ListGroupsRequest::default())
            .groups
            .iter()
            .all(|group| group.group_id != group_id("workers"))
    );
}
