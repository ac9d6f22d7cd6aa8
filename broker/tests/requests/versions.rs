//! Every advertised version of every API returns a decodable response, for both existing and missing
//! resources.

use milena_test_support::wire::{Client, Process, TEST_TIMEOUT_MS, wait_for};

use kafka_protocol::{
    ResponseError,
    messages::{
        create_topics_request::CreatableTopic, fetch_request::*, list_offsets_request::*,
        offset_for_leader_epoch_request::*, produce_request::*, *,
    },
    protocol::{Encodable, Message, Request, StrBytes},
};
use milena_records::BatchBuilder;
use uuid::Uuid;

fn name(text: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(text))
}

/// Returns the API versions that the broker advertises.
fn served(client: &mut Client) -> Vec<(i16, i16, i16)> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    let response = client.ask(4, &request);
    assert_eq!(response.error_code, 0);
    response.api_keys.iter().map(|row| (row.api_key, row.min_version, row.max_version)).collect()
}

/// Runs `check` for every API version that both the broker and the `kafka-protocol` crate support. The broker
/// also supports one newer ListOffsets version with an unchanged format, which `list_offsets.rs` tests.
fn each_version<R: Request + Message + Encodable>(served: &[(i16, i16, i16)], mut check: impl FnMut(i16)) {
    let (_, min, max) = served.iter().find(|(key, _, _)| *key == R::KEY).expect("not served");
    for version in (*min).max(R::VERSIONS.min)..=(*max).min(R::VERSIONS.max) {
        check(version);
    }
}

fn create(client: &mut Client, topic: &'static str) -> Uuid {
    let requested =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1);
    let request =
        CreateTopicsRequest::default().with_topics(vec![requested]).with_timeout_ms(TEST_TIMEOUT_MS);
    let response = client.ask(7, &request);
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    response.topics[0].topic_id
}

fn batch() -> bytes::Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.append(1_000, Some(b"key"), Some(b"value"), &[]).unwrap();
    builder.build().unwrap()
}

#[test]
fn data_apis_respond_in_every_version() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let served = served(&mut client);
    let id = create(&mut client, "sample");
    for (topic, id, exists) in [("sample", id, true), ("missing", Uuid::from_u128(7), false)] {
        each_version::<ProduceRequest>(&served, |version| {
            let data = PartitionProduceData::default().with_records(Some(batch()));
            let topic = match version {
                13.. => TopicProduceData::default().with_topic_id(id),
                _ => TopicProduceData::default().with_name(name(topic)),
            };
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(TEST_TIMEOUT_MS)
                .with_topic_data(vec![topic.with_partition_data(vec![data])]);
            let response = client.ask(version, &request);
            let code = response.responses[0].partition_responses[0].error_code;
            assert_eq!(code == 0, exists, "version {version}: {code}");
        });
        each_version::<FetchRequest>(&served, |version| {
            for offset in [0, 1_000_000] {
                let requested =
                    FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
                let topic = match version {
                    13.. => FetchTopic::default().with_topic_id(id),
                    _ => FetchTopic::default().with_topic(name(topic)),
                };
                let request = FetchRequest::default()
                    .with_max_wait_ms(1)
                    .with_max_bytes(1 << 20)
                    .with_topics(vec![topic.with_partitions(vec![requested])]);
                let response = client.ask(version, &request);
                let code = response.responses[0].partitions[0].error_code;
                assert_eq!(code == 0, exists && offset == 0, "version {version}: {code}");
            }
        });
        each_version::<ListOffsetsRequest>(&served, |version| {
            for time in [-1, -2, 500] {
                let requested = ListOffsetsPartition::default().with_timestamp(time);
                let topic =
                    ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![requested]);
                let request = ListOffsetsRequest::default().with_topics(vec![topic]);
                let code = client.ask(version, &request).topics[0].partitions[0].error_code;
                assert_eq!(code == 0, exists, "version {version}: {code}");
            }
        });
        each_version::<OffsetForLeaderEpochRequest>(&served, |version| {
            let requested = OffsetForLeaderPartition::default();
            let topic =
                OffsetForLeaderTopic::default().with_topic(name(topic)).with_partitions(vec![requested]);
            let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
            let code = client.ask(version, &request).topics[0].partitions[0].error_code;
            assert_eq!(code == 0, exists, "version {version}: {code}");
        });
    }
}

