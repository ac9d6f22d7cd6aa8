//! An installation by an OpenShift project admin. A CRD stands in for the Route API.

use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use milena_crds::KafkaCluster;
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::{Value, json};

use super::{CHART, Fixture};
use crate::operator::{apply, until};

const RBAC: &str = "rbac.authorization.k8s.io";
const ROUTES: &str = "route.openshift.io";

fn resource(group: &str, kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind))
}

impl Fixture {
    async fn create(&self, group: &str, kind: &str, name: &str, data: Value) {
        let (client, resource) = (self.plane.client.clone(), resource(group, kind));
        let api = match kind {
            "RoleBinding" => Api::default_namespaced_with(client, &resource),
            _ => Api::all_with(client, &resource),
        };
        api.create(&PostParams::default(), &DynamicObject::new(name, &resource).data(data)).await.unwrap();
    }

    /// Defines Routes whose host is immutable, as it is without `update` on `routes/custom-host`.
    async fn define_routes(&self) {
        let host = json!({
            "type": "string", "maxLength": 253, "pattern": "example$",
            "x-kubernetes-validations": [{ "rule": "self == oldSelf" }],
        });
        let object = |fields| json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": fields });
        let schema = json!({ "openAPIV3Schema": object(json!({ "spec": object(json!({ "host": host })) })) });
        let spec = json!({
            "group": ROUTES, "scope": "Namespaced", "names": { "kind": "Route", "plural": "routes" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        });
        self.create(
            "apiextensions.k8s.io",
            "CustomResourceDefinition",
            "routes.route.openshift.io",
            json!({ "spec": spec }),
        )
        .await;
    }

    async fn create_project_admin(&self) {
        let rules = json!([
            // What OpenShift adds to the admin role.
            { "apiGroups": [ROUTES], "resources": ["routes"], "verbs": ["*"] },
            { "apiGroups": [ROUTES], "resources": ["routes/custom-host"], "verbs": ["create"] },
            // What the installation guide asks for.
            { "apiGroups": ["milena.dev", "discovery.k8s.io", "events.k8s.io"], "resources": ["*"], "verbs": ["*"] },
        ]);
        self.create(RBAC, "ClusterRole", "project", json!({ "rules": rules })).await;
        for role in
            ["project", "system:aggregate-to-admin", "system:aggregate-to-edit", "system:aggregate-to-view"]
        {
            let binding = json!({
                "roleRef": { "apiGroup": RBAC, "kind": "ClusterRole", "name": role },
                "subjects": [{ "apiGroup": RBAC, "kind": "User", "name": "alice" }],
            });
            self.create(RBAC, "RoleBinding", role, binding).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn project_admin_installs_the_chart_and_uses_routes() {
    let Some(assets) = control_plane::assets() else { return };
    let helm = Some(assets.join("helm")).filter(|beside| beside.exists()).unwrap_or_else(|| "helm".into());
    let fixture = Fixture { plane: ControlPlane::start(&assets).await, helm };
    fixture.define_routes().await;
    fixture.create_project_admin().await;
    fixture.plane.install().await;
    let values = "--set=watchNamespaces={default},crds.install=false,rbac.routes=true,rbac.nodes=false,\
                  rbac.tokenReviews=false,rbac.aggregate=false";
    fixture.helm("install", "default", &[CHART, "--kube-as-user=alice", values]);
    let _operator = fixture.start_operator("default").await;

    let client = &fixture.plane.client;
    let routes = Api::<DynamicObject>::default_namespaced_with(client.clone(), &resource(ROUTES, "Route"));
    let set_bootstrap = async |host: &str| {
        let options = json!({
            "bootstrap": { "host": host }, "hostTemplate": "b{nodeId}.example", "loadBalancerSourceRanges": ["10.0.0.0/8"],
        });
        let listeners =
            json!([{ "name": "out", "port": 9094, "type": "route", "tls": true, "configuration": options }]);
        apply(
            client,
            "KafkaCluster",
            "demo",
            json!({ "brokers": 1, "storage": { "size": "1Gi" }, "listeners": listeners }),
        )
        .await;
    };
    let has_host = async |host: &str| {
        (routes.get_opt("demo-out-bootstrap").await.unwrap()?.data["spec"]["host"] == host).then_some(())
    };
    for host in ["first.example", "second.example"] {
        set_bootstrap(host).await;
        until("the Route has the host", async || has_host(host).await).await;
    }

    let admitted =
        json!({ "status": { "ingress": [{ "conditions": [{ "type": "Admitted", "status": "True" }] }] } });
    routes.patch("demo-out-0", &PatchParams::default(), &Patch::Merge(admitted)).await.unwrap();
    set_bootstrap("refused.invalid").await;
    let message = until("only the refused route is not accepted", async || {
        let cluster = Api::<KafkaCluster>::default_namespaced(client.clone()).get("demo").await.unwrap();
        let (_, message) = crate::condition(&cluster, "Listeners")?;
        let accepted: Vec<_> =
            cluster.status?.listeners.first()?.routes.iter().map(|route| route.accepted).collect();
        (message.contains("refused.invalid") && accepted == [false, true]).then_some(message)
    })
    .await;
    assert!(message.contains("loadBalancerSourceRanges has no effect"), "{message}");
    assert!(has_host("second.example").await.is_some(), "the working Route is kept");
}
