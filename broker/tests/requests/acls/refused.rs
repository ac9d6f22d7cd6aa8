//! Requests from an unauthorized client, and the errors that Apache Kafka 4.3 returns.

use bytes::Bytes;
use kafka_protocol::messages::{
    add_partitions_to_txn_request::*, alter_replica_log_dirs_request::*, create_topics_request::*,
    delete_records_request::*, delete_topics_request::*, elect_leaders_request::TopicPartitions, *,
};
use milena_protocol::messages as newer;
use uuid::Uuid;

use super::{Client, batch, name, text};

/// Existing topics. The client has no ACL for `secret`, and can describe topics with the prefix `seen`.
pub(crate) struct Topics {
    pub secret: String,
    pub secret_id: Uuid,
    pub seen: String,
    pub seen_id: Uuid,
}

/// A request and the error codes in Kafka's response.
pub(crate) struct Case {
    pub api: &'static str,
    pub requires: &'static str,
    pub kafka: &'static [i16],
    pub send: fn(&mut Client, &Topics) -> Vec<i16>,
}

macro_rules! cases {
    ($($api:ident $asks:literal => $kafka:expr, |$client:ident, $topics:pat_param| $ask:expr;)*) => {
        pub(crate) const CASES: &[Case] = &[$(Case {
            api: stringify!($api),
            requires: concat!(stringify!($api), " ", $asks),
            kafka: &$kafka,
            send: |$client, $topics| $ask,
        }),*];
    };
}

const UNKNOWN: i16 = 3;
const TOPIC: i16 = 29;
const GROUP: i16 = 30;
const CLUSTER: i16 = 31;
const TRANSACTIONAL_ID: i16 = 53;
const UNKNOWN_ID: i16 = 100;

/// Returns four topic names: an existing and a missing topic that the client may not describe, and an
/// existing and a missing topic that it may describe.
fn four(topics: &Topics) -> [String; 4] {
    [topics.secret.clone(), "absent".to_owned(), topics.seen.clone(), "seen-absent".to_owned()]
}

fn group(id: &str) -> GroupId {
    GroupId(text(id))
}

