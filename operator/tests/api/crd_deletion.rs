//! Tests deleting and reinstalling the CRDs against a real API server. No garbage collector runs, so the
//! tests check owner references to see what would be deleted.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, ListParams};
use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaCluster, KafkaTopic, KafkaUser, names, rules};
use milena_test_support::control_plane::{self, ControlPlane};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::legacy_rbac::{kubeconfig_with, rule};
use crate::operator::{Operator, apply, text, until};

const ID: &str = "11111111-2222-3333-4444-555555555555";

struct Fixture {
    plane: ControlPlane,
}

impl Fixture {
    fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::default_namespaced(self.plane.client.clone())
    }

    async fn found<K>(&self, name: &str) -> K
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + std::fmt::Debug,
    {
        until(&format!("{} {name} exists", K::kind(&())), async || {
            self.api::<K>().get_opt(name).await.unwrap()
        })
        .await
    }

    /// Returns the number of resources in the backup Secrets.
    async fn backup_count(&self) -> usize {
        let label = ListParams::default().labels(&format!("{}=copies", names::COMPONENT));
        let found = self.api::<Secret>().list(&label).await.unwrap();
        found.iter().flat_map(|secret| &secret.data).map(std::collections::BTreeMap::len).sum()
    }

    /// Returns whether an object has exactly two owners: the custom resource `main`, and the first of the
    /// Secrets in which the operator backs up custom resources.
    fn has_both_owners(object: &impl Resource, main: &impl Resource) -> bool {
        let owners = object.owner_references();
        owners.len() == 2 && Some(&owners[0].uid) == main.uid().as_ref() && owners[1].name == "demo-copies"
    }

    async fn delete_crds(&self) {
        let api: Api<CustomResourceDefinition> = Api::all(self.plane.client.clone());
        for definition in rules::definitions() {
            api.delete(&definition.name_any(), &DeleteParams::default()).await.unwrap();
        }
        for definition in rules::definitions() {
            let name = definition.name_any();
            until(&format!("{name} is gone"), async || {
                api.get_opt(&name).await.unwrap().is_none().then_some(())
            })
            .await;
        }
    }

    async fn create_resources(&self) {
        let client = &self.plane.client;
        apply(client, "KafkaCluster", "demo", json!({ "brokers": 2, "storage": { "size": "1Gi" } })).await;
        let scram = json!({ "cluster": "demo", "authentication": { "type": "scram-sha-512" } });
        apply(client, "KafkaUser", "alice", scram).await;
        let topic = json!({ "cluster": "demo", "partitions": 3, "config": { "retention.ms": "5" } });
        apply(client, "KafkaTopic", "sample", topic).await;
        apply(client, "KafkaTopic", "brief", json!({ "cluster": "demo" })).await;
        let id = json!({ "metadata": { "annotations": { names::TOPIC_ID: ID } } });
        let patch = kube::api::Patch::Merge(id);
        self.api::<KafkaTopic>().patch("sample", &kube::api::PatchParams::default(), &patch).await.unwrap();
    }

    /// Asserts that all resources are restored unchanged, and that they own the existing StatefulSet and
    /// Secret.
    async fn assert_restored(&self, before: &StatefulSet, password: &str) {
        let cluster: KafkaCluster = self.found("demo").await;
        assert_eq!(cluster.spec.brokers, 2);
        let topic: KafkaTopic = self.found("sample").await;
        assert_eq!(topic.topic_id().unwrap().to_string(), ID);
        assert_eq!((topic.spec.partitions, topic.spec.config["retention.ms"].as_str()), (3, "5"));
        let user: KafkaUser = self.found("alice").await;
        until("the new KafkaCluster owns the StatefulSet", async || {
            let set: StatefulSet = self.api().get("demo").await.unwrap();
            assert_eq!(set.uid(), before.uid(), "the StatefulSet must not be re-created");
            Fixture::has_both_owners(&set, &cluster).then_some(())
        })
        .await;
        until("the new KafkaUser owns the Secret", async || {
            let secret: Secret = self.api().get("alice").await.unwrap();
            assert_eq!(text(&secret, "password").as_deref(), Some(password));
            Fixture::has_both_owners(&secret, &user).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_survive_crd_deletion() {
    let Some(assets) = control_plane::assets() else { return };
    let fixture = Fixture { plane: ControlPlane::start(&assets).await };
    fixture.plane.install().await;
    delete_crds_and_check_recovery(&fixture, &fixture.plane.kubeconfig()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_survive_crd_deletion_without_permission_to_read_crds() {
    let Some(assets) = control_plane::assets() else { return };
    let fixture = Fixture { plane: ControlPlane::start(&assets).await };
    fixture.plane.install().await;
    let groups = ["", "apps", "milena.dev", "policy"].map(str::to_owned).into_iter().chain(
        ["authorization", "coordination", "discovery", "events", "networking", "rbac.authorization"]
            .map(|group| format!("{group}.k8s.io")),
    );
    let rules = groups.map(|group| rule(&group, &["*"], "*")).collect();
    let kubeconfig = kubeconfig_with(&fixture.plane, rules).await;
    delete_crds_and_check_recovery(&fixture, &kubeconfig).await;
}

async fn delete_crds_and_check_recovery(fixture: &Fixture, kubeconfig: &str) {
    let first = Operator::start(kubeconfig, "one");
    fixture.create_resources().await;
    let secret: Secret = until("alice has a password", async || {
        let found: Option<Secret> = fixture.api().get_opt("alice").await.unwrap();
        found.filter(|secret| text(secret, "password").is_some())
    })
    .await;
    let password = text(&secret, "password").unwrap();
    until("every resource is backed up", async || (fixture.backup_count().await == 4).then_some(())).await;
    let cluster: KafkaCluster = fixture.found("demo").await;
    let set: StatefulSet = until("the backup Secret also owns the StatefulSet", async || {
        let set: Option<StatefulSet> = fixture.api().get_opt("demo").await.unwrap();
        set.filter(|set| Fixture::has_both_owners(set, &cluster))
    })
    .await;

    // A resource that a user deletes is removed from the backup.
    fixture.api::<KafkaTopic>().delete("brief", &DeleteParams::default()).await.unwrap();
    until("the topic is removed from the backup", async || (fixture.backup_count().await == 3).then_some(()))
        .await;

    fixture.delete_crds().await;
    assert_eq!(fixture.backup_count().await, 3);
    fixture.plane.install().await;
    fixture.assert_restored(&set, &password).await;
    assert!(fixture.api::<KafkaTopic>().get_opt("brief").await.unwrap().is_none());

    // The custom resources are also restored if the operator is replaced after the CRDs were deleted.
    fixture.delete_crds().await;
    drop(first);
    let second = Operator::start(kubeconfig, "two");
    fixture.plane.install().await;
    fixture.assert_restored(&set, &password).await;

    // While no operator runs, the CRDs are re-created and a GitOps tool applies a topic again.
    drop(second);
    fixture.delete_crds().await;
    fixture.plane.install().await;
    let topic = json!({ "cluster": "demo", "partitions": 3, "config": { "retention.ms": "5" } });
    apply(&fixture.plane.client, "KafkaTopic", "sample", topic).await;
    let _third = Operator::start(kubeconfig, "three");
    until("the topic has its ID again", async || {
        let topic: KafkaTopic = fixture.found("sample").await;
        (topic.topic_id().unwrap().to_string() == ID).then_some(())
    })
    .await;
    fixture.assert_restored(&set, &password).await;

    // Deleting the KafkaCluster also deletes the backup of all its custom resources.
    fixture.api::<KafkaCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
    until("the backup is deleted", async || (fixture.backup_count().await == 0).then_some(())).await;
}
