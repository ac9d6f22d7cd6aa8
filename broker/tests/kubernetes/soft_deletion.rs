//! A soft-deleted topic is hidden from clients and can be restored with all its records.

use kafka_protocol::messages::{
    DescribeConfigsRequest, ListOffsetsRequest,
    describe_configs_request::DescribeConfigsResource,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use kube::{
    ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams},
};
use milena_crds::{KafkaPartitions, KafkaPartitionsSpec, KafkaTopic, deleted::DeletedTopic, names};
use milena_test_support::{
    control_plane,
    wire::{Client, Process, batch, free_ports, name, produce},
};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::scene::{Scene, wait_for};

/// Returns the error code and latest offset of a topic's first partition.
fn latest(client: &mut Client, topic: &str) -> (i16, i64) {
    let partition = ListOffsetsPartition::default().with_partition_index(0).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    let response =
        client.ask(5, &ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]));
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.offset)
}

async fn ends(process: &Process, topic: &str, wanted: (i16, i64)) {
    wait_for(topic, async || match latest(&mut process.connect(), topic) {
        found if found == wanted => Ok(()),
        other => Err(other),
    })
    .await;
}

/// Returns the broker's list of soft-deleted topics.
fn deleted_topics(process: &Process) -> Value {
    let key = "milena.deleted.topics";
    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".to_owned().into())
        .with_configuration_keys(Some(vec![key.to_owned().into()]));
    let response =
        process.connect().ask(4, &DescribeConfigsRequest::default().with_resources(vec![resource]));
    let setting = &response.results[0].configs[0];
    assert_eq!((&*setting.name, setting.read_only), (key, true));
    serde_json::from_str(setting.value.as_deref().unwrap()).unwrap()
}

/// A stand-in for the operator, which writes the KafkaPartitions objects.
struct Partitions<'a> {
    scene: &'a Scene,
    generation: String,
}