/// ApiVersions before version 4 omits supported features whose minimum level is 0, because Kafka 3 Java
/// clients fail on them.
#[test]
fn supported_features_require_api_versions_4() {
    let broker = Process::start(&[]);
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    let responses = [3, 4].map(|version| broker.connect().ask(version, &request));
    let levels =
        responses.each_ref().map(|response| response.supported_features.iter().map(|one| one.min_version));
    assert_eq!(levels.map(Iterator::collect::<Vec<i16>>), [vec![30], vec![0, 0, 0, 0, 30]]);
    assert!(responses.iter().all(|response| response.finalized_features.len() == 5));
}

#[test]
fn admin_apis_respond_in_every_version() {
    let broker = Process::start(&["--config", "auto.create.topics.enable=false"]);
    let mut client = broker.connect();
    let served = served(&mut client);
    create(&mut client, "sample");
    each_version::<MetadataRequest>(&served, |version| {
        for topic in ["sample", "missing", "not/legal"] {
            let requested = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
            let request = MetadataRequest::default()
                .with_topics(Some(vec![requested]))
                .with_allow_auto_topic_creation(version < 4);
            let response = client.ask(version, &request);
            assert_eq!(response.brokers.len(), 1);
            assert_eq!(response.topics[0].error_code == 0, topic == "sample", "version {version}");
            if version >= 8 {
                assert_eq!(
                    response.topics[0].topic_authorized_operations,
                    i32::MIN,
                    "authorized operations were not requested"
                );
                let with_operations = request.with_include_topic_authorized_operations(true);
                let reported = client.ask(version, &with_operations).topics[0].topic_authorized_operations;
                assert_eq!(reported, 0b1101_1111_1000, "version {version}");
            }
        }
    });
    each_version::<CreateTopicsRequest>(&served, |version| {
        let replicas = |replicas| {
            let requested = CreatableTopic::default().with_name(name("other")).with_num_partitions(1);
            vec![requested.with_replication_factor(replicas)]
        };
        let twice = CreateTopicsRequest::default().with_topics(replicas(3)).with_timeout_ms(TEST_TIMEOUT_MS);
        let code = client.ask(version, &twice).topics[0].error_code;
        assert_eq!(code, ResponseError::InvalidReplicationFactor.code(), "version {version}");
        let valid = twice.with_topics(replicas(1)).with_validate_only(true);
        let response = &client.ask(version, &valid).topics[0];
        assert_eq!((response.error_code, &response.error_message), (0, &None), "version {version}");
    });
    each_version::<CreatePartitionsRequest>(&served, |version| {
        let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(name("sample"));
        let request = CreatePartitionsRequest::default().with_topics(vec![topic.with_count(1)]);
        let code = client.ask(version, &request).results[0].error_code;
        assert_eq!(code, ResponseError::InvalidPartitions.code(), "version {version}");
    });
    each_version::<DeleteRecordsRequest>(&served, |version| {
        let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(9);
        let topic = delete_records_request::DeleteRecordsTopic::default().with_name(name("sample"));
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let code = client.ask(version, &request).topics[0].partitions[0].error_code;
        assert_eq!(code, ResponseError::OffsetOutOfRange.code(), "version {version}");
    });
    each_version::<InitProducerIdRequest>(&served, |version| {
        let response = client.ask(version, &InitProducerIdRequest::default().with_transactional_id(None));
        assert!(response.error_code == 0 && response.producer_id.0 >= 0, "version {version}");
    });
    each_version::<DescribeLogDirsRequest>(&served, |version| {
        let response = client.ask(version, &DescribeLogDirsRequest::default().with_topics(None));
        assert_eq!(response.results[0].topics.len(), 1, "version {version}");
    });
    each_version::<AlterReplicaLogDirsRequest>(&served, |version| {
        let topic = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default()
            .with_name(name("sample"))
            .with_partitions(vec![0]);
        let dir = alter_replica_log_dirs_request::AlterReplicaLogDir::default()
            .with_path(StrBytes::from_static_str("/nowhere"))
            .with_topics(vec![topic]);
        let response = client.ask(version, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
        assert_eq!(response.results[0].partitions[0].error_code, 57, "version {version}");
    });
    each_version::<DescribeClusterRequest>(&served, |version| {
        let response = client.ask(version, &DescribeClusterRequest::default());
        assert_eq!((response.error_code, response.brokers.len()), (0, 1), "version {version}");
        assert_eq!(response.cluster_authorized_operations, i32::MIN, "version {version}");
        let with_operations =
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        assert_eq!(client.ask(version, &with_operations).cluster_authorized_operations, 0b1_1111_1010_0000);
    });
    each_version::<DescribeTopicPartitionsRequest>(&served, |version| {
        let topics = ["sample", "missing"]
            .map(|topic| describe_topic_partitions_request::TopicRequest::default().with_name(name(topic)));
        let request = DescribeTopicPartitionsRequest::default().with_topics(topics.to_vec());
        let response = client.ask(version, &request.with_response_partition_limit(10));
        let codes: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, [ResponseError::UnknownTopicOrPartition.code(), 0], "version {version}");
    });
    each_version::<ListPartitionReassignmentsRequest>(&served, |version| {
        let response = client.ask(version, &ListPartitionReassignmentsRequest::default());
        assert_eq!(response.error_code, 0, "version {version}");
    });
    each_version::<DeleteTopicsRequest>(&served, |version| {
        let missing = name("missing");
        let request = match version {
            6.. => DeleteTopicsRequest::default().with_topics(vec![
                delete_topics_request::DeleteTopicState::default().with_name(Some(missing)),
            ]),
            _ => DeleteTopicsRequest::default().with_topic_names(vec![missing]),
        };
        let code = client.ask(version, &request).responses[0].error_code;
        assert_eq!(code, ResponseError::UnknownTopicOrPartition.code(), "version {version}");
    });
}

