//! A small request can ask for a huge response by naming the same item many times. Such requests are
//! rejected, and the same requests without the repetition are served.

use bytes::Bytes;
use kafka_protocol::{ResponseError, protocol::Request};
use milena_protocol::{StrBytes, messages::*};
use milena_test_support::{
    skip::skip_without,
    wire::{Client, Process, create, name, wait_for},
};

use super::limit::{LIMIT_KIB, peak_kib, start};

const TOO_LARGE: i16 = ResponseError::MessageTooLarge.code();
const REPEATS: usize = 30_000;

pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Repeats a group request until the coordinator is loaded.
fn call_coordinator<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    wait_for("the coordinator accepts the request", || {
        client.ask(3, &FindCoordinatorRequest::default().with_key(text("g")));
        let response = client.ask(version, request);
        if code(&response) == 0 { Ok(response) } else { Err(code(&response)) }
    })
}

fn assert_within_limit(broker: &Process, refusals: u64) {
    println!("peak: {} KiB", peak_kib(broker));
    assert!(peak_kib(broker) < LIMIT_KIB);
    assert_eq!(broker.metric("milena_memory_refusals_total{budget=\"requests\"}"), refusals);
    assert_eq!(broker.metric("milena_memory_used_bytes{budget=\"requests\"}"), 0);
}

#[test]
fn a_large_streams_group_named_many_times_is_refused() {
    if skip_without("/proc") {
        return;
    }
    use streams_group_heartbeat_request::{KeyValue, Subtopology, Topology};
    let broker = start();
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    let subtopology =
        Subtopology { subtopology_id: text("0"), source_topics: vec![text("t")], ..Default::default() };
    let tag = |key: i32| KeyValue { key: text(key.to_string()), value: text("v".repeat(100)) };
    let join = StreamsGroupHeartbeatRequest {
        group_id: text("g"),
        member_id: text("member"),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(text("process")),
        client_tags: Some((0..200).map(tag).collect()),
        ..Default::default()
    };
    call_coordinator(&mut client, 0, &join, |response| response.error_code);
    let describe =
        |times| StreamsGroupDescribeRequest { group_ids: vec![text("g"); times], ..Default::default() };

    let groups = client.ask(0, &describe(REPEATS)).groups;
    assert_eq!((groups.len(), groups[0].error_code), (1, TOO_LARGE));
    assert!(groups[0].error_message.as_ref().unwrap().contains("32 MiB"), "{groups:?}");

    let groups = client.ask(0, &describe(2)).groups;
    assert!(groups.len() == 2 && groups.iter().all(|group| group.members[0].client_tags.len() == 200));
    assert_within_limit(&broker, 1);
}

#[test]
fn large_groups_of_other_kinds_named_many_times_are_refused() {
    if skip_without("/proc") {
        return;
    }
    let broker = start();
    let mut client = broker.connect();
    let topics = || (0..1_000).map(|index| text(format!("{index:0100}")));
    let repeated = |group: &str| vec![GroupId(text(group)); REPEATS];

    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("n")))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(topics().map(TopicName).collect()))
        .with_topic_partitions(Some(Vec::new()));
    call_coordinator(&mut client, 1, &join, |response| response.error_code);
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(repeated("n"));
    assert_eq!(client.ask(1, &request).groups[0].error_code, TOO_LARGE);

    let join = ShareGroupHeartbeatRequest {
        group_id: text("s"),
        member_id: text("member"),
        subscribed_topic_names: Some(topics().collect()),
        ..Default::default()
    };
    call_coordinator(&mut client, 1, &join, |response| response.error_code);
    let request = ShareGroupDescribeRequest { group_ids: vec![text("s"); REPEATS], ..Default::default() };
    assert_eq!(client.ask(1, &request).groups[0].error_code, TOO_LARGE);

    let protocol = join_group_request::JoinGroupRequestProtocol::default()
        .with_name(text("p"))
        .with_metadata(Bytes::from(vec![0; 300_000]));
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("c")))
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("test"))
        .with_protocols(vec![protocol]);
    let joined = call_coordinator(&mut client, 3, &join, |response| response.error_code);
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text("c")))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id);
    assert_eq!(client.ask(3, &sync).error_code, 0);
    for version in [0, 6] {
        let request = DescribeGroupsRequest::default().with_groups(repeated("c"));
        assert_eq!(client.ask(version, &request).groups[0].error_code, TOO_LARGE);
    }
    assert_within_limit(&broker, 4);
}

