//! Consumer protocol groups (KIP-848), as seen by members, admin tools, and classic clients.

use milena_test_support::wire::{Client, Process, create, name, wait_for};

use kafka_protocol::{
    ResponseError,
    messages::{
        consumer_group_heartbeat_request::TopicPartitions, offset_commit_request::*, offset_fetch_request::*,
        *,
    },
    protocol::StrBytes,
};
use uuid::Uuid;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn group() -> GroupId {
    GroupId(text("group"))
}

/// Builds the first heartbeat of a member that subscribes to the topic.
pub(crate) fn joining(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("sample")]))
        .with_topic_partitions(Some(Vec::new()))
}

/// Sends a heartbeat, retrying while the coordinator is loading.
pub(crate) fn beat(
    client: &mut Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    wait_for("the group has a coordinator", || {
        let key = FindCoordinatorRequest::default().with_key(group().0);
        client.ask(3, &key);
        let response = client.ask(1, request);
        match ResponseError::try_from_code(response.error_code) {
            Some(
                ResponseError::NotCoordinator
                | ResponseError::CoordinatorNotAvailable
                | ResponseError::CoordinatorLoadInProgress,
            ) => Err(response.error_code),
            _ => Ok(response),
        }
    })
}

/// Lists groups, retrying until all of the broker's coordinators are loaded.
pub(crate) fn list_groups(
    client: &mut Client,
    version: i16,
    request: &ListGroupsRequest,
) -> ListGroupsResponse {
    wait_for("all coordinators are loaded", || match client.ask(version, request) {
        response if response.error_code == ResponseError::CoordinatorLoadInProgress.code() => Err("loading"),
        response => Ok(response),
    })
}

fn partitions(response: &ConsumerGroupHeartbeatResponse) -> Vec<i32> {
    let topics = &response.assignment.as_ref().expect("an assignment").topic_partitions;
    topics.iter().flat_map(|topic| topic.partitions.clone()).collect()
}

fn commit(client: &mut Client, version: i16, member: &str, epoch: i32) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(3);
    let topic =
        OffsetCommitRequestTopic::default().with_name(name("sample")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_member_id(text(member))
        .with_generation_id_or_member_epoch(epoch)
        .with_topics(vec![topic]);
    client.ask(version, &request).topics[0].partitions[0].error_code
}

fn fetch(client: &mut Client, member: Option<&str>, epoch: i32) -> (i16, i64) {
    let topic = OffsetFetchRequestTopics::default().with_name(name("sample")).with_partition_indexes(vec![0]);
    let requested = OffsetFetchRequestGroup::default()
        .with_group_id(group())
        .with_member_id(member.map(text))
        .with_member_epoch(epoch)
        .with_topics(Some(vec![topic]));
    let response =
        client.ask(9, &OffsetFetchRequest::default().with_groups(vec![requested])).groups[0].clone();
    let offset = response.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset);
    (response.error_code, offset)
}

fn describe(client: &mut Client) -> consumer_group_describe_response::DescribedGroup {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    client.ask(1, &request).groups[0].clone()
}

#[test]
fn a_member_joins_commits_and_leaves() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let topic = create(&mut client, "sample", 3);

    let features = client.ask(
        3,
        &ApiVersionsRequest::default()
            .with_client_software_name(text("test"))
            .with_client_software_version(text("1")),
    );
    let finalized: Vec<(&str, i16)> = features
        .finalized_features
        .iter()
        .map(|feature| (feature.name.as_str(), feature.max_version_level))
        .collect();
    assert!(finalized.contains(&("group.version", 1)), "{finalized:?}");

    let joined = beat(&mut client, &joining("a"));
    assert_eq!((joined.error_code, joined.member_epoch, partitions(&joined)), (0, 1, vec![0, 1, 2]));
    let epoch = joined.member_epoch;

    let owned = TopicPartitions::default().with_topic_id(topic).with_partitions(vec![0, 1, 2]);
    let next = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text("a"))
        .with_member_epoch(epoch)
        .with_topic_partitions(Some(vec![owned]));
    let response = beat(&mut client, &next);
    assert_eq!((response.error_code, response.assignment), (0, None), "it knows its assignment");

    let code = |error: ResponseError| error.code();
    assert_eq!(commit(&mut client, 9, "a", epoch), 0);
    assert_eq!(commit(&mut client, 9, "a", epoch + 1), code(ResponseError::StaleMemberEpoch));
    assert_eq!(commit(&mut client, 9, "b", epoch), code(ResponseError::UnknownMemberId));
    assert_eq!(commit(&mut client, 8, "a", epoch), code(ResponseError::UnsupportedVersion));
    assert_eq!(fetch(&mut client, Some("a"), epoch), (0, 3));
    assert_eq!(fetch(&mut client, Some("a"), epoch + 1).0, code(ResponseError::StaleMemberEpoch));
    assert_eq!(fetch(&mut client, None, -1), (0, 3), "an admin client needs no member ID");

    let described = describe(&mut client);
    assert_eq!((described.group_state.as_str(), described.assignor_name.as_str()), ("Stable", "uniform"));
    let member = &described.members[0];
    assert_eq!((member.member_id.as_str(), member.member_type), ("a", 1));
    assert_eq!(member.assignment.topic_partitions[0].topic_name, name("sample"));
    assert_eq!(member.assignment, member.target_assignment);

    let listed =
        list_groups(&mut client, 5, &ListGroupsRequest::default().with_types_filter(vec![text("Consumer")]))
            .groups;
    let listed: Vec<_> = listed.iter().map(|group| (&*group.group_type, &*group.group_state)).collect();
    assert_eq!(listed, [("consumer", "Stable")]);
    assert!(
        client
            .ask(5, &ListGroupsRequest::default().with_types_filter(vec![text("classic")]))
            .groups
            .is_empty()
    );
    let classic =
        client.ask(6, &DescribeGroupsRequest::default().with_groups(vec![group()])).groups[0].clone();
    assert_eq!(
        classic.error_code,
        code(ResponseError::GroupIdNotFound),
        "tools then fall back to the other API"
    );

    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
    assert_eq!(client.ask(2, &delete).results[0].error_code, code(ResponseError::NonEmptyGroup));
    let left = beat(&mut client, &next.clone().with_member_epoch(-1));
    assert_eq!((left.error_code, left.member_epoch), (0, -1));
    assert_eq!(client.ask(2, &delete).results[0].error_code, 0);
    let gone = describe(&mut client);
    assert_eq!(gone.error_code, code(ResponseError::GroupIdNotFound));
    assert_eq!(gone.error_message, Some(text("Group group not found.")), "tools print this message");
}

