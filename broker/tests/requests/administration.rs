//! Admin requests for things that are absent or emulated: ACLs without an authorizer, the quorum, and offsets
//! of unknown partitions.

use milena_test_support::wire::{Process, create, name, until};

use kafka_protocol::{
    ResponseError,
    messages::*,
    protocol::{Decodable, StrBytes},
};

#[test]
fn without_an_authorizer_acls_are_refused_in_every_version() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let said = |code: i16, message: &Option<StrBytes>| {
        assert_eq!(code, ResponseError::SecurityDisabled.code());
        message.as_ref().unwrap().to_string()
    };
    for version in 1..=3 {
        let response = client.ask(version, &DescribeAclsRequest::default().with_pattern_type_filter(3));
        let message = said(response.error_code, &response.error_message);
        assert_eq!(message, "No Authorizer is configured on the broker", "version {version}");
        let requested = create_acls_request::AclCreation::default().with_resource_pattern_type(3);
        let response = client.ask(version, &CreateAclsRequest::default().with_creations(vec![requested; 2]));
        let messages: Vec<_> =
            response.results.iter().map(|one| said(one.error_code, &one.error_message)).collect();
        assert_eq!(messages, ["No Authorizer is configured."; 2], "version {version}");
        let requested = delete_acls_request::DeleteAclsFilter::default().with_pattern_type_filter(3);
        let response = client.ask(version, &DeleteAclsRequest::default().with_filters(vec![requested; 2]));
        let messages: Vec<_> =
            response.filter_results.iter().map(|one| said(one.error_code, &one.error_message)).collect();
        assert_eq!(messages, ["No Authorizer is configured."; 2], "version {version}");
    }
    // Version 0 has no pattern type. Match any topic, principal, host, and operation.
    let mut response =
        client.exchange(ApiKey::DescribeAcls as i16, 0, b"\x02\xff\xff\xff\xff\xff\xff\x01\x01").unwrap();
    let response: DescribeAclsResponse = Decodable::decode(&mut response, 1).unwrap();
    said(response.error_code, &response.error_message);
}

#[test]
fn quorum_leader_is_the_advertised_controller() {
    let broker = Process::start_several(3, &["--brokers", "3"]);
    let mut client = broker.connect();
    let controller = client.ask(9, &MetadataRequest::default()).controller_id;
    for version in 0..=2 {
        let mut describe = |topic, index| {
            let partition = describe_quorum_request::PartitionData::default().with_partition_index(index);
            let topic = describe_quorum_request::TopicData::default().with_topic_name(name(topic));
            let topics = vec![topic.with_partitions(vec![partition])];
            let response = client.ask(version, &DescribeQuorumRequest::default().with_topics(topics));
            assert_eq!((response.error_code, response.nodes.len()), (0, if version >= 2 { 3 } else { 0 }));
            response.topics[0].partitions[0].clone()
        };
        let found = describe("__cluster_metadata", 0);
        assert_eq!((found.error_code, found.leader_id), (0, controller), "version {version}");
        let ids = |states: &[describe_quorum_response::ReplicaState]| {
            states.iter().map(|state| state.replica_id.0).collect::<Vec<_>>()
        };
        assert_eq!((ids(&found.current_voters), ids(&found.observers)), (vec![0], vec![1, 2]));
        let behind =
            |state: &describe_quorum_response::ReplicaState| state.log_end_offset < found.high_watermark;
        assert!(!found.current_voters.iter().chain(&found.observers).any(behind), "{found:?}");
        for (topic, index) in [("__cluster_metadata", 1), ("sample", 0)] {
            let code = describe(topic, index).error_code;
            assert_eq!(code, ResponseError::UnknownTopicOrPartition.code(), "{topic} {index}");
        }
    }
}

#[test]
fn offset_delete_applies_to_existing_partitions() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    create(&mut client, "sample", 1);
    let group = GroupId(StrBytes::from_static_str("group"));
    let partition = offset_commit_request::OffsetCommitRequestPartition::default().with_committed_offset(5);
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name("sample"));
    let commit = OffsetCommitRequest::default()
        .with_group_id(group.clone())
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    // FindCoordinator creates the offsets topic.
    let find = FindCoordinatorRequest::default().with_key(group.0.clone());
    until("the group has a coordinator", || client.ask(3, &find).error_code == 0);
    until("the commit succeeds", || client.ask(8, &commit).topics[0].partitions[0].error_code == 0);
    let topics = [("missing", &[0][..]), ("sample", &[1, 0, -1])].map(|(topic, indexes)| {
        let partition = |index: &i32| {
            offset_delete_request::OffsetDeleteRequestPartition::default().with_partition_index(*index)
        };
        offset_delete_request::OffsetDeleteRequestTopic::default()
            .with_name(name(topic))
            .with_partitions(indexes.iter().map(partition).collect())
    });
    let request = OffsetDeleteRequest::default().with_group_id(group.clone()).with_topics(topics.to_vec());
    let response = client.ask(0, &request);
    let reported: Vec<(&str, i32, i16)> = response
        .topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().map(|one| (&**topic.name, one.partition_index, one.error_code))
        })
        .collect();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(
        reported,
        [("missing", 0, unknown), ("sample", 1, unknown), ("sample", 0, 0), ("sample", -1, unknown)]
    );
    let fetched = client.ask(7, &OffsetFetchRequest::default().with_group_id(group).with_topics(None));
    assert_eq!(fetched.topics, [], "the offsets are deleted");
}