fn producer(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

/// Builds a Streams group heartbeat with one subtopology and no owned tasks.
pub(crate) fn streams_member(
    group: &str,
    source: &str,
    changelogs: &[&str],
) -> newer::StreamsGroupHeartbeatRequest {
    use newer::streams_group_heartbeat_request::*;
    let changelogs = changelogs.iter().map(|name| TopicInfo { name: text(name), ..Default::default() });
    let part = Subtopology {
        subtopology_id: text("0"),
        source_topics: vec![text(source)],
        state_changelog_topics: changelogs.collect(),
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: text(group),
        member_id: text("member"),
        rebalance_timeout_ms: 10_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
        ..Default::default()
    }
}

/// Builds the first ShareFetch of a share session. Every call uses a new member ID, because Kafka keeps a
/// member's previous session for some time after its connection has closed.
fn share_fetch(group: &str, topics: &[Uuid]) -> newer::ShareFetchRequest {
    use newer::share_fetch_request::*;
    let topics =
        topics.iter().map(|id| FetchTopic { topic_id: *id, partitions: vec![FetchPartition::default()] });
    let (group_id, member_id) = (Some(text(group)), Some(text(&Uuid::new_v4().to_string())));
    ShareFetchRequest { group_id, member_id, max_records: 1, topics: topics.collect(), ..Default::default() }
}

/// Sends a share coordinator request for one partition.
macro_rules! share_state {
    ($client:ident, $module:ident::$request:ident, $topic:ident) => {{
        let topic =
            newer::$module::$topic { topic_id: Uuid::from_u128(7), partitions: vec![Default::default()] };
        let response =
            $client.ask(0, &newer::$module::$request { group_id: text("readers"), topics: vec![topic] });
        vec![response.results[0].partitions[0].error_code]
    }};
}

cases! {
    ShareFetch "in a group" => [GROUP], |client, _| vec![client.ask(2, &share_fetch("hidden", &[])).error_code];
    ShareFetch "of topics" => [TOPIC, TOPIC], |client, topics| {
        let ids = [topics.secret_id, topics.seen_id];
        let response = client.ask(2, &share_fetch("readers", &ids));
        // Kafka may omit a partition that has nothing to report.
        let topic = |id| response.responses.iter().find(|topic| topic.topic_id == id);
        ids.map(|id| topic(id).map_or(response.error_code, |topic| topic.partitions[0].error_code)).to_vec()
    };
    ShareAcknowledge "in a group, and of a topic" => [GROUP, TOPIC], |client, topics| {
        use newer::share_acknowledge_request::*;
        let fetch = share_fetch("readers", &[]);
        client.ask(2, &fetch);
        let batch = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![1] };
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }];
        let topics = vec![AcknowledgeTopic { topic_id: topics.seen_id, partitions }];
        let mut send = |group| {
            let (group_id, member_id, topics) = (Some(text(group)), fetch.member_id.clone(), topics.clone());
            client.ask(2, &ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: 1, is_renew_ack: false, topics })
        };
        vec![send("hidden").error_code, send("readers").responses[0].partitions[0].error_code]
    };
    InitializeShareGroupState "" => [CLUSTER], |client, _| {
        share_state!(client, initialize_share_group_state_request::InitializeShareGroupStateRequest, InitializeStateData)
    };
    ReadShareGroupState "" => [CLUSTER], |client, _| {
        share_state!(client, read_share_group_state_request::ReadShareGroupStateRequest, ReadStateData)
    };
    WriteShareGroupState "" => [CLUSTER], |client, _| {
        share_state!(client, write_share_group_state_request::WriteShareGroupStateRequest, WriteStateData)
    };
    DeleteShareGroupState "" => [CLUSTER], |client, _| {
        share_state!(client, delete_share_group_state_request::DeleteShareGroupStateRequest, DeleteStateData)
    };
    ReadShareGroupStateSummary "" => [CLUSTER], |client, _| {
        share_state!(client, read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest, ReadStateSummaryData)
    };
    Produce "to topics" => [TOPIC, TOPIC, TOPIC, TOPIC], |client, topics| {
        let data = || produce_request::PartitionProduceData::default().with_records(Some(batch(1)));
        let topics = four(topics).map(|topic| {
            let topic = produce_request::TopicProduceData::default().with_name(name(&topic));
            topic.with_partition_data(vec![data()])
        });
        let request = ProduceRequest::default().with_acks(1).with_timeout_ms(1000).with_topic_data(topics.to_vec());
        let response = client.ask(11, &request);
        let mut codes: Vec<_> = response.responses.iter().map(|topic| topic.partition_responses[0].error_code).collect();
        codes.sort_unstable();
        codes
    };
    Produce "by topic id" => [TOPIC, UNKNOWN_ID], |client, topics| {
        let one = |client: &mut Client, id| {
            let data = produce_request::PartitionProduceData::default().with_records(Some(batch(1)));
            let topic = produce_request::TopicProduceData::default().with_topic_id(id).with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_acks(1).with_timeout_ms(1000).with_topic_data(vec![topic]);
            client.ask(13, &request).responses[0].partition_responses[0].error_code
        };
        vec![one(client, topics.secret_id), one(client, Uuid::from_u128(9))]
    };
    Fetch "from topics" => [TOPIC, TOPIC, TOPIC, TOPIC], |client, topics| {
        let topics = four(topics).map(|topic| {
            let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1000);
            fetch_request::FetchTopic::default().with_topic(name(&topic)).with_partitions(vec![partition])
        });
        let request = FetchRequest::default().with_max_bytes(1000).with_topics(topics.to_vec());
        let response = client.ask(12, &request);
        response.responses.iter().map(|topic| topic.partitions[0].error_code).collect()
    };
    ListOffsets "of topics" => [TOPIC, TOPIC, 0, UNKNOWN], |client, topics| {
        let one = |client: &mut Client, topic: String| {
            let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name(&topic));
            let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
            let request = request.with_topics(vec![topic.with_partitions(vec![partition])]);
            client.ask(7, &request).topics[0].partitions[0].error_code
        };
        four(topics).map(|topic| one(client, topic)).to_vec()
    };
    Metadata "of topics" => [TOPIC, TOPIC, 0, UNKNOWN], |client, topics| {
        let one = |client: &mut Client, topic: String| {
            let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name(&topic)));
            let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
            let response = client.ask(12, &request);
            assert!(response.topics[0].error_code == 0 || response.topics[0].topic_id.is_nil());
            response.topics[0].error_code
        };
        four(topics).map(|topic| one(client, topic)).to_vec()
    };
    Metadata "of a topic that it may describe and not make" => [TOPIC], |client, _| {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name("seen-absent")));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
        vec![client.ask(12, &request).topics[0].error_code]
    };
    Metadata "by topic id" => [TOPIC, 0], |client, topics| {
        let topic = |id| metadata_request::MetadataRequestTopic::default().with_name(None).with_topic_id(id);
        let one = |client: &mut Client, id| {
            let response = client.ask(12, &MetadataRequest::default().with_topics(Some(vec![topic(id)])));
            assert_eq!(response.topics[0].name.is_none(), response.topics[0].error_code != 0);
            response.topics[0].error_code
        };
        vec![one(client, topics.secret_id), one(client, topics.seen_id)]
    };
    Metadata "of all, with operations" => [0, 0], |client, topics| {
        let request = MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
        let response = client.ask(10, &request.with_include_cluster_authorized_operations(true));
        assert!(response.topics.iter().all(|topic| topic.name.as_ref().unwrap().starts_with("seen")));
        let seen = response.topics.iter().find(|topic| *topic.name.as_ref().unwrap() == name(&topics.seen)).unwrap();
        assert_eq!(seen.topic_authorized_operations, 1 << 8, "to describe it");
        vec![seen.error_code, i16::try_from(response.cluster_authorized_operations).unwrap()]
    };
    DescribeTopicPartitions "of topics" => [0, TOPIC], |client, topics| {
        let send = [&topics.secret, &topics.seen];
        let requested = send.map(|topic| describe_topic_partitions_request::TopicRequest::default().with_name(name(topic)));
        let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(10);
        let response = client.ask(0, &request.with_topics(requested.to_vec()));
        let mut codes: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
        codes.sort_unstable();
        codes
    };
    OffsetCommit "of a group" => [GROUP, TOPIC, TOPIC], |client, topics| {
        let one = |client: &mut Client, id, topic: &str| {
            let partition = offset_commit_request::OffsetCommitRequestPartition::default();
            let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name(topic));
            let request = OffsetCommitRequest::default().with_group_id(group(id));
            let response = client.ask(8, &request.with_topics(vec![topic.with_partitions(vec![partition])]));
            response.topics[0].partitions[0].error_code
        };
        vec![
            one(client, "hidden", &topics.seen),
            one(client, "readers", &topics.secret),
            one(client, "readers", &topics.seen),
        ]
    };
    OffsetFetch "of a group" => [GROUP, TOPIC], |client, topics| {
        let topic = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(name(&topics.secret));
        let send = |client: &mut Client, id| {
            let requested = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group(id));
            let requested = requested.with_topics(Some(vec![topic.clone().with_partition_indexes(vec![0])]));
            client.ask(8, &OffsetFetchRequest::default().with_groups(vec![requested])).groups.remove(0)
        };
        let (hidden, readers) = (send(client, "hidden"), send(client, "readers"));
        vec![hidden.error_code, readers.topics[0].partitions[0].error_code]
    };
    FindCoordinator "of a group and a transactional id" => [GROUP, TRANSACTIONAL_ID], |client, _| {
        let one = |client: &mut Client, kind| {
            let request = FindCoordinatorRequest::default().with_key_type(kind);
            client.ask(4, &request.with_coordinator_keys(vec![text("hidden")])).coordinators[0].error_code
        };
        vec![one(client, 0), one(client, 1)]
    };
    JoinGroup "" => [GROUP], |client, _| {
        let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
        let request = JoinGroupRequest::default().with_group_id(group("hidden")).with_session_timeout_ms(10_000);
        let request = request.with_rebalance_timeout_ms(10_000).with_protocol_type(text("consumer"));
        vec![client.ask(7, &request.with_protocols(vec![protocol])).error_code]
    };
    SyncGroup "" => [GROUP], |client, _| {
        vec![client.ask(4, &SyncGroupRequest::default().with_group_id(group("hidden"))).error_code]
    };
    Heartbeat "" => [GROUP], |client, _| {
        vec![client.ask(4, &HeartbeatRequest::default().with_group_id(group("hidden"))).error_code]
    };
    LeaveGroup "" => [GROUP], |client, _| {
        vec![client.ask(4, &LeaveGroupRequest::default().with_group_id(group("hidden"))).error_code]
    };
    DescribeGroups "" => [GROUP], |client, _| {
        vec![client.ask(5, &DescribeGroupsRequest::default().with_groups(vec![group("hidden")])).groups[0].error_code]
    };
    ListGroups "shows none" => [0], |client, _| {
        let response = crate::consumer_groups::list_groups(client, 4, &ListGroupsRequest::default());
        assert!(response.groups.iter().all(|described| described.group_id == group("readers")), "{response:?}");
        vec![response.error_code]
    };
    DeleteGroups "" => [GROUP], |client, _| {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group("hidden")]);
        vec![client.ask(2, &request).results[0].error_code]
    };
    OffsetDelete "" => [GROUP], |client, _| {
        vec![client.ask(0, &OffsetDeleteRequest::default().with_group_id(group("hidden"))).error_code]
    };
    ConsumerGroupHeartbeat "of a group, and with a topic" => [GROUP, TOPIC], |client, topics| {
        let one = |client: &mut Client, id| {
            let request = ConsumerGroupHeartbeatRequest::default().with_group_id(group(id)).with_member_id(text("m"));
            let request = request.with_rebalance_timeout_ms(10_000).with_topic_partitions(Some(Vec::new()));
            client.ask(1, &request.with_subscribed_topic_names(Some(vec![name(&topics.secret)]))).error_code
        };
        vec![one(client, "hidden"), one(client, "readers")]
    };
    ConsumerGroupDescribe "" => [GROUP], |client, _| {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("hidden")]);
        vec![client.ask(1, &request).groups[0].error_code]
    };
    ShareGroupHeartbeat "of a group, and with a topic" => [GROUP, TOPIC], |client, topics| {
        let one = |client: &mut Client, id| {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(group(id)).with_member_id(text("m"));
            client.ask(1, &request.with_subscribed_topic_names(Some(vec![name(&topics.secret)]))).error_code
        };
        vec![one(client, "hidden"), one(client, "readers")]
    };
    ShareGroupDescribe "" => [GROUP], |client, _| {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group("hidden")]);
        vec![client.ask(1, &request).groups[0].error_code]
    };
    DescribeShareGroupOffsets "of a group, and of a topic" => [GROUP, TOPIC], |client, topics| {
        use describe_share_group_offsets_request::*;
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(name(&topics.secret));
        let requested = DescribeShareGroupOffsetsRequestGroup::default().with_topics(Some(vec![topic.with_partitions(vec![0])]));
        let groups = ["hidden", "readers"].map(|id| requested.clone().with_group_id(group(id)));
        let response = client.ask(0, &DescribeShareGroupOffsetsRequest::default().with_groups(groups.into()));
        vec![response.groups[0].error_code, response.groups[1].topics[0].partitions[0].error_code]
    };
    AlterShareGroupOffsets "of a group" => [GROUP], |client, _| {
        vec![client.ask(0, &AlterShareGroupOffsetsRequest::default().with_group_id(group("hidden"))).error_code]
    };
    DeleteShareGroupOffsets "takes more than to read" => [GROUP], |client, _| {
        vec![client.ask(0, &DeleteShareGroupOffsetsRequest::default().with_group_id(group("readers"))).error_code]
    };
    StreamsGroupHeartbeat "of a group, and with a topic" => [GROUP, TOPIC], |client, topics| {
        let mut one = |id| client.ask(1, &streams_member(id, &topics.secret, &[])).error_code;
        vec![one("hidden"), one("readers")]
    };
    StreamsGroupDescribe "" => [GROUP], |client, _| {
        let request = newer::StreamsGroupDescribeRequest { group_ids: vec![text("hidden")], ..Default::default() };
        vec![client.ask(1, &request).groups[0].error_code]
    };
    StreamsGroupTopologyDescriptionUpdate "" => [GROUP], |client, _| {
        let request = newer::StreamsGroupTopologyDescriptionUpdateRequest { group_id: text("hidden"), ..Default::default() };
        vec![client.ask(0, &request).error_code]
    };
    CreateTopics "" => [TOPIC], |client, _| {
        let topic = CreatableTopic::default().with_name(name("mine")).with_num_partitions(1).with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_timeout_ms(10_000).with_topics(vec![topic]);
        vec![client.ask(7, &request).topics[0].error_code]
    };
    DeleteTopics "by name" => [TOPIC, TOPIC, TOPIC, UNKNOWN], |client, topics| {
        let one = |client: &mut Client, topic: String| {
            let requested = DeleteTopicState::default().with_name(Some(name(&topic)));
            let response = client.ask(6, &DeleteTopicsRequest::default().with_timeout_ms(10_000).with_topics(vec![requested]));
            assert!(response.responses[0].topic_id.is_nil(), "{response:?}");
            response.responses[0].error_code
        };
        four(topics).map(|topic| one(client, topic)).to_vec()
    };
    DeleteTopics "by id" => [TOPIC, TOPIC], |client, topics| {
        let one = |client: &mut Client, id| {
            let requested = DeleteTopicState::default().with_name(None).with_topic_id(id);
            let response = client.ask(6, &DeleteTopicsRequest::default().with_timeout_ms(10_000).with_topics(vec![requested]));
            assert_eq!(response.responses[0].topic_id, id);
            (response.responses[0].name.is_some(), response.responses[0].error_code)
        };
        let (secret, seen) = (one(client, topics.secret_id), one(client, topics.seen_id));
        assert_eq!((secret.0, seen.0), (false, true), "only authorized clients see topic names");
        vec![secret.1, seen.1]
    };
    CreatePartitions "" => [TOPIC], |client, topics| {
        let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(name(&topics.seen));
        let topic = topic.with_count(2).with_assignments(None);
        let request = CreatePartitionsRequest::default().with_timeout_ms(10_000).with_topics(vec![topic]);
        vec![client.ask(3, &request).results[0].error_code]
    };
    DeleteRecords "" => [TOPIC], |client, topics| {
        let topic = DeleteRecordsTopic::default().with_name(name(&topics.seen));
        let topic = topic.with_partitions(vec![DeleteRecordsPartition::default()]);
        let request = DeleteRecordsRequest::default().with_timeout_ms(10_000).with_topics(vec![topic]);
        vec![client.ask(2, &request).topics[0].partitions[0].error_code]
    };
    OffsetForLeaderEpoch "" => [TOPIC, 0], |client, topics| {
        let one = |client: &mut Client, topic: &str| {
            let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default()
                .with_current_leader_epoch(-1);
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(name(topic));
            let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1));
            let response = client.ask(4, &request.with_topics(vec![topic.with_partitions(vec![partition])]));
            response.topics[0].partitions[0].error_code
        };
        vec![one(client, &topics.secret), one(client, &topics.seen)]
    };
    InitProducerId "without and with a transactional id" => [CLUSTER, TRANSACTIONAL_ID], |client, _| {
        let one = |client: &mut Client, id: Option<&str>| {
            let request = InitProducerIdRequest::default().with_transactional_id(id.map(producer));
            let request = request.with_transaction_timeout_ms(10_000).with_producer_id(ProducerId(-1));
            client.ask(4, &request.with_producer_epoch(-1)).error_code
        };
        vec![one(client, None), one(client, Some("hidden"))]
    };
    AddPartitionsToTxn "of a client" => [TRANSACTIONAL_ID], |client, topics| {
        let topic = AddPartitionsToTxnTopic::default().with_name(name(&topics.seen)).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(producer("hidden"));
        let response = client.ask(3, &request.with_v3_and_below_topics(vec![topic]));
        vec![response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code]
    };
    AddPartitionsToTxn "as if it were a broker" => [CLUSTER], |client, topics| {
        let topic = AddPartitionsToTxnTopic::default().with_name(name(&topics.seen)).with_partitions(vec![0]);
        let transaction = AddPartitionsToTxnTransaction::default().with_transactional_id(producer("hidden"));
        let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction.with_topics(vec![topic])]);
        vec![client.ask(4, &request).error_code]
    };
    AddOffsetsToTxn "" => [TRANSACTIONAL_ID], |client, _| {
        let request = AddOffsetsToTxnRequest::default().with_transactional_id(producer("hidden"));
        vec![client.ask(3, &request.with_group_id(group("readers"))).error_code]
    };
    EndTxn "" => [TRANSACTIONAL_ID], |client, _| {
        vec![client.ask(3, &EndTxnRequest::default().with_transactional_id(producer("hidden"))).error_code]
    };
    TxnOffsetCommit "" => [TRANSACTIONAL_ID], |client, topics| {
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default().with_name(name(&topics.seen));
        let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
        let request = TxnOffsetCommitRequest::default().with_transactional_id(producer("hidden"));
        let request = request.with_group_id(group("readers")).with_topics(vec![topic.with_partitions(vec![partition])]);
        vec![client.ask(3, &request).topics[0].partitions[0].error_code]
    };
    WriteTxnMarkers "as if it were a broker" => [CLUSTER], |client, topics| {
        let topic = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(name(&topics.seen));
        let marker = write_txn_markers_request::WritableTxnMarker::default();
        let marker = marker.with_topics(vec![topic.with_partition_indexes(vec![0])]);
        let response = client.ask(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
        vec![response.markers[0].topics[0].partitions[0].error_code]
    };
    DescribeProducers "" => [TOPIC], |client, topics| {
        let topic = describe_producers_request::TopicRequest::default().with_name(name(&topics.seen));
        let request = DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![0])]);
        vec![client.ask(0, &request).topics[0].partitions[0].error_code]
    };
    DescribeTransactions "" => [TRANSACTIONAL_ID], |client, _| {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![producer("hidden")]);
        vec![client.ask(0, &request).transaction_states[0].error_code]
    };
    ListTransactions "shows none" => [0], |client, _| {
        let response = client.ask(1, &ListTransactionsRequest::default());
        assert!(response.transaction_states.is_empty(), "{response:?}");
        vec![response.error_code]
    };
    DescribeAcls "" => [CLUSTER], |client, _| {
        let request = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
        vec![client.ask(3, &request.with_operation(1).with_permission_type(1)).error_code]
    };
    CreateAcls "" => [CLUSTER], |client, _| {
        let mine = super::acl(2, "*", 3, 2, "*");
        vec![client.ask(3, &CreateAclsRequest::default().with_creations(vec![mine])).results[0].error_code]
    };
    DeleteAcls "" => [CLUSTER], |client, _| {
        let all = delete_acls_request::DeleteAclsFilter::default().with_resource_type_filter(1);
        let all = all.with_pattern_type_filter(1).with_operation(1).with_permission_type(1);
        vec![client.ask(3, &DeleteAclsRequest::default().with_filters(vec![all])).filter_results[0].error_code]
    };
    DescribeConfigs "of a topic, a broker and a group" => [TOPIC, CLUSTER, GROUP], |client, topics| {
        let one = |client: &mut Client, kind, name: &str| {
            let requested = describe_configs_request::DescribeConfigsResource::default().with_resource_type(kind);
            let requested = requested.with_resource_name(text(name)).with_configuration_keys(None);
            client.ask(4, &DescribeConfigsRequest::default().with_resources(vec![requested])).results[0].error_code
        };
        vec![one(client, 2, &topics.seen), one(client, 4, ""), one(client, 32, "hidden")]
    };
    AlterConfigs "of a topic and of brokers" => [TOPIC, CLUSTER], |client, topics| {
        let one = |client: &mut Client, kind, name: &str| {
            let requested = alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
            let requested = requested.with_resource_name(text(name));
            client.ask(2, &AlterConfigsRequest::default().with_resources(vec![requested])).responses[0].error_code
        };
        vec![one(client, 2, &topics.seen), one(client, 4, "")]
    };
    IncrementalAlterConfigs "of a topic, brokers and a group" => [TOPIC, CLUSTER, GROUP], |client, topics| {
        let one = |client: &mut Client, kind, name: &str, setting| {
            let setting = incremental_alter_configs_request::AlterableConfig::default().with_name(text(setting));
            let setting = setting.with_value(Some(text("50000")));
            let requested = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
            let requested = requested.with_resource_name(text(name)).with_configs(vec![setting]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![requested]);
            client.ask(1, &request).responses[0].error_code
        };
        vec![
            one(client, 2, &topics.seen, "retention.ms"),
            one(client, 4, "", "log.retention.ms"),
            one(client, 32, "hidden", "consumer.session.timeout.ms"),
        ]
    };
    ListConfigResources "" => [CLUSTER], |client, _| {
        vec![client.ask(1, &ListConfigResourcesRequest::default()).error_code]
    };
    DescribeLogDirs "" => [CLUSTER], |client, _| {
        vec![client.ask(4, &DescribeLogDirsRequest::default().with_topics(None)).error_code]
    };
    AlterReplicaLogDirs "" => [CLUSTER], |client, topics| {
        let topic = AlterReplicaLogDirTopic::default().with_name(name(&topics.seen)).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default().with_path(text("/tmp")).with_topics(vec![topic]);
        let response = client.ask(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
        vec![response.results[0].partitions[0].error_code]
    };
    ElectLeaders "" => [CLUSTER], |client, topics| {
        let topic = TopicPartitions::default().with_topic(name(&topics.seen)).with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_timeout_ms(10_000).with_topic_partitions(Some(vec![topic]));
        vec![client.ask(2, &request).error_code]
    };
    AlterPartitionReassignments "" => [CLUSTER], |client, _| {
        vec![client.ask(0, &AlterPartitionReassignmentsRequest::default()).error_code]
    };
    ListPartitionReassignments "" => [CLUSTER], |client, _| {
        vec![client.ask(0, &ListPartitionReassignmentsRequest::default().with_topics(None)).error_code]
    };
    DescribeClientQuotas "" => [CLUSTER], |client, _| {
        vec![client.ask(1, &DescribeClientQuotasRequest::default()).error_code]
    };
    AlterClientQuotas "" => [CLUSTER], |client, _| {
        let user = alter_client_quotas_request::EntityData::default().with_entity_type(text("user"));
        let entry = alter_client_quotas_request::EntryData::default().with_entity(vec![user.with_entity_name(None)]);
        vec![client.ask(1, &AlterClientQuotasRequest::default().with_entries(vec![entry])).entries[0].error_code]
    };
    DescribeUserScramCredentials "of all and of one" => [CLUSTER, CLUSTER, CLUSTER], |client, _| {
        let mut one = |users| client.ask(0, &DescribeUserScramCredentialsRequest::default().with_users(Some(users)));
        let me = describe_user_scram_credentials_request::UserName::default().with_name(text("me"));
        let (all, me) = (one(Vec::new()), one(vec![me]));
        vec![all.error_code, me.error_code, me.results[0].error_code]
    };
    AlterUserScramCredentials "" => [CLUSTER], |client, _| {
        let new = alter_user_scram_credentials_request::ScramCredentialUpsertion::default();
        let new = new.with_name(text("me")).with_mechanism(1).with_iterations(4096).with_salt(Bytes::from_static(b"salt"));
        let new = new.with_salted_password(Bytes::from_static(&[7; 32]));
        vec![client.ask(0, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![new])).results[0].error_code]
    };
    UpdateFeatures "" => [CLUSTER], |client, _| {
        vec![client.ask(2, &UpdateFeaturesRequest::default()).error_code]
    };
    UnregisterBroker "" => [CLUSTER], |client, _| {
        vec![client.ask(0, &UnregisterBrokerRequest::default().with_broker_id(BrokerId(77))).error_code]
    };
    AddRaftVoter "" => [CLUSTER], |client, _| vec![client.ask(0, &AddRaftVoterRequest::default()).error_code];
    RemoveRaftVoter "" => [CLUSTER], |client, _| vec![client.ask(0, &RemoveRaftVoterRequest::default()).error_code];
    DescribeQuorum "" => [CLUSTER], |client, _| {
        vec![client.ask(1, &DescribeQuorumRequest::default()).error_code]
    };
    DescribeCluster "shows no operations" => [0, 0], |client, _| {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = client.ask(1, &request.with_endpoint_type(1));
        vec![response.error_code, i16::try_from(response.cluster_authorized_operations).unwrap()]
    };
}
