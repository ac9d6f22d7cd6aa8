//! The broker binary, started as the operator starts it.

use k8s_openapi::api::coordination::v1::Lease;
use kafka_protocol::messages::{
    ListOffsetsRequest, MetadataRequest, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    metadata_request::MetadataRequestTopic,
};
use kafka_protocol::protocol::StrBytes;
use kube::{
    ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};
use milena_cluster_protocol::{
    Introduction, KeyPair, MAX_FRAME, Member, Tls, disk_topics, introduce, operator_annotation, read_frame,
};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaTopic, names};
use milena_test_support::wire::{Client, Process, free_ports};
use serde_json::json;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use tokio_rustls::TlsConnector;
use uuid::Uuid;

use crate::scene::{Scene, wait_for};

impl Scene {
    /// Checks the life cycle of a broker process. It registers, leads a partition, still leads after it is
    /// killed and restarted while the API server is down, and releases its Lease on shutdown.
    pub(crate) async fn a_process_serves(&mut self) {
        let internal_port = free_ports(1);
        let mut process = self.start_process(internal_port);
        let lease = self.registered_in("demo-1", 1).await;
        let generation = lease.annotations()[names::LOG_GENERATION].clone();
        self.make("served", "demo", None).await;
        self.make("later", "demo", None).await;
        let id = self.api::<KafkaTopic>().get("served").await.unwrap().topic_id().unwrap();
        self.lead_by(1, &generation, id, 1, 1).await;
        leads(&process).await;
        let metadata = process.connect().ask(9, &MetadataRequest::default().with_topics(None));
        let me = metadata.brokers.iter().find(|broker| broker.node_id.0 == 1).unwrap();
        let forwarded = ("localhost", i32::from(process.port) + 1);
        assert_eq!((me.host.as_str(), me.port), forwarded, "as a port-forward reaches it");
        let label = format!("default/demo ({:.6})", metadata.cluster_id.as_deref().unwrap());
        let response = process.http_get("/api/cluster");
        assert!(response.contains(&label), "{response}");

        self.plane.stop_api_server();
        process.kill_and_restart();
        leads(&process).await;

        self.plane.start_api_server().await;
        self.registered_in("demo-1", 2).await;
        self.unpersisted_state_is_not_acted_on(&mut process, &generation, id).await;
        assert!(process.terminate(), "the shutdown was not clean");
        let marker = process.data.path().join(".kafka_cleanshutdown");
        assert!(!marker.exists(), "the next start would treat its saved state as complete");
        let spec = self.api::<Lease>().get("demo-1").await.unwrap().spec.unwrap();
        assert_eq!(spec.holder_identity, None);
        std::fs::remove_dir(process.data.path().join("last-known-state.new")).unwrap();
        self.restored_volume_gets_a_new_generation(&mut process, &generation).await;
        self.disk_topics_are_reported_to_a_new_cluster(&mut process, internal_port, id).await;
    }

    /// Starts broker 1 as the operator does.
    pub(crate) fn start_process(&self, internal_port: u16) -> Process {
        self.start_process_with(internal_port, &[])
    }

    /// Starts broker 1 with additional environment variables.
    pub(crate) fn start_process_with(&self, internal_port: u16, more: &[(&str, &str)]) -> Process {
        let kubeconfig = self.data_dir.path().join("kubeconfig");
        std::fs::write(&kubeconfig, self.plane.kubeconfig()).unwrap();
        let settings = self.data_dir.path().join("broker.properties");
        std::fs::write(&settings, "# by the operator\nnum.partitions=3\nno.such.setting=1\n").unwrap();
        let variables = [
            ("KUBECONFIG", kubeconfig.to_str().unwrap()),
            ("MILENA_CLUSTER", "demo"),
            ("MILENA_NAMESPACE", "default"),
            ("MILENA_POD_NAME", "demo-1"),
            ("MILENA_POD_IP", "127.0.0.1"),
            ("MILENA_INTERNAL_LISTEN", &format!("127.0.0.1:{internal_port}")),
            ("MILENA_CONFIG_FILE", settings.to_str().unwrap()),
        ];
        Process::start_with(&[], &[&variables, more].concat())
    }

