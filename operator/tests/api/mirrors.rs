//! Tests KafkaMirrors with the Helm chart's RBAC roles. No broker runs: a Lease stands in for it, and nothing
//! reports the mirror's progress. So the only possible cutover is one that does not wait for the source
//! cluster.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Secret};
use k8s_openapi::api::rbac::v1::Role;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use milena_crds::mirror::{MIRRORS_KEY, MirrorRecords, Phase, Serving};
use milena_crds::{KafkaMirror, KafkaPartitions, KafkaTopic, KafkaUser, names};
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::{Value, json};

use crate::cluster_setup::{has_programs, install_rbac};
use crate::operator::{Operator, apply, text, until};

const SOURCE_ID: &str = "11111111-2222-3333-4444-555555555555";

struct Fixture {
    client: Client,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_is_planned_and_cut_over() {
    let Some(assets) = control_plane::assets().filter(|assets| has_programs(assets)) else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let kubeconfig = install_rbac(&assets, &plane).await;
    let definitions: Api<CustomResourceDefinition> = Api::all(plane.client.clone());
    let fixture = Fixture { client: plane.client.clone() };
    let first = Operator::start(&kubeconfig, "one");
    apply(&fixture.client, "KafkaCluster", "demo", json!({ "brokers": 1, "storage": { "size": "1Gi" } }))
        .await;
    let set =
        until("the StatefulSet exists", async || fixture.api::<StatefulSet>().get_opt("demo").await.unwrap())
            .await;
    fixture.invalid_mirrors_are_reported().await;
    fixture.secret_changes_reach_brokers().await;
    fixture.mirrored_topics_outlive_their_mirror().await;
    fixture.apply_mirror("old", json!({ "secrets": ["login"] })).await;
    fixture.ready("old", "WaitingForBrokers").await;

    drop(first);
    let cutover = json!({ "metadata": { "annotations": { names::CUT_WITHOUT_SOURCE: "true" } }, "spec": { "serving": "Here" } });
    fixture.api::<KafkaMirror>().patch("old", &PatchParams::default(), &Patch::Merge(cutover)).await.unwrap();
    let second = Operator::start(&kubeconfig, "two");
    fixture.cutover_completes_and_is_reported().await;
    assert_eq!(fixture.api::<StatefulSet>().get("demo").await.unwrap().spec, set.spec, "no broker restarts");

    // Without the KafkaMirror CRD, the rest of the operator keeps working.
    drop(second);
    definitions.delete("kafkamirrors.milena.dev", &DeleteParams::default()).await.unwrap();
    until("the CRD is deleted", async || {
        definitions.get_opt("kafkamirrors.milena.dev").await.unwrap().is_none().then_some(())
    })
    .await;
    let _third = Operator::start(&kubeconfig, "three");
    apply(&fixture.client, "KafkaUser", "alice", json!({ "cluster": "demo" })).await;
    until("users are reconciled", async || {
        fixture.api::<KafkaUser>().get("alice").await.unwrap().status?.conditions.pop()
    })
    .await;
    assert_eq!(fixture.records().await["old"].plan.phase, Phase::Here);
    // Reuse this API server, because starting another takes longer than the Connect tests do.
    crate::connect::workers_get_credentials_and_connector_secrets(&fixture.client).await;
}

impl Fixture {
    fn api<K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>>(&self) -> Api<K> {
        Api::default_namespaced(self.client.clone())
    }

    /// Polls until the closure returns a value, and renews the broker's Lease in the meantime.
    async fn until<T>(&self, what: &str, poll: impl AsyncFn() -> Option<T>) -> T {
        let annotations = json!({
            names::LOG_GENERATION: "0000000a-0",
            names::INTERNAL_VERSION: milena_cluster_protocol::VERSION.to_string(),
            names::INTERNAL_ENDPOINT: format!("epoch=1 port=9091 key={}", "ab".repeat(32)),
        });
        let labels = json!({ names::CLUSTER: "demo", names::BROKER: "0" });
        until(what, async || {
            let lease = json!({
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": { "name": "demo-0", "labels": labels, "annotations": annotations },
                "spec": {
                    "holderIdentity": "demo-0", "leaseDurationSeconds": 3600, "leaseTransitions": 1,
                    "renewTime": MicroTime(Timestamp::now()),
                },
            });
            self.api::<Lease>()
                .patch("demo-0", &PatchParams::apply("broker").force(), &Patch::Apply(lease))
                .await
                .unwrap();
            poll().await
        })
        .await
    }

    async fn apply_mirror(&self, name: &str, mut source: Value) {
        source["bootstrapServers"] = json!("old-kafka:9093");
        apply(&self.client, "KafkaMirror", name, json!({ "cluster": "demo", "source": source })).await;
    }

