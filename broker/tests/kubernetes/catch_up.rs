//! Tests a broker whose responses from the API server are delayed, so that it has not yet seen changes that
//! other brokers have already confirmed to clients.

use std::{collections::BTreeMap, net::SocketAddr};

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterConfigsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
        DescribeConfigsRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest, GroupId,
        ListOffsetsRequest, MetadataRequest, OffsetCommitRequest,
        alter_configs_request::{AlterConfigsResource, AlterableConfig},
        create_partitions_request::CreatePartitionsTopic,
        create_topics_request::CreatableTopic,
        describe_configs_request::DescribeConfigsResource,
        describe_topic_partitions_request::TopicRequest,
        elect_leaders_request::TopicPartitions,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
        metadata_request::MetadataRequestTopic,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use kube::{
    ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams},
};
use milena_crds::{KafkaCluster, KafkaTopic, names};
use milena_protocol::messages::{
    InitializeShareGroupStateRequest, ShareFetchRequest,
    initialize_share_group_state_request::{InitializeStateData, PartitionData},
    share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic},
};
use milena_test_support::{
    control_plane,
    skip::skip_without_loopback_range,
    wire::{Client, Process, batch, name, produce},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::spawn_blocking,
};
use uuid::Uuid;

use crate::scene::{Scene, wait_for};

mod added_partitions;
mod lost_states;

/// Resource types of configs.
const TOPIC: i8 = 2;
const GROUP: i8 = 32;
const UNKNOWN: i16 = ResponseError::UnknownTopicOrPartition.code();

/// A cluster whose operator is played by the test.
struct Cluster {
    scene: Scene,
    lagging: Process,
    /// Whether the API server's responses to the lagging broker are held back.
    is_paused: watch::Sender<bool>,
    states: BTreeMap<String, String>,
}

impl Cluster {
    /// Starts an API server and a broker whose API server responses the test can delay. The broker's address
    /// is derived from `id`, so each test needs its own broker ids.
    async fn start(id: i32) -> Option<Cluster> {
        if skip_without_loopback_range() {
            return None;
        }
        let scene = Scene::new(&control_plane::assets()?).await;
        let server = scene.plane.access.server.authority().unwrap().as_str().parse().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let kubeconfig = scene.plane.kubeconfig_by(&format!("https://{}", listener.local_addr().unwrap()));
        let (is_paused, paused) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(forward(near, server, paused.clone()));
            }
        });
        let lagging = scene.start_one(id, &kubeconfig);
        scene.registered_in(&format!("demo-{id}"), 1).await;
        Some(Cluster { scene, lagging, is_paused, states: BTreeMap::new() })
    }

    fn pause(&self) {
        self.is_paused.send_replace(true);
    }

    /// Creates a topic with one partition on `leader`.
    async fn create(&mut self, topic: &str, leader: i32) -> Uuid {
        let object = names::object_name(topic);
        self.scene.make(&object, "demo", Some(topic)).await;
        let id = self.scene.api::<KafkaTopic>().get(&object).await.unwrap().topic_id().unwrap();
        let lease = self.scene.registered_in(&format!("demo-{leader}"), 1).await;
        let generation = &lease.annotations()[names::LOG_GENERATION];
        let state = format!(
            "replicas={leader} leader={leader} leaderEpoch=1 partitionEpoch=1 isr={leader}.{generation} elr="
        );
        self.states.insert(format!("{id}/0"), state);
        self.scene.write_states(self.states.clone()).await;
        id
    }

    async fn delete(&mut self, topic: &str, id: Uuid) {
        self.scene.api::<KafkaTopic>().delete(topic, &DeleteParams::default()).await.unwrap();
        self.states.remove(&format!("{id}/0"));
        self.scene.write_states(self.states.clone()).await;
    }

    async fn configure_topic(&self, topic: &str, config: Value) {
        let patch = Patch::Merge(json!({ "spec": { "config": config } }));
        self.scene.api::<KafkaTopic>().patch(topic, &PatchParams::default(), &patch).await.unwrap();
    }

    async fn configure_group(&self, config: Value) {
        let patch = Patch::Merge(json!({ "spec": { "configByGroup": { "g": config } } }));
        self.scene.api::<KafkaCluster>().patch("demo", &PatchParams::default(), &patch).await.unwrap();
    }

    /// Sends a request to the lagging broker and returns the result. Once the broker has received the
    /// request, the API server's responses to that broker are no longer held back.
    async fn ask<T: Send + 'static>(
        &self,
        api: &str,
        mut client: Client,
        request: impl FnOnce(&mut Client) -> T + Send + 'static,
    ) -> T {
        let before = self.lagging.asked(api);
        let response = spawn_blocking(move || request(&mut client));
        wait_for(api, async || (self.lagging.asked(api) > before).then_some(()).ok_or("not received")).await;
        self.is_paused.send_replace(false);
        response.await.unwrap()
    }

    /// Sends `request` with [`Cluster::ask`] and returns its error code. Retries if the code means that the
    /// broker's metadata did not catch up in time.
    async fn code(&self, api: &str, topic: &str, request: Request) -> i16 {
        use ResponseError::{CoordinatorLoadInProgress, LeaderNotAvailable, NotController};
        let retriable =
            [CoordinatorLoadInProgress, LeaderNotAvailable, NotController].map(|error| error.code());
        wait_for(api, async || {
            let topic = topic.to_owned();
            let code = self.ask(api, self.lagging.connect(), move |client| request(client, &topic)).await;
            if retriable.contains(&code) { Err(code) } else { Ok(code) }
        })
        .await
    }
}