    /// Checks that a broker reports the topics on its disk to a new cluster. Deletes all Kubernetes
    /// resources, and restarts the broker with its old data under a new KafkaCluster of the same name.
    async fn disk_topics_are_reported_to_a_new_cluster(&self, process: &mut Process, port: u16, id: Uuid) {
        let later = self.api::<KafkaTopic>().get("later").await.unwrap().topic_id().unwrap();
        assert!(process.terminate());
        let (all, gone) = (ListParams::default(), DeleteParams::default());
        self.api::<KafkaTopic>().delete_collection(&gone, &all).await.unwrap();
        self.api::<KafkaPartitions>().delete_collection(&gone, &all).await.unwrap();
        self.api::<Lease>().delete_collection(&gone, &all).await.unwrap();
        self.api::<KafkaCluster>().delete("demo", &gone).await.unwrap();
        self.make_cluster().await;
        process.kill_change_restart(|_| {});
        let response = wait_for("it knows its cluster", async || {
            let response = self.disk_topics(port).await?;
            if response.topics.is_some() { Ok(response) } else { Err(format!("{response:?}")) }
        })
        .await;
        let topics = response.topics.unwrap();
        let served = &topics[&id];
        assert_eq!((served.name.as_str(), served.partitions, &served.logs), ("served", 1, &[0].into()));
        assert_eq!((response.broker, served.in_sync.keys().copied().collect()), (1, vec![1]));
        assert!(topics[&later].logs.is_empty() && topics[&later].in_sync.contains_key(&0), "{topics:?}");
        // If the KafkaTopic is re-created with the topic's old ID, the broker serves the log that is on its
        // disk.
        let lease = wait_for("it registers in the new cluster", async || {
            self.api::<Lease>().get_opt("demo-1").await.unwrap().ok_or("no Lease")
        })
        .await;
        self.make("served", "demo", None).await;
        let annotation = json!({ "metadata": { "annotations": { names::TOPIC_ID: id } } });
        let api = self.api::<KafkaTopic>();
        api.patch("served", &PatchParams::default(), &Patch::Merge(annotation)).await.unwrap();
        self.lead_by(1, &lease.annotations()[names::LOG_GENERATION], id, 1, 100).await;
        leads(process).await;
        assert!(!self.disk_topics(port).await.unwrap().topics.unwrap().contains_key(&id));
    }

    /// Returns the topics that are in the broker's log directories but not served.
    pub(crate) async fn disk_topics(&self, port: u16) -> Result<disk_topics::Response, String> {
        let frame = self.call_as_operator(port, &disk_topics::Request::default().encode()).await?;
        Ok(disk_topics::Response::decode(&frame).unwrap())
    }

    /// Sends a request to broker 1 as the operator, and returns the response. First puts a new operator key
    /// into the broker's Lease, so that the broker accepts the connection.
    pub(crate) async fn call_as_operator(&self, port: u16, question: &[u8]) -> Result<Vec<u8>, String> {
        let lease = self.api::<Lease>().get_opt("demo-1").await.unwrap().ok_or("no Lease")?;
        let (key, epoch) = (KeyPair::generate().unwrap(), lease.spec.unwrap().lease_transitions.unwrap());
        let note = json!({ names::OPERATOR_KEY: operator_annotation(key.public(), epoch) });
        let note = Patch::Merge(json!({ "metadata": { "annotations": note } }));
        self.api::<Lease>().patch("demo-1", &PatchParams::default(), &note).await.unwrap();
        let pending = async {
            let tcp = TcpStream::connect(("127.0.0.1", port)).await?;
            let connector = TlsConnector::from(Tls::new(&key).unwrap().client);
            let mut stream = connector.connect(Tls::server_name().unwrap(), tcp).await?;
            introduce(&mut stream, Introduction { from: Member::Operator, to: 1, encrypt: true }).await?;
            stream.write_all(question).await?;
            stream.flush().await?;
            read_frame(&mut stream, MAX_FRAME).await
        };
        pending.await.map_err(|error: std::io::Error| error.to_string())
    }

