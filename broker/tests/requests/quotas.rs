//! Client quotas: which requests each type throttles, for how long, and what their responses contain.

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, batch, create, name, until, wait_for};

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

use crate::fetch_waits::{request, sizes};

/// Sets the default user quotas.
pub(crate) fn limit(client: &mut Client, quotas: &[(&str, f64)]) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let op = |(key, value): &(&str, f64)| OpData::default().with_key(text(key)).with_value(*value);
    let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(None);
    let ops = quotas.iter().map(op).collect();
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(ops);
    let response = client.ask(1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

fn produce(client: &mut Client, topic: Uuid, records: Bytes) -> i32 {
    let data = PartitionProduceData::default().with_records(Some(records));
    let topic = TopicProduceData::default().with_topic_id(topic).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    let response = client.ask(13, &request);
    assert_eq!(
        response.responses[0].partition_responses[0].error_code, 0,
        "a throttled request still succeeds"
    );
    response.throttle_time_ms
}

fn fetch(client: &mut Client, topic: Uuid) -> i32 {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic_id(topic).with_partitions(vec![partition]);
    let request =
        FetchRequest::default().with_max_bytes(1 << 20).with_session_epoch(-1).with_topics(vec![topic]);
    let response = client.ask(16, &request);
    assert!(response.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
    response.throttle_time_ms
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
    let again = produce(&mut broker.connect(), topic, batch(500_000));
    assert!(again > 60_000, "byte rates have no maximum throttle time: {again}");
    // A batch that is larger than the burst is still delivered.
    let wait = fetch(&mut broker.connect(), topic);
    assert!(wait > 5_000, "{wait}");
}

#[test]
fn byte_rates_throttle_no_other_requests() {
    let broker = Process::start(&[]);
    let topic = create(&mut broker.connect(), "t", 1);
    limit(&mut broker.connect(), &[("producer_byte_rate", 10.0), ("consumer_byte_rate", 10.0)]);
    assert!(produce(&mut broker.connect(), topic, batch(100_000)) > 0);
    assert!(fetch(&mut broker.connect(), topic) > 0);
    let mut client = broker.connect();
    assert_eq!(client.ask(4, &HeartbeatRequest::default()).throttle_time_ms, 0);
    assert_eq!(client.ask(8, &OffsetCommitRequest::default()).throttle_time_ms, 0);
    assert_eq!(client.ask(12, &MetadataRequest::default()).throttle_time_ms, 0);
    until("throttled clients that disconnected are dropped", || broker.metric("milena_connections") == 1);

    let unlimited = 2_f64.powi(63);
    limit(&mut client, &[("producer_byte_rate", unlimited), ("request_percentage", unlimited)]);
    assert_eq!(produce(&mut client, topic, batch(100_000)), 0);
}

#[test]
fn fetch_is_limited_to_the_burst_and_then_empty() {
    let broker = Process::start(&[]);
    let topic = create(&mut broker.connect(), "t", 1);
    (0..20).for_each(|_| assert_eq!(produce(&mut broker.connect(), topic, batch(10_000)), 0));
    limit(&mut broker.connect(), &[("consumer_byte_rate", 5_500.0)]);
    let full = request(1, 1 << 20, 1 << 20).with_session_epoch(0);
    let first = broker.connect().ask(12, &full);
    assert_eq!((sizes(&first), first.throttle_time_ms), (vec![5], 0));

    let mut incremental = full.clone().with_session_id(first.session_id).with_topics(Vec::new());
    let mut next = || {
        incremental.session_epoch += 1;
        broker.connect().ask(12, &incremental)
    };
    let throttled = |response: FetchResponse| match response.throttle_time_ms {
        1..=11_000 => Ok((response.session_id, sizes(&response))),
        other => Err(other),
    };
    assert_eq!(wait_for("throttling", || throttled(next())), (first.session_id, vec![]));
    assert_eq!(wait_for("throttling", || throttled(broker.connect().ask(12, &full))), (0, vec![]));
    limit(&mut broker.connect(), &[("consumer_byte_rate", 100_000.0)]);
    incremental = incremental.with_min_bytes(1);
    incremental.session_epoch += 1;
    assert_eq!(sizes(&broker.connect().ask(12, &incremental)), [20], "the session still has the records");
}

#[test]
fn request_quota_throttles_every_api_for_at_most_1_second() {
    use kafka_protocol::protocol::{Message as _, Request as _};
    use milena_protocol::messages as all;

    let broker = Process::start(&[]);
    limit(&mut broker.connect(), &[("request_percentage", 1e-9)]);
    let mut apis = broker.connect().ask(0, &ApiVersionsRequest::default()).api_keys;
    until("ApiVersions is throttled", || {
        broker.connect().ask(2, &ApiVersionsRequest::default()).throttle_time_ms > 0
    });
    macro_rules! check {
        ($check:ident: $($request:ident)*) => {$(
            let api = apis.remove(apis.iter().position(|api| api.api_key == all::$request::KEY).unwrap());
            let known = all::$request::VERSIONS;
            for version in api.min_version.max(known.min)..=api.max_version.min(known.max) {
                // Decoding fails if the throttle time overwrites another field.
                let _response = broker.connect().ask(version, &all::$request::default());
                $check!(_response, version >= api.max_version.min(known.max).min(3), $request);
            }
        )*};
    }
    macro_rules! throttled {
        ($response:ident, $has_field:expr, $request:ident) => {
            assert!($response.throttle_time_ms == 1000 || !$has_field, stringify!($request))
        };
    }
    macro_rules! without_field {
        ($($any:tt)*) => {};
    }
    check! { throttled:
        FetchRequest ListOffsetsRequest MetadataRequest OffsetCommitRequest OffsetFetchRequest
        FindCoordinatorRequest JoinGroupRequest HeartbeatRequest LeaveGroupRequest SyncGroupRequest
        DescribeGroupsRequest ListGroupsRequest CreateTopicsRequest DeleteTopicsRequest DeleteRecordsRequest
        InitProducerIdRequest OffsetForLeaderEpochRequest AddPartitionsToTxnRequest AddOffsetsToTxnRequest
        EndTxnRequest TxnOffsetCommitRequest DescribeAclsRequest CreateAclsRequest DeleteAclsRequest
        DescribeConfigsRequest AlterConfigsRequest AlterReplicaLogDirsRequest DescribeLogDirsRequest
        CreatePartitionsRequest DeleteGroupsRequest ElectLeadersRequest IncrementalAlterConfigsRequest
        AlterPartitionReassignmentsRequest ListPartitionReassignmentsRequest DescribeClientQuotasRequest
        AlterClientQuotasRequest DescribeUserScramCredentialsRequest AlterUserScramCredentialsRequest
        OffsetDeleteRequest UpdateFeaturesRequest DescribeClusterRequest DescribeProducersRequest
        DescribeTransactionsRequest ListTransactionsRequest ConsumerGroupHeartbeatRequest
        ConsumerGroupDescribeRequest ListConfigResourcesRequest DescribeTopicPartitionsRequest
        CreateDelegationTokenRequest RenewDelegationTokenRequest ExpireDelegationTokenRequest
        DescribeDelegationTokenRequest UnregisterBrokerRequest AddRaftVoterRequest RemoveRaftVoterRequest
        ShareGroupHeartbeatRequest ShareGroupDescribeRequest DescribeShareGroupOffsetsRequest
        AlterShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest ShareFetchRequest ShareAcknowledgeRequest
        StreamsGroupHeartbeatRequest StreamsGroupDescribeRequest StreamsGroupTopologyDescriptionUpdateRequest
    }
    check! { without_field:
        SaslHandshakeRequest WriteTxnMarkersRequest SaslAuthenticateRequest DescribeQuorumRequest
        InitializeShareGroupStateRequest ReadShareGroupStateRequest WriteShareGroupStateRequest
        DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest
    }
    let left: Vec<_> = apis.iter().map(|api| api.api_key).collect();
    assert_eq!(left, [ApiKey::Produce as i16, ApiKey::ApiVersions as i16], "list new APIs above");
}

#[test]
fn excess_partition_creation_is_rejected() {
    let broker = Process::start(&[]);
    limit(&mut broker.connect(), &[("controller_mutation_rate", 0.001)]);
    let create = |version, topic, validate_only| {
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(5)
            .with_replication_factor(1);
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TEST_TIMEOUT_MS);
        let response = broker.connect().ask(version, &request.with_validate_only(validate_only));
        (response.topics[0].error_code, (response.throttle_time_ms + 500_000) / 1_000_000)
    };
    assert_eq!(create(7, "first", false), (0, 0), "the request that exceeds the burst is not throttled");
    for validate_only in [false, true] {
        assert_eq!(create(7, "second", validate_only), (ResponseError::ThrottlingQuotaExceeded.code(), 5));
    }
    assert_eq!(create(5, "second", false), (0, 10), "old versions are only delayed");
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name("automatic")));
    let response = broker.connect().ask(12, &MetadataRequest::default().with_topics(Some(vec![topic])));
    assert_eq!(
        (response.topics[0].error_code, response.throttle_time_ms),
        (ResponseError::UnknownTopicOrPartition.code(), 0)
    );
}