/// Forwards one connection to the API server, and holds responses back during a pause.
async fn forward(mut near: TcpStream, server: SocketAddr, mut paused: watch::Receiver<bool>) {
    let Ok(mut far) = TcpStream::connect(server).await else { return };
    let ((mut from_broker, mut to_broker), (mut from_server, mut to_server)) = (near.split(), far.split());
    let responses = async {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
            let is_open = paused.wait_for(|paused| !paused).await.is_ok();
            if !is_open || to_broker.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        _ = copy(&mut from_broker, &mut to_server) => {}
        () = responses => {}
    }
}

/// Sends a request about a topic and returns its error code.
type Request = fn(&mut Client, &str) -> i16;

fn alter(client: &mut Client, kind: i8, resource: &str, key: &'static str, value: &'static str) -> i16 {
    let config = AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(resource.to_owned().into())
        .with_configs(vec![config]);
    client.ask(2, &AlterConfigsRequest::default().with_resources(vec![resource])).responses[0].error_code
}

fn alter_topic(client: &mut Client, topic: &str) -> i16 {
    alter(client, TOPIC, topic, "retention.ms", "1000")
}

fn alter_group(client: &mut Client, group: &str) -> i16 {
    alter(client, GROUP, group, "share.auto.offset.reset", "earliest")
}

fn describe_configs(client: &mut Client, topic: &str) -> i16 {
    let resource =
        DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(name(topic).0);
    client.ask(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).results[0].error_code
}

fn metadata(client: &mut Client, topic: &str) -> i16 {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
    let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
    client.ask(9, &request).topics[0].error_code
}

fn describe_partitions(client: &mut Client, topic: &str) -> i16 {
    let topics = vec![TopicRequest::default().with_name(name(topic))];
    client.ask(0, &DescribeTopicPartitionsRequest::default().with_topics(topics)).topics[0].error_code
}

fn validate_growth(client: &mut Client, topic: &str) -> i16 {
    let topic = CreatePartitionsTopic::default().with_name(name(topic)).with_count(2).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_validate_only(true);
    client.ask(3, &request).results[0].error_code
}