#[test]
fn repeated_offsets_are_bounded() {
    if skip_without("/proc") {
        return;
    }
    use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    use offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
    let broker = start();
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    let offset =
        OffsetCommitRequestPartition::default().with_committed_metadata(Some(text("m".repeat(4_000))));
    let topic = OffsetCommitRequestTopic::default().with_name(name("t")).with_partitions(vec![offset]);
    let commit = OffsetCommitRequest::default().with_group_id(GroupId(text("g"))).with_topics(vec![topic]);
    call_coordinator(&mut client, 8, &commit, |response| response.topics[0].partitions[0].error_code);
    let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g")));

    let request = OffsetFetchRequest::default().with_groups(vec![group.clone().with_topics(None); REPEATS]);
    assert_eq!(client.ask(8, &request).groups[0].error_code, TOO_LARGE);

    let topic =
        OffsetFetchRequestTopics::default().with_name(name("t")).with_partition_indexes(vec![0; REPEATS]);
    let request = OffsetFetchRequest::default().with_groups(vec![group.with_topics(Some(vec![topic]))]);
    assert_eq!(client.ask(8, &request).groups[0].topics[0].partitions.len(), 1);
    assert_within_limit(&broker, 1);
}

#[test]
fn repeated_topics_and_resources_are_bounded() {
    if skip_without("/proc") {
        return;
    }
    let broker = start();
    let mut client = broker.connect();
    create(&mut client, "t", 100);

    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name("t")));
    let topics = client.ask(12, &MetadataRequest::default().with_topics(Some(vec![topic; REPEATS]))).topics;
    assert_eq!((topics.len(), topics[0].partitions.len()), (1, 100));

    let resource = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"));
    let describe = |keys, times| {
        DescribeConfigsRequest::default()
            .with_resources(vec![resource.clone().with_configuration_keys(keys); times])
    };
    for keys in [None, Some(vec![text("retention.ms")])] {
        assert_eq!(client.ask(4, &describe(keys, REPEATS)).results[0].error_code, TOO_LARGE);
    }
    assert!(client.ask(4, &describe(None, 2_000)).results.iter().all(|result| result.error_code == 0));

    let topic = |index: usize| {
        let topic = create_topics_request::CreatableTopic::default().with_name(name(&format!("t{index}")));
        topic.with_num_partitions(1).with_replication_factor(1)
    };
    let validate = |count| {
        CreateTopicsRequest::default().with_topics((0..count).map(topic).collect()).with_validate_only(true)
    };
    assert!(client.ask(7, &validate(REPEATS)).topics.iter().all(|topic| topic.error_code == TOO_LARGE));
    assert!(client.ask(7, &validate(1_500)).topics.iter().all(|topic| topic.error_code == 0));
    assert_within_limit(&broker, 3);
}

#[test]
fn requests_with_too_many_entries_close_their_connection() {
    if skip_without("/proc") {
        return;
    }
    let broker = start();
    create(&mut broker.connect(), "t", 1);

    let keys = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(""); 250_000]);
    assert!(broker.connect().ask_raw(4, &keys).is_none());

    // The response would be huge if the error message of each of these partitions repeated the long topic
    // name.
    let topic = elect_leaders_request::TopicPartitions::default()
        .with_topic(name(&"x".repeat(30_000)))
        .with_partitions((0..20_000).collect());
    assert!(
        broker
            .connect()
            .ask_raw(2, &ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])))
            .is_none()
    );

    let partitions = vec![produce_request::PartitionProduceData::default(); 250_000];
    let topic =
        produce_request::TopicProduceData::default().with_name(name("t")).with_partition_data(partitions);
    assert!(
        broker
            .connect()
            .ask_raw(9, &ProduceRequest::default().with_acks(1).with_topic_data(vec![topic]))
            .is_none()
    );

    let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("t"); 70_000]);
    assert!(broker.connect().ask_raw(5, &delete).is_none());
    assert_eq!(broker.connect().ask(12, &MetadataRequest::default().with_topics(None)).topics.len(), 1);
    assert_within_limit(&broker, 4);
}
