//! Tests two operator installations that watch the same namespace.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use milena_crds::KafkaCluster;
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::json;

use crate::operator::{Operator, until};

/// Name of the Lease that says which operator installation manages a namespace.
const CLAIM: &str = "milena.operator";

struct Fixture(ControlPlane);

impl Fixture {
    /// Starts an operator that uses `name` as both its Lease name and its broker image.
    fn install(&self, name: &str, namespaces: &str) -> Operator {
        let variables = [
            ("MILENA_LEASE_NAME", name),
            ("MILENA_BROKER_IMAGE", name),
            ("MILENA_WATCH_NAMESPACES", namespaces),
        ];
        Operator::start_with(&self.0.kubeconfig(), name, &variables)
    }

    /// Creates a namespace with the KafkaCluster `demo`.
    async fn create_cluster(&self, namespace: &str) {
        let (client, create) = (self.0.client.clone(), PostParams::default());
        let made = serde_json::from_value(json!({ "metadata": { "name": namespace } })).unwrap();
        Api::<Namespace>::all(client.clone()).create(&create, &made).await.unwrap();
        let spec = serde_json::from_value(json!({ "brokers": 1, "storage": { "size": "1Gi" } })).unwrap();
        Api::namespaced(client, namespace).create(&create, &KafkaCluster::new("demo", spec)).await.unwrap();
    }

    /// Waits until the StatefulSet has this image, and returns its generation.
    async fn await_image(&self, namespace: &str, image: &str) -> i64 {
        let api: Api<StatefulSet> = Api::namespaced(self.0.client.clone(), namespace);
        until(&format!("brokers in {namespace} run {image}"), async || {
            let set = api.get_opt("demo").await.unwrap()?;
            let runs = set.spec?.template.spec?.containers.remove(0).image?;
            set.metadata.generation.filter(|_| runs == image)
        })
        .await
    }

    async fn await_claim(&self, namespace: &str, holder: &str) {
        let api: Api<Lease> = Api::namespaced(self.0.client.clone(), namespace);
        until(&format!("{namespace} is claimed by {holder}"), async || {
            let spec = api.get_opt(CLAIM).await.unwrap()?.spec.unwrap_or_default();
            (spec.holder_identity.as_deref() == Some(holder)).then_some(())
        })
        .await;
    }

    async fn await_event(&self, namespace: &str, text: &str) {
        let api: Api<Event> = Api::namespaced(self.0.client.clone(), namespace);
        let selector =
            ListParams::default().fields("reason=OtherOperator,involvedObject.name=demo,type=Warning");
        until(&format!("an Event contains {text}"), async || {
            let mut messages =
                api.list(&selector).await.unwrap().into_iter().filter_map(|event| event.message);
            messages.find(|message| message.contains(text))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_operator_is_on_standby_until_the_first_is_gone() {
    let Some(assets) = control_plane::assets() else { return };
    let fixture = Fixture(ControlPlane::start(&assets).await);
    fixture.0.install().await;
    fixture.create_cluster("both").await;
    fixture.create_cluster("other").await;
    let first = fixture.install("first", "both");
    fixture.await_image("both", "first").await;
    let _second = fixture.install("second", "");
    fixture.await_event("both", "default/second is on standby: another operator (default/first)").await;
    fixture.await_image("other", "second").await;
    assert_eq!(
        fixture.await_image("both", "first").await,
        1,
        "the second operator must not change the StatefulSet"
    );

    drop(first);
    // Make the stopped operator's Lease expire soon. Its normal duration is long enough to outlast a restart.
    let shorter = Patch::Merge(json!({ "spec": { "leaseDurationSeconds": 1 } }));
    let leases: Api<Lease> = Api::namespaced(fixture.0.client.clone(), "both");
    leases.patch(CLAIM, &PatchParams::default(), &shorter).await.unwrap();
    fixture.await_claim("both", "default/second").await;
    let clusters: Api<KafkaCluster> = Api::namespaced(fixture.0.client.clone(), "both");
    let image = Patch::Merge(json!({ "spec": { "image": "asked-for" } }));
    clusters.patch("demo", &PatchParams::default(), &image).await.unwrap();
    fixture.await_image("both", "asked-for").await;
}