/// Creates a topic without waiting for its partitions to get leaders, and returns the error code.
/// REQUEST_TIMED_OUT therefore means that the KafkaTopic was created.
fn create_topic(client: &mut Client, topic: &str) -> i16 {
    let topic =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(0);
    client.ask(7, &request).topics[0].error_code
}

fn delete_topic(client: &mut Client, topic: &str) -> i16 {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(60_000);
    client.ask(5, &request).responses[0].error_code
}

fn elect_leaders(client: &mut Client, topic: &str) -> i16 {
    let partitions = TopicPartitions::default().with_topic(name(topic)).with_partitions(vec![0]);
    let response =
        client.ask(2, &ElectLeadersRequest::default().with_topic_partitions(Some(vec![partitions])));
    response.replica_election_results[0].partition_result[0].error_code
}

fn commit_offset(client: &mut Client, topic: &str) -> i16 {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic = OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(partitions);
    let request = OffsetCommitRequest::default().with_group_id(GroupId("g".into())).with_topics(vec![topic]);
    client.ask(8, &request).topics[0].partitions[0].error_code
}

/// Returns the error code and the end offset of partition 0.
fn end_offset(client: &mut Client, topic: &str) -> (i16, i64) {
    let partitions = vec![ListOffsetsPartition::default().with_timestamp(-1)];
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(partitions);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let partition = &client.ask(5, &request).topics[0].partitions[0];
    (partition.error_code, partition.offset)
}