    async fn put_credentials(&self, password: &str) {
        let data = json!({ "username": "mirror", "password": password });
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "stringData": data });
        self.api::<Secret>()
            .patch("login", &PatchParams::apply("test").force(), &Patch::Apply(secret))
            .await
            .unwrap();
    }

    /// Waits until the `Ready` condition has `reason` for the current generation, and returns its message.
    async fn ready(&self, name: &str, reason: &str) -> String {
        self.until(&format!("{name} has the reason {reason}"), async || {
            let mirror = self.api::<KafkaMirror>().get(name).await.unwrap();
            let ready = mirror.status?.conditions.into_iter().next()?;
            (ready.reason == reason && ready.observed_generation == mirror.metadata.generation)
                .then_some(ready.message)
        })
        .await
    }

    async fn records(&self) -> MirrorRecords {
        let secret = self.api::<Secret>().get_opt("demo-credentials").await.unwrap();
        let text = secret.and_then(|secret| text(&secret, MIRRORS_KEY));
        text.map(|text| serde_json::from_str(&text).unwrap()).unwrap_or_default()
    }

    async fn has_password(&self, password: &str) {
        let found = async || self.records().await.get("old")?.plan.client.0.get("sasl.password").cloned();
        self.until("brokers get the password", async || found().await.filter(|found| found == password))
            .await;
    }

    async fn states(&self) -> Option<Vec<String>> {
        let spec = self.api::<KafkaPartitions>().get_opt("demo-0").await.unwrap()?.spec;
        assert!(spec.held.is_empty(), "the source's topic id must not be treated as a restored topic");
        Some(spec.partitions.into_values().collect())
    }

    async fn wait_for_event(&self, kind: &str, reason: &str) {
        let about = ListParams::default().fields(&format!("involvedObject.kind={kind},reason={reason}"));
        self.until(&format!("an Event has the reason {reason}"), async || {
            self.api::<Event>().list(&about).await.unwrap().items.pop()
        })
        .await;
    }

    async fn invalid_mirrors_are_reported(&self) {
        let assert_invalid = async |source: Value, words: &str| {
            self.apply_mirror("old", source).await;
            self.until(words, async || {
                self.ready("old", "InvalidSource").await.contains(words).then_some(())
            })
            .await;
        };
        assert_invalid(json!({ "secrets": ["../../kube-system/secrets/other"] }), "not a valid Secret name")
            .await;
        assert_invalid(json!({ "config": { "ssl.keystore.location": "/etc/key" } }), "refers to a file")
            .await;
        assert_invalid(json!({ "secrets": ["login"] }), "Secret login does not exist").await;
        self.wait_for_event("KafkaMirror", "InvalidSource").await;
        assert!(self.records().await.is_empty());
        self.put_credentials("first").await;
        self.has_password("first").await;
        self.apply_mirror("twice", json!({})).await;
        assert!(self.ready("twice", "TopicsClaimedTwice").await.contains("KafkaMirror old"));
        self.api::<KafkaMirror>().delete("twice", &DeleteParams::default()).await.unwrap();
    }

    async fn secret_changes_reach_brokers(&self) {
        self.until("brokers may read their plans", async || {
            let rules = self.api::<Role>().get("demo-broker").await.unwrap().rules?;
            let resources: Vec<String> =
                rules.into_iter().flat_map(|rule| rule.resources).flatten().collect();
            ["secrets", "kafkamirrors"]
                .iter()
                .all(|kind| resources.iter().any(|one| one == kind))
                .then_some(())
        })
        .await;
        self.api::<Secret>().delete("demo-credentials", &DeleteParams::default()).await.unwrap();
        self.has_password("first").await;
        self.ready("old", "WaitingForBrokers").await;
        let version = async || self.api::<KafkaMirror>().get("old").await.unwrap().resource_version();
        let before = version().await;
        self.put_credentials("second").await;
        self.has_password("second").await;
        assert_eq!(version().await, before, "an unchanged status must not be written");
    }

    async fn mirrored_topics_outlive_their_mirror(&self) {
        let annotations = json!({ names::MIRROR: "old", names::TOPIC_ID: SOURCE_ID });
        let topic = json!({
            "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaTopic",
            "metadata": { "name": "orders", "annotations": annotations }, "spec": { "cluster": "demo", "partitions": 2 },
        });
        self.api::<KafkaTopic>()
            .patch("orders", &PatchParams::apply("broker"), &Patch::Apply(topic))
            .await
            .unwrap();
        let states = self.until("partitions are created", async || self.states().await).await;
        assert!(states.len() == 2 && states.iter().all(|state| state.ends_with(" mirror=old")), "{states:?}");
        self.api::<KafkaMirror>().delete("old", &DeleteParams::default()).await.unwrap();
        self.until("the topic reports the missing mirror", async || {
            let ready = self
                .api::<KafkaTopic>()
                .get("orders")
                .await
                .unwrap()
                .status?
                .conditions
                .into_iter()
                .next()?;
            (ready.reason == "MirrorMissing").then_some(())
        })
        .await;
        self.wait_for_event("KafkaCluster", "MirrorMissing").await;
        assert!(self.records().await.is_empty() && self.states().await == Some(states));
    }

    async fn cutover_completes_and_is_reported(&self) {
        self.ready("old", "Here").await;
        let status = self.api::<KafkaMirror>().get("old").await.unwrap().status.unwrap();
        assert_eq!(
            (status.serving, status.topic_count, status.may_be_missing[0].topic.as_str()),
            (Serving::Here, 1, "orders")
        );
        let states = self.states().await.unwrap();
        assert!(
            states.iter().all(|state| !state.contains("mirror=") && state.contains(" leaderEpoch=0 ")),
            "{states:?}"
        );
        self.wait_for_event("KafkaMirror", "CutWithoutSource").await;
    }
}
