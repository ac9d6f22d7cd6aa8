//! Tests the broker's `ControlPlane` against a real API server. The tests write partition state in place of
//! the operator.
#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, clippy::unwrap_used)]

mod catch_up;
mod copies;
mod credential_plugins;
mod isolated_leader;
mod membership;
mod mirrors;
mod networks;
mod process;
mod renewals;
mod scene;
mod schemas;
mod service_accounts;
mod snapshots;
mod soft_deletion;
mod startup;
mod usage;
mod users;
mod zones;

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use k8s_openapi::{
    api::{coordination::v1::Lease, core::v1::Secret},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kafka_protocol::ResponseError;
use kube::{
    ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams},
};
use milena_control::{
    ClusterAdmin as _, ConfigChanges, IsrChange, MetadataSource as _, NewTopic, PartitionWriter as _,
    Refusal, cluster::ClusterImage, listeners::WantedListeners,
};
use milena_control_kubernetes::Kubernetes;
use milena_crds::{
    KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, KafkaTopic,
    moves::Moves,
    names,
    partition::{PartitionKey, PartitionState},
};
use milena_replication::{Change, Outcome};
use milena_test_support::wire::TEST_TIMEOUT;
use milena_test_support::{control_plane, skip::skip_without_loopback_range};
use tokio::time::timeout;
use uuid::Uuid;

