//! Tests two operator installations that watch the same namespace.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use milena_crds::KafkaCluster;
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::json;

use crate::operator::{Operator, until};

/// Name of the Lease that claims a namespace.
const CLAIM: &str = "milena.operator";

struct World(ControlPlane);

impl World {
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
    async fn make_cluster(&self, namespace: &str) {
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

    async fn await_claim(&self, namespace: &str, holder: Option<&str>) {
        let api: Api<Lease> = Api::namespaced(self.0.client.clone(), namespace);
        until(&format!("{namespace} is claimed by {holder:?}"), async || {
            let spec = api.get_opt(CLAIM).await.unwrap()?.spec.unwrap_or_default();
            (spec.holder_identity.as_deref() == holder).then_some(())
        })
        .await;
    }

    async fn await_event(&self, namespace: &str, says: &str) {
        let api: Api<Event> = Api::namespaced(self.0.client.clone(), namespace);
        let told = ListParams::default().fields("reason=OtherOperator,involvedObject.name=demo,type=Warning");
        until(&format!("an Event contains {says}"), async || {
            let mut messages = api.list(&told).await.unwrap().into_iter().filter_map(|event| event.message);
            messages.find(|message| message.contains(says))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_operator_stands_back_until_the_first_is_gone() {
    let Some(assets) = control_plane::assets() else { return };
    let world = World(ControlPlane::start(&assets).await);
    world.0.install().await;
    world.make_cluster("both").await;
    world.make_cluster("other").await;
    let first = world.install("first", "both");
    world.await_image("both", "first").await;
    let _second = world.install("second", "");
    world.await_event("both", "default/second is on standby: another operator (default/first)").await;
    world.await_image("other", "second").await;
    assert_eq!(world.await_image("both", "first").await, 1, "the second operator must not change the StatefulSet");

    drop(first);
    // Shorten the Lease, which is otherwise long enough to outlast a restart.
    let shorter = Patch::Merge(json!({ "spec": { "leaseDurationSeconds": 1 } }));
    let leases: Api<Lease> = Api::namespaced(world.0.client.clone(), "both");
    leases.patch(CLAIM, &PatchParams::default(), &shorter).await.unwrap();
    world.await_claim("both", Some("default/second")).await;
    let clusters: Api<KafkaCluster> = Api::namespaced(world.0.client.clone(), "both");
    let image = Patch::Merge(json!({ "spec": { "image": "asked-for" } }));
    clusters.patch("demo", &PatchParams::default(), &image).await.unwrap();
    world.await_image("both", "asked-for").await;

    // Simulate an operator of version 0.1.0, which never yields.
    let stands_back = async {
        world.await_event("other", "(version 0.1.0)").await;
        world.await_claim("other", None).await;
    };
    tokio::select! {
        () = stands_back => {}
        () = keep_own_conditions(world.0.client.clone(), "other") => {}
    }
}

/// Removes unknown conditions from the status, as an operator of version 0.1.0 does.
async fn keep_own_conditions(client: Client, namespace: &str) {
    let api: Api<KafkaCluster> = Api::namespaced(client, namespace);
    loop {
        let mut conditions = until("a status has other conditions", async || {
            let conditions = api.get("demo").await.unwrap().status?.conditions;
            conditions.iter().any(|one| one.type_ != "Ready").then_some(conditions)
        })
        .await;
        conditions.retain(|one| one.type_ == "Ready");
        let status = Patch::Merge(json!({ "status": { "conditions": conditions } }));
        api.patch_status("demo", &PatchParams::default(), &status).await.unwrap();
    }
}