async fn wait_for_end(broker: &Process, topic: &str, end: i64) {
    wait_for(topic, async || match end_offset(&mut broker.connect(), topic) {
        (0, found) if found == end => Ok(()),
        other => Err(other),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_see_changes_that_the_watch_has_not_delivered_yet() {
    const LAGGING: i32 = 20;
    let Some(mut cluster) = Cluster::start(LAGGING).await else { return };
    cluster.create("__consumer_offsets", LAGGING).await;
    wait_for_end(&cluster.lagging, "__consumer_offsets", 0).await;
    let requests: [(&str, Request, i16); 8] = [
        ("AlterConfigs", alter_topic, 0),
        ("DescribeConfigs", describe_configs, 0),
        ("Metadata", metadata, 0),
        ("DescribeTopicPartitions", describe_partitions, 0),
        ("CreatePartitions", validate_growth, 0),
        ("ElectLeaders", elect_leaders, ResponseError::ElectionNotNeeded.code()),
        ("OffsetCommit", commit_offset, 0),
        ("DeleteTopics", delete_topic, 0),
    ];
    for (api, request, expected) in requests {
        let topic = api.to_lowercase();
        cluster.pause();
        cluster.create(&topic, LAGGING).await;
        assert_eq!(cluster.code(api, &topic, request).await, expected, "{api}");
        assert_eq!(cluster.code(api, "missing", request).await, UNKNOWN, "{api}");
    }

    // The following requests set a config to the value that the lagging broker still has cached. The broker
    // must store them anyway, because the real value has changed.
    cluster.pause();
    cluster.configure_topic("alterconfigs", json!({ "retention.ms": "2000" })).await;
    assert_eq!(cluster.code("AlterConfigs", "alterconfigs", alter_topic).await, 0);
    let topic = cluster.scene.api::<KafkaTopic>().get("alterconfigs").await.unwrap();
    assert_eq!(topic.spec.config["retention.ms"].as_str(), "1000");
    assert_eq!(cluster.code("AlterConfigs", "g", alter_group).await, 0);
    cluster.pause();
    cluster.configure_group(json!({ "share.auto.offset.reset": "latest" })).await;
    assert_eq!(cluster.code("AlterConfigs", "g", alter_group).await, 0);
    let spec = cluster.scene.api::<KafkaCluster>().get("demo").await.unwrap().spec;
    assert_eq!(spec.config_by_group["g"]["share.auto.offset.reset"].as_str(), "earliest");

    // A deleted topic's name can be reused at once, even through a broker that has not seen the deletion yet.
    let id = cluster.create("again", LAGGING).await;
    wait_for_end(&cluster.lagging, "again", 0).await;
    cluster.pause();
    cluster.delete("again", id).await;
    assert_eq!(
        cluster.code("CreateTopics", "again", create_topic).await,
        ResponseError::RequestTimedOut.code()
    );
    assert_ne!(cluster.scene.api::<KafkaTopic>().get("again").await.unwrap().topic_id(), Some(id));

    // While the API server is down, the broker still serves the topics that it knows. For other topics it
    // returns a retriable error, never UNKNOWN_TOPIC_OR_PARTITION.
    cluster.scene.plane.stop_api_server();
    let client = &mut cluster.lagging.connect();
    for (api, request, _) in requests {
        let error = ResponseError::try_from_code(request(client, "missing")).unwrap();
        assert!(error.is_retriable() && error.code() != UNKNOWN, "{api}: {error}");
    }
    for request in [describe_configs, metadata, describe_partitions, commit_offset] {
        assert_eq!(request(client, "metadata"), 0);
    }
}

/// Fetches for member `m` of share group `g`, optionally rejecting offset 0, and returns whether records were acquired.
fn share_fetch(client: &mut Client, topic_id: Uuid, epoch: i32, rejects: bool) -> bool {
    let rejection = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![3] };
    let acknowledgement_batches = rejects.then_some(rejection).into_iter().collect();
    let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches }];
    let request = ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: epoch,
        max_wait_ms: 100,
        max_records: 1,
        batch_size: 1,
        topics: vec![FetchTopic { topic_id, partitions }],
        ..Default::default()
    };
    let response = client.ask(1, &request);
    assert_eq!(response.error_code, 0);
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| {
        assert_eq!((partition.error_code, partition.acknowledge_error_code), (0, 0), "{partition:?}");
        !partition.acquired_records.is_empty()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_leader_serves_the_first_share_fetch_and_keeps_the_dead_letter() {
    const LAGGING: i32 = 21;
    const CURRENT: i32 = 22;
    let Some(mut cluster) = Cluster::start(LAGGING).await else { return };
    let current = cluster.scene.start_one(CURRENT, &cluster.scene.plane.kubeconfig());
    let topic_id = cluster.create("jobs", LAGGING).await;
    wait_for_end(&cluster.lagging, "jobs", 0).await;
    produce(&mut cluster.lagging.connect(), topic_id, 0, batch(10));

    cluster.pause();
    let config =
        json!({ "share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": "dlq.jobs" });
    cluster.configure_group(config).await;
    cluster.create(names::SHARE_STATE_TOPIC, CURRENT).await;
    let partitions = vec![PartitionData { partition: 0, state_epoch: 1, start_offset: -1 }];
    let topics = vec![InitializeStateData { topic_id, partitions }];
    let initialize = InitializeShareGroupStateRequest { group_id: "g".into(), topics };
    wait_for("the share partition is initialized", async || {
        let code = current.connect().ask(0, &initialize).results[0].partitions[0].error_code;
        if code == 0 { Ok(()) } else { Err(code) }
    })
    .await;
    let mut consumer = cluster.lagging.connect();
    let first = move |client: &mut Client| share_fetch(client, topic_id, 0, false);
    let (mut has_record, mut epoch) = (cluster.ask("ShareFetch", consumer.twin(), first).await, 1);
    wait_for("the record is delivered", async || {
        if !has_record {
            has_record = share_fetch(&mut consumer, topic_id, epoch, false);
            epoch += 1;
        }
        has_record.then_some(()).ok_or("no record")
    })
    .await;

    cluster.pause();
    cluster.create("dlq.jobs", CURRENT).await;
    let object = names::object_name("dlq.jobs");
    cluster.configure_topic(&object, json!({ "errors.deadletterqueue.group.enable": "true" })).await;
    share_fetch(&mut consumer, topic_id, epoch, true);
    cluster.is_paused.send_replace(false);
    wait_for_end(&current, "dlq.jobs", 1).await;
}