use scene::{Scene, sees, topic, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_plane_lifecycle() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    let broker = scene.start_broker().await;
    scene.is_registered(1).await;
    scene.topics_are_objects(&broker).await;
    scene.errors_match_kafka(&broker).await;
    scene.name_conflicts_are_detected(&broker).await;
    scene.in_sync_replicas_change_by_compare_and_swap(&broker).await;
    scene.many_changes_of_one_object_are_one_write(&broker).await;
    scene.topics_are_altered_and_deleted(&broker).await;
    scene.broker_configs_are_stored_in_the_cluster(&broker).await;
    scene.listeners_follow_the_secret(&broker).await;
    scene.users_are_objects(&broker).await;
    scene.rbac_grants_access().await;
    scene.idle_broker_only_renews_its_lease().await;
    scene.outage_keeps_the_cached_image(&broker).await;
    scene.shutdown_is_announced_in_the_lease(broker).await;
    scene.start_without_api_server_uses_saved_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_process_runs_as_in_a_pod() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    scene.a_process_serves().await;
    scene.isolated_leader_learns_the_new_leader().await;
    scene.clients_connect_over_ipv4_ipv6_and_sidecars().await;
    scene.milena_logs_in_through_a_plugin();
    scene.refused_credentials_of_a_plugin_are_replaced().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_disk_usage_and_traffic() {
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.process_reports_its_usage().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_receives_and_persists_mirror_plans() {
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.mirrors_are_planned_and_remembered().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_write_access_does_not_grant_membership() {
    if skip_without_loopback_range() {
        return;
    }
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.forged_lease_is_rejected().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restored_from_etcd_is_fenced_from_the_bucket() {
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.a_restored_etcd_is_fenced_until_it_takes_over().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recent_backup_does_not_fence_a_running_original() {
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.a_recent_backup_waits_for_the_original().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_starts_from_a_bucket_and_is_deleted_with_its_cluster() {
    let Some(assets) = control_plane::assets() else { return };
    Scene::new(&assets).await.copy_deletes_its_data_only_with_its_cluster().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_cluster_keeps_its_prefix_and_copied_topics() {
    let Some(assets) = control_plane::assets() else { return };
    let scene = Scene::new(&assets).await;
    scene.restored_backup_takes_the_prefix_only_on_request().await;
    scene.a_copy_that_was_orphaned_gives_its_topics_to_its_successor().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_without_the_kafka_cluster_keeps_authorization_and_listeners() {
    let Some(assets) = control_plane::assets() else { return };
    let scene = Scene::new(&assets).await;
    let (clusters, secrets) = (scene.api::<KafkaCluster>(), scene.api::<Secret>());
    let secured = serde_json::json!({"spec": {
        "authorization": {"superUsers": ["admin"]},
        "listeners": [{"name": "plain", "port": 9094}],
    }});
    clusters.patch("demo", &PatchParams::default(), &Patch::Merge(secured)).await.unwrap();
    let document = r#"{"listeners": [{"name": "plain", "port": 9094}]}"#;
    let secret = Secret {
        metadata: ObjectMeta { name: Some(names::listeners_secret("demo")), ..ObjectMeta::default() },
        string_data: Some([("listeners.json".to_owned(), document.to_owned())].into()),
        ..Secret::default()
    };
    secrets.create(&PostParams::default(), &secret).await.unwrap();
    let broker = scene.start_broker().await;
    let mut listeners = broker.listeners(0);
    timeout(TEST_TIMEOUT, listeners.wait_for(|wanted| wanted.served.is_some())).await.unwrap().unwrap();
    let before = broker.image().borrow().clone();
    assert!(before.users.authorization.is_some());
    drop(broker);

    clusters.delete("demo", &DeleteParams::default()).await.unwrap();
    secrets.delete(&secret.name_any(), &DeleteParams::default()).await.unwrap();
    let broker = scene.start_broker().await;
    let after = broker.image().borrow().clone();
    assert_eq!(after.users.authorization, before.users.authorization);
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(*broker.listeners(0).borrow(), *listeners.borrow());

    scene.make_cluster().await;
    sees(&broker, |image| !image.from_cache && image.users.authorization.is_none()).await;
}

/// Submits ISR changes and returns their outcomes in order.
async fn change_isr(broker: &Kubernetes, changes: Vec<IsrChange>) -> Vec<Outcome> {
    let mut outcomes = vec![None; changes.len()];
    let assert_outcome =
        |index: usize, outcome| assert_eq!(outcomes[index].replace(outcome), None, "{index} twice");
    broker.change_isr(changes, Box::new(assert_outcome)).await;
    outcomes.into_iter().map(|outcome| outcome.expect("an outcome of each")).collect()
}

impl Scene {
    async fn listeners_follow_the_secret(&self, broker: &Kubernetes) {
        let (secrets, name) = (self.api::<Secret>(), names::listeners_secret("demo"));
        let mut wanted = broker.listeners(0);
        assert_eq!(*wanted.borrow(), WantedListeners::default());
        let secret = |document: &str| Secret {
            metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
            string_data: Some([("listeners.json".to_owned(), document.to_owned())].into()),
            ..Secret::default()
        };
        let port = |wanted: &WantedListeners| Some(wanted.served.as_ref()?.listeners.first()?.port);
        let good = secret(r#"{"listeners": [{"name": "plain", "port": 9094}]}"#);
        secrets.create(&PostParams::default(), &good).await.unwrap();
        timeout(TEST_TIMEOUT, wanted.wait_for(|wanted| port(wanted) == Some(9094))).await.unwrap().unwrap();
        // An invalid listener config keeps the previous listeners.
        secrets.patch(&name, &PatchParams::default(), &Patch::Merge(secret("{"))).await.unwrap();
        let refused =
            timeout(TEST_TIMEOUT, wanted.wait_for(|wanted| wanted.refused.is_some())).await.unwrap();
        assert_eq!(port(&refused.unwrap()), Some(9094));
        // If the Secret with the listener config is deleted, the broker keeps its listeners. It must not fall
        // back to an unauthenticated listener.
        secrets.delete(&name, &DeleteParams::default()).await.unwrap();
        let other = secret(r#"{"listeners": [{"name": "plain", "port": 9095}]}"#);
        secrets.create(&PostParams::default(), &other).await.unwrap();
        let next = |wanted: &WantedListeners| port(wanted) != Some(9094);
        let next = timeout(TEST_TIMEOUT, wanted.wait_for(next)).await.unwrap();
        assert_eq!(port(&next.unwrap()), Some(9095));
    }

    async fn topics_are_objects(&self, broker: &Kubernetes) {
        let image = broker.image().borrow().clone();
        assert!(!image.from_cache);
        let cluster = self.api::<KafkaCluster>().get("demo").await.unwrap();
        let id = names::kafka_uuid(Uuid::parse_str(&cluster.uid().unwrap()).unwrap());
        assert_eq!(*image.cluster_id, *id);
        assert_eq!(image.settings.all["num.partitions"].as_str(), "3");
        assert_eq!(image.brokers[&0].rack.as_deref(), Some("a"));

        let id = broker.create_topic(topic("Orders.v1", 2)).await.unwrap();
        let object = names::object_name("Orders.v1");
        let made = self.api::<KafkaTopic>().get(&object).await.unwrap();
        assert_eq!(made.topic_id(), Some(id));
        assert_eq!(made.spec.topic_name.as_deref(), Some("Orders.v1"));
        assert_eq!((made.spec.partitions, made.spec.cluster.as_str()), (2, "demo"));
        assert_eq!(made.labels()[names::CLUSTER], "demo");
        assert!(
            broker.image().borrow().topic("Orders.v1").is_none(),
            "a topic without partition state is not visible"
        );
        self.lead(id, 2, 1).await;
        sees(broker, |image| image.topic("Orders.v1").is_some_and(|topic| topic.partition_count() == 2))
            .await;

        // A topic created with kubectl is visible, but another cluster's topic is not.
        self.make("mine", "demo", None).await;
        self.make("others", "elsewhere", None).await;
        let id = self.api::<KafkaTopic>().get("mine").await.unwrap().topic_id().unwrap();
        self.lead(id, 1, 1).await;
        sees(broker, |image| image.topic("mine").is_some() && image.topic("Orders.v1").is_none()).await;
        assert!(broker.image().borrow().topic("others").is_none());
    }

    async fn errors_match_kafka(&self, broker: &Kubernetes) {
        let refused = broker.create_topic(topic("mine", 1)).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::TopicAlreadyExists);
        let refused =
            broker.create_topic(NewTopic { replicas: Some(65), ..topic("three", 1) }).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidReplicationFactor);
        assert!(refused.message.contains("less than or equal to 64"), "{refused}");
        let config = [("retention.ms".to_owned(), "-7".into())].into();
        let refused = broker.create_topic(NewTopic { config, ..topic("configured", 1) }).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidConfig);
        assert!(refused.message.contains("at least -1"), "{refused}");
        let refused = broker.create_topic(topic("many", 10_001)).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidPartitions);
        let refused = broker.create_topic(topic("no/name", 1)).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidTopicException);
    }

    /// Creates topics whose names conflict with a KafkaTopic of another cluster, and with a KafkaTopic that
    /// the operator has not reconciled yet.
    async fn name_conflicts_are_detected(&self, broker: &Kubernetes) {
        let id = broker.create_topic(topic("others", 1)).await.unwrap();
        let made = self.api::<KafkaTopic>().get(&names::object_name_in("demo", "others")).await.unwrap();
        assert_eq!((made.topic_id(), made.topic_name()), (Some(id), "others"));
        let refused = broker.create_topic(topic("others", 1)).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::TopicAlreadyExists);

        self.make("claimed-by-kubectl", "demo", Some("Claimed")).await;
        let claimed = async {
            loop {
                match broker.create_topic(topic("Claimed", 1)).await {
                    Err(refused) => return refused,
                    // The broker has not seen the KafkaTopic `claimed-by-kubectl` yet, so it missed the name
                    // conflict and created its own KafkaTopic. Delete that KafkaTopic, and retry.
                    Ok(_) => {
                        let object = names::object_name("Claimed");
                        self.api::<KafkaTopic>().delete(&object, &DeleteParams::default()).await.unwrap();
                    }
                }
            }
        };
        let refused: Refusal = timeout(TEST_TIMEOUT, claimed).await.unwrap();
        assert_eq!(refused.code, ResponseError::TopicAlreadyExists);
    }

    /// An ISR change succeeds only if the partition still has the state that the change was based on. The
    /// other partitions in the same KafkaPartitions resource do not affect the result.
    async fn in_sync_replicas_change_by_compare_and_swap(&self, broker: &Kubernetes) {
        let topic_id = self.api::<KafkaTopic>().get("mine").await.unwrap().topic_id().unwrap();
        self.lead(topic_id, 3, 1).await;
        let known = |image: &ClusterImage| {
            image.topic("mine").is_some_and(|topic| topic.partitions.iter().flatten().count() == 3)
        };
        sees(broker, known).await;
        let state = |epoch: i32, isr: &str| -> PartitionState {
            let text = format!("replicas=0,1 leader=0 leaderEpoch=1 partitionEpoch={epoch} isr={isr} elr=");
            text.parse().unwrap()
        };
        let (alone, both) = ("0.9f2c41d7-0", "0.9f2c41d7-0,1.0000000b-1");
        let spec = KafkaPartitionsSpec {
            cluster: "demo".into(),
            partitions: (0..3)
                .map(|index| (format!("{topic_id}/{index}"), state(1, alone).to_string()))
                .collect(),
            ..Default::default()
        };
        let parameters = PatchParams::apply("operator").force();
        let object = KafkaPartitions::new("demo-0", spec);
        self.api::<KafkaPartitions>().patch("demo-0", &parameters, &Patch::Apply(&object)).await.unwrap();
        let change = |partition: i32, old: PartitionState, new: PartitionState| IsrChange {
            key: PartitionKey { topic_id, partition },
            change: Change { old, new },
        };
        let joins = |partition| change(partition, state(1, alone), state(2, both));
        let outcomes = change_isr(broker, vec![joins(0), joins(1)]).await;
        assert_eq!(outcomes, [Outcome::Succeeded, Outcome::Succeeded]);
        // One ISR change is stale and must not block the other change.
        let outcomes = change_isr(broker, vec![joins(0), joins(2)]).await;
        assert_eq!(outcomes, [Outcome::Conflict, Outcome::Succeeded]);
        let there = self.api::<KafkaPartitions>().get("demo-0").await.unwrap().spec.partitions;
        let expected = state(2, both).to_string();
        assert!(there.len() == 3 && there.values().all(|text| *text == expected), "{there:?}");
        let unknown = IsrChange { key: PartitionKey { topic_id, partition: 7 }, ..joins(0) };
        assert_eq!(change_isr(broker, vec![unknown]).await, [Outcome::Unknown]);
        sees(broker, |image| {
            let partition = image.topic("mine").and_then(|topic| topic.partition(2));
            partition.is_some_and(|state| state.isr.len() == 2)
        })
        .await;
        self.lead(topic_id, 1, 3).await;
    }

    /// Removing a dead broker from any number of ISRs takes one write per KafkaPartitions resource, plus one
    /// more write after a conflict.
    async fn many_changes_of_one_object_are_one_write(&self, broker: &Kubernetes) {
        const COUNT: i32 = 256;
        let topic_id = self.api::<KafkaTopic>().get("mine").await.unwrap().topic_id().unwrap();
        let state = |epoch: i32, isr: &str| -> PartitionState {
            let text = format!("replicas=0,1 leader=0 leaderEpoch=2 partitionEpoch={epoch} isr={isr} elr=");
            text.parse().unwrap()
        };
        let (alone, both) = ("0.9f2c41d7-0", "0.9f2c41d7-0,1.0000000b-1");
        let states = (0..COUNT).map(|index| (format!("{topic_id}/{index}"), state(5, both).to_string()));
        self.write_states(states.collect()).await;
        let newest = |index: i32| {
            move |image: &ClusterImage| {
                let partition = image.topic("mine").and_then(|topic| topic.partition(index));
                partition.is_some_and(|state| state.partition_epoch == 5)
            }
        };
        sees(broker, newest(COUNT - 1)).await;
        let generation = async || {
            let object = self.api::<KafkaPartitions>().get("demo-0").await.unwrap();
            object.metadata.generation.unwrap()
        };
        let leaves = |index: i32, epoch: i32| IsrChange {
            key: PartitionKey { topic_id, partition: index },
            change: Change { old: state(epoch, both), new: state(epoch + 1, alone) },
        };
        let before = generation().await;
        let half = COUNT / 2;
        let outcomes = change_isr(broker, (0..half).map(|index| leaves(index, 5)).collect()).await;
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Succeeded), "{outcomes:?}");
        assert_eq!(generation().await, before + 1);
        // The first 10 of these partitions were changed above, so their ISR changes name a stale partition
        // epoch.
        let outcomes = change_isr(broker, (half - 10..COUNT).map(|index| leaves(index, 5)).collect()).await;
        assert!(outcomes[..10].iter().all(|outcome| *outcome == Outcome::Conflict), "{outcomes:?}");
        assert!(outcomes[10..].iter().all(|outcome| *outcome == Outcome::Succeeded), "{outcomes:?}");
        assert_eq!(generation().await, before + 2);
        self.lead(topic_id, 1, 3).await;
    }

    async fn topics_are_altered_and_deleted(&self, broker: &Kubernetes) {
        let api = self.api::<KafkaTopic>();
        broker.grow_topic("mine", 4, Moves::default()).await.unwrap();
        assert_eq!(api.get("mine").await.unwrap().spec.partitions, 4);
        broker.grow_topic("mine", 4, Moves::default()).await.unwrap();
        let refused = broker.grow_topic("mine", 3, Moves::default()).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidPartitions);
        assert_eq!(api.get("mine").await.unwrap().spec.partitions, 4);
        // The new partitions' assignment and replica count are written together with the partition count.
        let assignment = Moves([(4, vec![1, 2])].into());
        broker.grow_topic("mine", 5, assignment.clone()).await.unwrap();
        broker.grow_topic("mine", 5, assignment).await.unwrap();
        let mine = api.get("mine").await.unwrap();
        assert_eq!((mine.spec.partitions, mine.annotations()[names::ASSIGN].as_str()), (5, "4=1,2"));
        assert_eq!(mine.annotations()[names::OWN_REPLICAS], "1=4");
        broker.reassign("mine", Moves([(4, vec![1])].into()), None).await.unwrap();
        assert!(!api.get("mine").await.unwrap().annotations().contains_key(names::OWN_REPLICAS));

        let change = |pairs: &[(&str, Option<&str>)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect()
        };
        broker
            .alter_topic("mine", change(&[("retention.ms", Some("5")), ("flush.ms", Some("9"))]))
            .await
            .unwrap();
        broker.alter_topic("mine", change(&[("flush.ms", None), ("segment.ms", None)])).await.unwrap();
        let config = api.get("mine").await.unwrap().spec.config;
        assert_eq!(config, [("retention.ms".to_owned(), "5".into())].into());
        sees(broker, |image| image.topic("mine").is_some_and(|topic| topic.config == config)).await;
        let refused = broker.alter_topic("mine", change(&[("flush.ms", Some("x"))])).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::InvalidConfig);
        let refused = broker.alter_topic("none", change(&[])).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::UnknownTopicOrPartition);

        let id = broker.image().borrow().topic("mine").unwrap().id;
        broker.delete_topic(id).await.unwrap();
        assert!(api.get_opt("mine").await.unwrap().is_none());
        sees(broker, |image| image.topic("mine").is_none()).await;
        broker.delete_topic(id).await.unwrap();
        assert!(broker.image().borrow().known.contains(&id), "its deletion is not recorded yet");
        // The broker tells the operator in its Lease that a Kafka client deleted the topic.
        let said = async || {
            let lease = self.lease().await;
            lease.annotations().get(names::DELETED_BY_CLIENTS).cloned()
        };
        wait_for("the Lease lists the deletion", async || {
            let said = said().await;
            if said.as_ref().is_some_and(|said| said.starts_with(&id.to_string())) {
                Ok(())
            } else {
                Err(said)
            }
        })
        .await;
        self.write_states(BTreeMap::new()).await;
        wait_for("the Lease annotation is removed", async || match said().await {
            None => Ok(()),
            other => Err(other),
        })
        .await;
    }

    async fn broker_configs_are_stored_in_the_cluster(&self, broker: &Kubernetes) {
        let change = |name: &str, value: Option<&str>| -> ConfigChanges {
            [(name.to_owned(), value.map(str::to_owned))].into()
        };
        let name = "leader.replication.throttled.rate";
        broker.alter_brokers(None, change("log.retention.ms", Some("5"))).await.unwrap();
        // Write concurrently, as a tool does that sets a throttle on many brokers.
        let all = (0..20).map(|id| broker.alter_brokers(Some(id), change(name, Some("6"))));
        assert!(join_all(all).await.iter().all(Result::is_ok));
        let spec = self.api::<KafkaCluster>().get("demo").await.unwrap().spec;
        assert_eq!((spec.config["log.retention.ms"].as_str(), spec.config.len()), ("5", 2));
        assert!(spec.config_by_broker.len() == 20 && spec.config_by_broker["19"][name].as_str() == "6");
        sees(broker, |image| image.settings.own.len() == 20).await;
        let refused = broker.alter_brokers(Some(1), change(name, Some("fast"))).await.unwrap_err();
        assert!(refused.message.contains("should match"), "{refused}");
        let all = (0..20).map(|id| broker.alter_brokers(Some(id), change(name, None)));
        assert!(join_all(all).await.iter().all(Result::is_ok));
        assert!(self.api::<KafkaCluster>().get("demo").await.unwrap().spec.config_by_broker.is_empty());
        sees(broker, |image| image.settings.own.is_empty()).await;

        let (group, name) = ("Größe: a/b\n{c}", "consumer.session.timeout.ms");
        broker.alter_group(group, change(name, Some("50000"))).await.unwrap();
        let spec = self.api::<KafkaCluster>().get("demo").await.unwrap().spec;
        assert_eq!(spec.config_by_group[group][name].as_str(), "50000");
        sees(broker, |image| image.settings.groups == spec.config_by_group).await;
        broker.alter_group(group, change(name, None)).await.unwrap();
        sees(broker, |image| image.settings.groups.is_empty()).await;
    }

    /// An idle broker writes only its Lease.
    async fn idle_broker_only_renews_its_lease(&self) {
        let before = (self.versions().await, self.lease().await);
        let mut last = before.1.resource_version();
        for _ in 0..3 {
            last = wait_for("it is renewed", async || {
                let version = self.lease().await.resource_version();
                if version == last { Err(version) } else { Ok(version) }
            })
            .await;
        }
        assert_eq!(self.versions().await, before.0);
        let (mut earlier, mut later) = (before.1, self.lease().await);
        let take_writes = |lease: &mut Lease| lease.annotations_mut().remove("milena.dev/writes");
        assert_ne!(take_writes(&mut earlier), take_writes(&mut later));
        assert_eq!(later.annotations(), earlier.annotations());
    }

    /// Returns the name and resource version of every object except Leases.
    async fn versions(&self) -> Vec<(String, Option<String>)> {
        let all = ListParams::default();
        let mut versions = Vec::new();
        let mut add = |name: String, version| versions.push((name, version));
        for topic in self.api::<KafkaTopic>().list(&all).await.unwrap() {
            add(topic.name_any(), topic.resource_version());
        }
        for object in self.api::<KafkaPartitions>().list(&all).await.unwrap() {
            add(object.name_any(), object.resource_version());
        }
        for cluster in self.api::<KafkaCluster>().list(&all).await.unwrap() {
            add(cluster.name_any(), cluster.resource_version());
        }
        versions
    }

    async fn outage_keeps_the_cached_image(&mut self, broker: &Kubernetes) {
        let id = broker.create_topic(topic("kept", 1)).await.unwrap();
        self.lead(id, 1, 3).await;
        sees(broker, |image| image.topic("kept").is_some()).await;
        self.plane.stop_api_server();
        let mut registration = broker.registration();
        let away = registration.wait_for(|state| !state.reachable);
        timeout(TEST_TIMEOUT, away).await.expect("the outage is not noticed").unwrap();
        let image = broker.image().borrow().clone();
        assert!(image.topic("kept").is_some());
        assert!(image.brokers[&0].alive);

        // A request that is sent just before the API server is back up either succeeds or fails with a
        // retriable error.
        let (made, ()) =
            tokio::join!(broker.create_topic(topic("patient", 1)), self.plane.start_api_server());
        if let Err(refused) = &made {
            let codes = [ResponseError::NotController, ResponseError::RequestTimedOut];
            assert!(codes.contains(&refused.code), "{refused}");
        }
        self.make("later", "demo", None).await;
        let later = self.api::<KafkaTopic>().get("later").await.unwrap().topic_id().unwrap();
        self.lead(later, 1, 1).await;
        sees(broker, |image| image.topic("later").is_some() && image.topic("kept").is_none()).await;
        self.lead(id, 1, 3).await;
        sees(broker, |image| image.topic("kept").is_some()).await;
        timeout(TEST_TIMEOUT, registration.wait_for(|state| state.reachable)).await.unwrap().unwrap();
        assert_eq!(
            self.lease().await.spec.unwrap().lease_transitions,
            Some(1),
            "the broker epoch must not change"
        );
    }

    async fn shutdown_is_announced_in_the_lease(&self, broker: Kubernetes) {
        broker.drain();
        wait_for("the Lease has the draining annotation", async || {
            self.lease().await.annotations().get(names::DRAINING).cloned().ok_or("no annotation")
        })
        .await;
        timeout(TEST_TIMEOUT, broker.release()).await.unwrap();
        let spec = self.lease().await.spec.unwrap();
        assert_eq!((spec.holder_identity, spec.lease_transitions), (None, Some(1)));
    }

    async fn start_without_api_server_uses_saved_state(&mut self) {
        self.plane.stop_api_server();
        // Only the second log directory still has the last known state.
        std::fs::remove_file(self.dirs.opened()[0].path().join("last-known-state")).unwrap();
        let broker = self.start_broker().await;
        let mut images = broker.image();
        let known = images.borrow_and_update().clone();
        assert!(known.from_cache);
        let kept = known.topic("kept").unwrap();
        assert_eq!(kept.partition(0).unwrap().leader_epoch, 3);
        assert_eq!(known.settings.all["num.partitions"].as_str(), "3");
        // The API server is down, so the broker keeps retrying this request for longer than the Lease
        // duration. It must not discard its cached metadata image during that time.
        let refused = broker.grow_topic("kept", 9, Moves::default()).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::NotController);
        assert!(Arc::ptr_eq(&known, &images.borrow()));

        self.plane.start_api_server().await;
        sees(&broker, |image| !image.from_cache && image.topic("kept").is_some()).await;
        self.is_registered(2).await;

        // A deleted Lease is re-created with the same broker epoch.
        self.api::<Lease>().delete("demo-0", &DeleteParams::default()).await.unwrap();
        self.is_registered(2).await;

        // The broker ignores partition state older than what it has seen, as after an etcd restore.
        let id = broker.image().borrow().topic("kept").unwrap().id;
        self.lead(id, 1, 2).await;
        sees(&broker, |image| image.topic("kept").is_some_and(|topic| topic.partition(0).is_none())).await;
        self.lead(id, 1, 4).await;
        sees(&broker, |image| image.topic("kept").is_some_and(|topic| topic.partition(0).is_some())).await;
    }
}