#[test]
fn invalid_heartbeats_return_specific_errors() {
    let broker = Process::start(&["--config", "group.consumer.max.size=1"]);
    let mut client = broker.connect();
    create(&mut client, "sample", 1);
    let regex = |regex: &str| {
        joining("a").with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(text(regex)))
    };
    use ResponseError::*;
    for (request, error) in [
        (joining("a").with_group_id(GroupId(text(""))), InvalidRequest),
        (joining(""), InvalidRequest),
        (joining("a").with_instance_id(Some(text(""))), InvalidRequest),
        (joining("a").with_rebalance_timeout_ms(-1), InvalidRequest),
        (joining("a").with_topic_partitions(None), InvalidRequest),
        (joining("a").with_subscribed_topic_names(None), InvalidRequest),
        (joining("a").with_member_epoch(-2), InvalidRequest),
        (joining("a").with_member_epoch(-3), InvalidRequest),
        (joining("a").with_member_epoch(1), GroupIdNotFound),
        (joining("a").with_server_assignor(Some(text("sticky"))), UnsupportedAssignor),
        (regex("sample("), InvalidRegularExpression),
    ] {
        let response = beat(&mut client, &request);
        assert_eq!(ResponseError::try_from_code(response.error_code), Some(error), "{request:?}");
        assert!(response.error_message.is_some_and(|message| !message.is_empty()), "{request:?}");
    }
    let joined = beat(&mut client, &regex("sam.*").with_instance_id(Some(text("i"))));
    assert_eq!(partitions(&joined), [0], "the first response already has the assignment");
    for (request, error) in [
        (joining("b"), GroupMaxSizeReached),
        (joining("b").with_instance_id(Some(text("i"))), UnreleasedInstanceId),
        (joining("b").with_instance_id(Some(text("i"))).with_member_epoch(1), FencedInstanceId),
        (joining("b").with_member_epoch(1), UnknownMemberId),
        (joining("a").with_member_epoch(9), FencedMemberEpoch),
    ] {
        let response = beat(&mut client, &request);
        assert_eq!(ResponseError::try_from_code(response.error_code), Some(error), "{request:?}");
    }
    assert_eq!(describe(&mut client).members.len(), 1);
}

#[test]
fn group_state_survives_a_kill() {
    let mut broker = Process::start(&["--config", "group.consumer.assignment.interval.ms=0"]);
    let mut client = broker.connect();
    create(&mut client, "sample", 3);
    beat(&mut client, &joining("a"));
    let second = beat(&mut client, &joining("b").with_rack_id(Some(text("r"))));
    assert_eq!(second.member_epoch, 2);
    let before = describe(&mut client);
    broker.kill_and_restart();
    let after = wait_for("the group is loaded", || {
        let group = describe(&mut broker.connect());
        if group.error_code == 0 { Ok(group) } else { Err(group.error_code) }
    });
    assert_eq!(after, before);
    // The first member keeps its epoch until it has revoked its partitions.
    let response =
        beat(&mut broker.connect(), &joining("a").with_member_epoch(1).with_topic_partitions(None));
    assert_eq!((response.error_code, response.member_epoch, partitions(&response).len()), (0, 1, 2));
    assert_ne!(Uuid::nil(), response.assignment.unwrap().topic_partitions[0].topic_id);
}