#[test]
fn config_apis_respond_in_every_version() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let served = served(&mut client);
    create(&mut client, "sample");
    let text = StrBytes::from_static_str;
    each_version::<DescribeConfigsRequest>(&served, |version| {
        for (kind, resource, known) in [
            (2, "sample", true),
            (2, "missing", false),
            (4, "0", true),
            (8, "0", true),
            (8, "", false),
            (32, "group", true),
        ] {
            let requested = describe_configs_request::DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(resource))
                .with_configuration_keys(None);
            let request = DescribeConfigsRequest::default()
                .with_resources(vec![requested])
                .with_include_synonyms(true)
                .with_include_documentation(version >= 3);
            let result = &client.ask(version, &request).results[0];
            assert_eq!(result.error_code == 0, known, "version {version}, {kind} {resource}");
            assert_eq!(result.configs.is_empty(), !known);
        }
    });
    each_version::<ListConfigResourcesRequest>(&served, |version| {
        let all = [(2, "sample"), (4, "0"), (8, "0")].as_slice();
        for (kinds, found) in [(vec![], all), (vec![4, 8], &all[1..]), (vec![16], &[]), (vec![99], &[])] {
            let kinds = if version == 0 { Vec::new() } else { kinds };
            let unknown = kinds == [99];
            let response =
                client.ask(version, &ListConfigResourcesRequest::default().with_resource_types(kinds));
            let listed: Vec<_> = response
                .config_resources
                .iter()
                .map(|one| (one.resource_type, &*one.resource_name))
                .collect();
            // Version 0 of the request lists only client metrics subscriptions, and Milena has none.
            assert_eq!(listed, if version == 0 { &[] } else { found }, "version {version}");
            assert_eq!(response.error_code != 0, unknown, "version {version}");
        }
    });
    each_version::<IncrementalAlterConfigsRequest>(&served, |version| {
        for (setting, value, legal) in
            [("retention.ms", "5", true), ("retention.ms", "soon", false), ("none", "5", false)]
        {
            let config = incremental_alter_configs_request::AlterableConfig::default()
                .with_name(text(setting))
                .with_value(Some(text(value)));
            let resource = incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text("sample"))
                .with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            let response = client.ask(version, &request);
            assert_eq!(response.responses[0].error_code == 0, legal, "version {version}: {response:?}");
        }
    });
    each_version::<DescribeClientQuotasRequest>(&served, |version| {
        let response = client.ask(version, &DescribeClientQuotasRequest::default());
        assert_eq!((response.error_code, response.entries), (0, Some(Vec::new())), "version {version}");
    });
    each_version::<DescribeUserScramCredentialsRequest>(&served, |version| {
        let user = describe_user_scram_credentials_request::UserName::default().with_name(text("me"));
        let named = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]));
        let response = client.ask(version, &named);
        assert_eq!(response.results[0].error_code, ResponseError::ResourceNotFound.code());
        let all = DescribeUserScramCredentialsRequest::default().with_users(None);
        assert_eq!((client.ask(version, &all).results, response.error_code), (Vec::new(), 0));
    });
    each_version::<AlterConfigsRequest>(&served, |version| {
        let resource = alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("missing"));
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        let code = client.ask(version, &request).responses[0].error_code;
        assert_eq!(code, ResponseError::UnknownTopicOrPartition.code(), "version {version}");
    });
}