#[test]
fn ip_filter_cannot_be_combined_with_others() {
    let component = |kind| {
        let component = describe_client_quotas_request::ComponentData::default();
        component.with_entity_type(StrBytes::from_static_str(kind)).with_match_type(2).with_match(None)
    };
    let request =
        DescribeClientQuotasRequest::default().with_components(["ip", "user"].map(component).to_vec());
    assert_eq!(
        Process::start(&[]).connect().ask(1, &request).error_code,
        ResponseError::InvalidRequest.code()
    );
}

#[tokio::test]
async fn scan_continues_after_a_throttled_fetch() {
    let broker = Process::start(&[]);
    let topic = create(&mut broker.connect(), "t", 1);
    (0..12).for_each(|_| assert_eq!(produce(&mut broker.connect(), topic, batch(10_000)), 0));
    limit(&mut broker.connect(), &[("consumer_byte_rate", 11_000.0)]);
    let config = milena_admin::Config::new(&format!("127.0.0.1:{}", broker.port));
    let cluster = milena_admin::Cluster::connect(config).await.unwrap();
    let (topic, mut count) = (cluster.topic("t").await.unwrap(), 0);
    cluster
        .scan(&topic, vec![milena_admin::Span { partition: 0, from: 0, to: 12 }], |_| count += 1)
        .await
        .unwrap();
    assert_eq!(count, 12);
}
