//! Tests the current operator with the RBAC roles of the first release.

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role};
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use milena_crds::KafkaCluster;
use milena_test_support::control_plane::ControlPlane;
use serde_json::{Value, json};

use super::operator::{Operator, apply, until};

pub(crate) fn rule(group: &str, resources: &[&str], verbs: &str) -> Value {
    let verbs: Vec<&str> = verbs.split(' ').collect();
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

/// Returns the RBAC rules of the first release.
fn rules() -> Value {
    let all = "get list watch create patch delete";
    json!([
        rule("milena.dev", &["kafkaclusters", "kafkatopics"], "get list watch patch"),
        rule("milena.dev", &["kafkaclusters/status", "kafkatopics/status"], "patch"),
        rule("milena.dev", &["kafkapartitions"], "get list watch create update patch delete"),
        rule("milena.dev", &["kafkatopics"], "create patch delete"),
        rule("apps", &["statefulsets"], all),
        rule("", &["services", "configmaps", "serviceaccounts"], all),
        rule("policy", &["poddisruptionbudgets"], all),
        rule("rbac.authorization.k8s.io", &["roles", "rolebindings"], all),
        rule("", &["persistentvolumeclaims"], "list patch delete"),
        rule("", &["pods"], "get list watch patch delete"),
        rule("coordination.k8s.io", &["leases"], "get list watch create update patch"),
        rule("events.k8s.io", &["events"], "create patch"),
    ])
}

/// Starts an operator whose ServiceAccount has the RBAC rules of the first release.
pub(crate) async fn start(plane: &ControlPlane) -> Operator {
    Operator::start(&kubeconfig_with(plane, rules()).await, "old")
}

/// Creates a ServiceAccount that has only these RBAC rules, and returns its kubeconfig.
pub(crate) async fn kubeconfig_with(plane: &ControlPlane, rules: Value) -> String {
    let create = PostParams::default();
    let accounts: Api<ServiceAccount> = Api::default_namespaced(plane.client.clone());
    let named =
        |kind: &str, group: &str| json!({ "apiVersion": group, "kind": kind, "metadata": { "name": "old" } });
    accounts.create(&create, &serde_json::from_value(named("ServiceAccount", "v1")).unwrap()).await.unwrap();
    let group = "rbac.authorization.k8s.io";
    let mut role = named("ClusterRole", &format!("{group}/v1"));
    role["rules"] = rules;
    let roles: Api<ClusterRole> = Api::all(plane.client.clone());
    roles.create(&create, &serde_json::from_value(role).unwrap()).await.unwrap();
    let mut binding = named("ClusterRoleBinding", &format!("{group}/v1"));
    binding["roleRef"] = json!({ "apiGroup": group, "kind": "ClusterRole", "name": "old" });
    binding["subjects"] = json!([{ "kind": "ServiceAccount", "name": "old", "namespace": "default" }]);
    let bindings: Api<ClusterRoleBinding> = Api::all(plane.client.clone());
    bindings.create(&create, &serde_json::from_value(binding).unwrap()).await.unwrap();
    let request: TokenRequest =
        serde_json::from_value(json!({ "metadata": {}, "spec": { "audiences": [] } })).unwrap();
    let token = accounts.create_token_request("old", &create, &request).await.unwrap().status.unwrap().token;
    let mut kubeconfig: Value = serde_json::from_str(&plane.kubeconfig()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = json!(token);
    kubeconfig.to_string()
}

/// With the first release's RBAC roles, the operator still creates clusters. The status of a cluster with
/// listeners reports the permission that the operator lacks.
pub(crate) async fn operator_works_with_legacy_roles(plane: &ControlPlane) {
    apply(&plane.client, "KafkaCluster", "plain", json!({ "storage": { "size": "1Gi" } })).await;
    let listeners = json!([{ "name": "pods", "port": 9093, "tls": true }]);
    apply(
        &plane.client,
        "KafkaCluster",
        "with-listeners",
        json!({ "storage": { "size": "1Gi" }, "listeners": listeners }),
    )
    .await;
    let clusters: Api<KafkaCluster> = Api::default_namespaced(plane.client.clone());
    let reason = async |name: &str| {
        let status = clusters.get(name).await.unwrap().status?;
        status.conditions.into_iter().find(|one| one.type_ == "Ready").map(|one| (one.reason, one.message))
    };
    until("the cluster without listeners is created", async || {
        reason("plain").await.filter(|(reason, _)| reason == "Scaling")
    })
    .await;
    let (_, message) = until("the cluster with listeners reports the missing permission", async || {
        reason("with-listeners").await.filter(|(reason, _)| reason == "NoRightToSecrets")
    })
    .await;
    assert!(message.contains("reinstall its RBAC roles"), "{message}");
    let roles: Api<Role> = Api::default_namespaced(plane.client.clone());
    let role = roles.get("with-listeners-broker").await.unwrap();
    assert!(role.rules.unwrap().len() > 5, "brokers get the permissions that the operator can grant");
    let sets: Api<k8s_openapi::api::apps::v1::StatefulSet> = Api::default_namespaced(plane.client.clone());
    let sets: Vec<String> =
        sets.list(&ListParams::default()).await.unwrap().iter().map(|set| set.name_any()).collect();
    assert_eq!(sets, ["plain", "with-listeners"]);
    let secrets: Api<Secret> = Api::default_namespaced(plane.client.clone());
    assert!(secrets.list(&ListParams::default()).await.unwrap().items.is_empty());
    for name in ["plain", "with-listeners"] {
        clusters.delete(name, &kube::api::DeleteParams::default()).await.unwrap();
    }
}