#[test]
fn unknown_api_versions_version_gets_a_version_0_response() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let response = client.exchange(18, 4, &[]);
    assert!(response.is_none(), "a body that does not follow the schema ends the connection");
    let mut client = broker.connect();
    let mut body = client.exchange(ApiKey::ApiVersions as i16, 99, &[1, 2, 3]).unwrap();
    let response: ApiVersionsResponse = kafka_protocol::protocol::Decodable::decode(&mut body, 0).unwrap();
    assert_eq!(response.error_code, ResponseError::UnsupportedVersion.code());
    assert!(response.api_keys.iter().any(|row| row.api_key == 18 && row.max_version == 5));
    assert!(!served(&mut client).is_empty(), "the connection stays open");
}

#[test]
fn groups_are_found_and_described_in_every_version() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let served = served(&mut client);
    let group = StrBytes::from_static_str("group");
    // The first request creates the offsets topic, which then has to load.
    wait_for("there is a coordinator", || {
        let found = client.ask(0, &FindCoordinatorRequest::default().with_key(group.clone()));
        let described = DescribeGroupsRequest::default().with_groups(vec![GroupId(group.clone())]);
        let codes = (found.error_code, client.ask(0, &described).groups[0].error_code);
        if codes == (0, 0) { Ok(()) } else { Err(codes) }
    });
    each_version::<FindCoordinatorRequest>(&served, |version| {
        let request = match version {
            4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec![group.clone()]),
            _ => FindCoordinatorRequest::default().with_key(group.clone()),
        };
        let response = client.ask(version, &request);
        let found = response.coordinators.first().map_or(response.node_id, |one| one.node_id);
        assert_eq!((response.error_code, found.0), (0, 0), "version {version}");
        if (1..=3).contains(&version) {
            assert_eq!(response.error_message.as_deref(), Some("NONE"), "version {version}");
        }
    });
    each_version::<DescribeGroupsRequest>(&served, |version| {
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(group.clone())]);
        let response = client.ask(version, &request.with_include_authorized_operations(version >= 3));
        assert_eq!(&*response.groups[0].group_state, "Dead", "version {version}");
        // From version 6, describing an unknown group returns an error, so `authorized_operations` is left
        // unset (`i32::MIN`).
        let expected = if version >= 6 { i32::MIN } else { 0b1101_0100_1000 };
        if version >= 3 {
            assert_eq!(response.groups[0].authorized_operations, expected, "version {version}");
        }
    });
}