    /// The volume is backed up between two runs of the broker, and restored after the second run.
    async fn restored_volume_gets_a_new_generation(&self, process: &mut Process, generation: &str) {
        let backup = tempfile::tempdir().unwrap();
        let backup = backup.path().join("data");
        let lease = self.api::<Lease>().get("demo-1").await.unwrap();
        let epoch = 1 + lease.spec.unwrap().lease_transitions.unwrap();
        process.kill_change_restart(|_| {});
        assert_eq!(
            self.generation_in(epoch).await,
            generation,
            "state that was not persisted must not change the generation"
        );
        leads(process).await;
        assert!(process.terminate());
        process.kill_change_restart(|data| copy(data, &backup));
        assert_eq!(self.generation_in(epoch + 1).await, generation, "after a clean shutdown");
        assert!(process.terminate());
        process.kill_change_restart(|data| {
            std::fs::remove_dir_all(data).unwrap();
            copy(&backup, data);
        });
        let next = generation.replace("-0", "-1");
        assert_eq!(
            self.generation_in(epoch + 2).await,
            next,
            "the backup lacks the later incarnation's records"
        );
    }

    /// Returns the log generation in the Lease once it has the given broker epoch.
    async fn generation_in(&self, epoch: i32) -> String {
        self.registered_in("demo-1", epoch).await.annotations()[names::LOG_GENERATION].clone()
    }

    /// Checks that the broker does not act on a partition state that it could not save to its
    /// `last-known-state` file. To make saving fail, the test creates a directory at the path of the
    /// temporary file.
    async fn unpersisted_state_is_not_acted_on(&self, process: &mut Process, generation: &str, id: Uuid) {
        let in_the_way = process.data.path().join("last-known-state.new");
        wait_for("the broker's temporary file is gone", async || std::fs::create_dir(&in_the_way)).await;
        process.kill_and_restart();
        leads(process).await;
        let other = self.api::<KafkaTopic>().get("later").await.unwrap().topic_id().unwrap();
        let own = format!("replicas=1 leader=1 leaderEpoch=2 partitionEpoch=2 isr=1.{generation} elr=");
        let others = "replicas=0 leader=0 leaderEpoch=2 partitionEpoch=2 isr=0.9f2c41d7-0 elr=".to_owned();
        self.write_states([(format!("{id}/0"), own), (format!("{other}/0"), others)].into()).await;
        until("the partition of another broker", || leader_epoch(process, "later") == Some(2)).await;
        assert_eq!(leader_epoch(process, "served"), Some(1), "acted on state before persisting it");
        std::fs::remove_dir(&in_the_way).unwrap();
        until("the newest state", || leader_epoch(process, "served") == Some(2)).await;
        leads(process).await;
        self.registered_in("demo-1", 3).await;
        std::fs::create_dir(&in_the_way).unwrap();
        process.kill_and_restart();
        leads(process).await;
        self.registered_in("demo-1", 4).await;
    }
}

/// Waits until the broker responds as the partition's leader.
async fn leads(process: &Process) {
    wait_for("it leads", async || match list_offset(&mut process.connect()) {
        (0, 0) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// Copies a directory like `cp -a`.
fn copy(from: &std::path::Path, to: &std::path::Path) {
    let done = std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(done.success());
}

async fn until(what: &str, seen: impl Fn() -> bool) {
    wait_for(what, async || seen().then_some(()).ok_or("never")).await;
}

/// Returns the leader epoch of a topic's first partition, or `None` if the topic is unknown.
fn leader_epoch(process: &Process, topic: &'static str) -> Option<i32> {
    let wanted = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(topic))));
    let request =
        MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
    let response = process.connect().ask(9, &request);
    response.topics[0].partitions.first().map(|partition| partition.leader_epoch)
}

/// Returns the error code and latest offset of the topic `served`.
fn list_offset(client: &mut Client) -> (i16, i64) {
    let partition = ListOffsetsPartition::default().with_partition_index(0).with_timestamp(-1);
    let name = TopicName(StrBytes::from_static_str("served"));
    let topic = ListOffsetsTopic::default().with_name(name).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let response = client.ask(5, &request);
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.offset)
}