impl Partitions<'_> {
    fn led(&self, id: Uuid, epoch: i32) -> (String, String) {
        let generation = &self.generation;
        let state =
            format!("replicas=1 leader=1 leaderEpoch={epoch} partitionEpoch={epoch} isr=1.{generation} elr=");
        (format!("{id}/0"), state)
    }

    /// Returns the key and value that record a soft-deleted topic in a KafkaPartitions object.
    fn away(&self, topic: &KafkaTopic) -> (String, String) {
        let id = topic.topic_id().unwrap();
        let (_, state) = self.led(id, 1);
        let record = DeletedTopic {
            copied: false,
            asleep_since: None,
            owner_namespace: None,
            by_client_ms: None,
            object: topic.metadata.name.clone().unwrap(),
            uid: topic.own_id().unwrap(),
            deleted: topic.metadata.creation_timestamp.clone().unwrap(),
            spec: topic.spec.clone(),
            metadata: Default::default(),
            own_replicas: None,
            assigned_replicas: None,
            pinned: None,
            cut_over_from: None,
            count: 1,
            partitions: [(0, state)].into(),
            held: Default::default(),
        };
        (id.to_string(), record.text().unwrap())
    }

    async fn write(&self, texts: &[(String, String)], deleted: &[Uuid]) {
        let (partitions, restorable) = texts.iter().cloned().partition(|(key, _)| key.contains('/'));
        let now = || "2026-03-01T14:30:00Z".to_owned();
        let spec = KafkaPartitionsSpec {
            cluster: "demo".into(),
            partitions,
            restorable,
            deleted: deleted.iter().map(|id| (id.to_string(), now())).collect(),
            ..Default::default()
        };
        let (object, parameters) =
            (KafkaPartitions::new("demo-0", spec), PatchParams::apply("operator").force());
        let api = self.scene.api::<KafkaPartitions>();
        api.patch("demo-0", &parameters, &Patch::Apply(&object)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn soft_deleted_topic_keeps_its_log_when_its_name_is_reused() {
    let Some(assets) = control_plane::assets() else { return };
    let scene = Scene::new(&assets).await;
    let mut process = scene.start_process(free_ports(1));
    let lease = scene.registered_in("demo-1", 1).await;
    let partitions =
        Partitions { scene: &scene, generation: lease.annotations()[names::LOG_GENERATION].clone() };
    let topics = scene.api::<KafkaTopic>();
    scene.make("orders", "demo", None).await;
    let old = topics.get("orders").await.unwrap();
    let id = old.topic_id().unwrap();
    partitions.write(&[partitions.led(id, 1)], &[]).await;
    ends(&process, "orders", (0, 0)).await;
    (0..3).for_each(|_| produce(&mut process.connect(), id, 0, batch(10)));

    // A topic re-created with the same name is empty.
    topics.delete("orders", &DeleteParams::default()).await.unwrap();
    let away = partitions.away(&old);
    partitions.write(std::slice::from_ref(&away), &[]).await;
    ends(&process, "orders", (3, -1)).await;
    scene.make("orders", "demo", None).await;
    let new = topics.get("orders").await.unwrap().topic_id().unwrap();
    partitions.write(&[away.clone(), partitions.led(new, 1)], &[]).await;
    ends(&process, "orders", (0, 0)).await;
    let all = deleted_topics(&process);
    assert_eq!((&all[0]["name"], &all[0]["id"]), (&json!("orders"), &json!(id)));
    assert!(all[0]["bytes"].as_u64().unwrap() > 0 && all.as_array().unwrap().len() == 1, "{all}");

    // Kill and restart the broker, and then restore the soft-deleted topic under the name `back`.
    process.kill_and_restart();
    ends(&process, "orders", (0, 0)).await;
    scene.make("back", "demo", None).await;
    let annotation = json!({ "metadata": { "annotations": { names::TOPIC_ID: id } } });
    topics.patch("back", &PatchParams::default(), &Patch::Merge(annotation)).await.unwrap();
    partitions.write(&[partitions.led(id, 3), partitions.led(new, 1)], &[]).await;
    ends(&process, "back", (0, 3)).await;
    produce(&mut process.connect(), id, 0, batch(10));
    process.kill_and_restart();
    ends(&process, "back", (0, 4)).await;
    ends(&process, "orders", (0, 0)).await;
    assert_eq!(deleted_topics(&process), json!([]));

    // Permanently deleting the topic `back` removes its log, but not the log of `orders`.
    let again = topics.get("back").await.unwrap();
    topics.delete("back", &DeleteParams::default()).await.unwrap();
    partitions.write(&[partitions.away(&again), partitions.led(new, 1)], &[]).await;
    ends(&process, "back", (3, -1)).await;
    partitions.write(&[partitions.led(new, 1)], &[id]).await;
    let data = process.data.path().to_owned();
    let names = || data.read_dir().unwrap().map(|entry| entry.unwrap().file_name().display().to_string());
    wait_for("its log is gone", async || names().find(|name| name.starts_with("back-0")).map_or(Ok(()), Err))
        .await;
    ends(&process, "orders", (0, 0)).await;
    assert!(data.join("orders-0").exists());
}

/// Simulates a deletion of the CRDs, which also deletes the KafkaPartitions objects that record soft
/// deletions. The broker must then list a soft-deleted topic's logs only by topic id, without the topic's
/// name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_is_not_offered_by_name_after_its_deletion_record_is_lost() {
    let Some(assets) = control_plane::assets() else { return };
    let (scene, port) = (Scene::new(&assets).await, free_ports(1));
    let mut process = scene.start_process(port);
    let lease = scene.registered_in("demo-1", 1).await;
    let partitions =
        Partitions { scene: &scene, generation: lease.annotations()[names::LOG_GENERATION].clone() };
    let topics = scene.api::<KafkaTopic>();
    scene.make("deleted", "demo", None).await;
    scene.make("missing", "demo", None).await;
    let deleted = topics.get("deleted").await.unwrap();
    let ids = [deleted.topic_id().unwrap(), topics.get("missing").await.unwrap().topic_id().unwrap()];
    partitions.write(&ids.map(|id| partitions.led(id, 1)), &[]).await;
    ends(&process, "deleted", (0, 0)).await;
    ends(&process, "missing", (0, 0)).await;
    topics.delete("deleted", &DeleteParams::default()).await.unwrap();
    partitions.write(&[partitions.away(&deleted), partitions.led(ids[1], 1)], &[]).await;
    wait_for("the deletion is seen", async || deleted_topics(&process).get(0).cloned().ok_or("not yet"))
        .await;

    topics.delete("missing", &DeleteParams::default()).await.unwrap();
    partitions.write(&[], &[]).await;
    for epoch in [2, 3] {
        process.kill_and_restart();
        scene.registered_in("demo-1", epoch).await;
        let on_disk = wait_for("it lists its logs", async || {
            scene.disk_topics(port).await?.topics.ok_or_else(|| "not yet".to_owned())
        })
        .await;
        assert_eq!(ids.map(|id| on_disk[&id].name.as_str()), ["", "missing"]);
        assert_eq!(on_disk[&ids[0]].logs, [0].into(), "its id still finds it");
    }
}
