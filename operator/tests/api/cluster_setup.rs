//! Test helpers: the chart's RBAC roles for the operator, and Kubernetes' garbage collector and StatefulSet
//! controller.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::core::GroupVersionKind;
use milena_test_support::{control_plane::ControlPlane, skip::report_skipped};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::operator::until;

/// A kube-controller-manager process, which is killed on drop.
pub(crate) struct Controllers {
    process: Child,
    _kubeconfig: NamedTempFile,
}

/// Returns whether `assets` has kube-controller-manager and helm. If not, the test is skipped, or fails in
/// CI.
pub(crate) fn has_programs(assets: &Path) -> bool {
    let has = ["kube-controller-manager", "helm"].iter().all(|program| assets.join(program).exists());
    if !has {
        report_skipped(
            "set KUBEBUILDER_ASSETS to a directory that contains kube-controller-manager and helm",
        );
    }
    has
}

impl Controllers {
    /// Starts the controllers. Install the CRDs first, because the garbage collector only discovers new kinds
    /// every 30 seconds.
    pub(crate) async fn start(assets: &Path, plane: &ControlPlane) -> Self {
        // kube-controller-manager exits if the API server is not healthy within 10 seconds.
        until("the API server is healthy", async || {
            plane.client.request_text(hyper::Request::get("/healthz").body(Vec::new()).unwrap()).await.ok()
        })
        .await;
        let kubeconfig = NamedTempFile::new().unwrap();
        std::fs::write(&kubeconfig, plane.kubeconfig()).unwrap();
        let process = Command::new(assets.join("kube-controller-manager"))
            .arg(format!("--kubeconfig={}", kubeconfig.path().display()))
            .args(["--controllers=garbagecollector,statefulset,pvc-protection", "--leader-elect=false"])
            .args(["--secure-port=0", "--kube-api-qps=200"])
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        Self { process, _kubeconfig: kubeconfig }
    }
}

impl Drop for Controllers {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Installs the chart's ServiceAccount and RBAC roles in the namespace `default`, and returns a kubeconfig
/// for that account.
pub(crate) async fn install_rbac(assets: &Path, plane: &ControlPlane) -> String {
    let rendered = Command::new(assets.join("helm"))
        .args(["template", "milena", concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/milena")])
        .args(["--namespace=default", "--kube-version=1.31.0"])
        .args(["--show-only=templates/serviceaccount.yaml", "--show-only=templates/rbac.yaml"])
        .output()
        .unwrap();
    assert!(rendered.status.success(), "{}", String::from_utf8_lossy(&rendered.stderr));
    let documents = serde_yaml::Deserializer::from_slice(&rendered.stdout);
    let objects: Vec<Option<DynamicObject>> =
        documents.map(|one| Option::deserialize(one).unwrap()).collect();
    let (client, create) = (&plane.client, PostParams::default());
    for object in objects.into_iter().flatten() {
        let kind =
            ApiResource::from_gvk(&GroupVersionKind::try_from(object.types.as_ref().unwrap()).unwrap());
        let api: Api<DynamicObject> = match object.namespace() {
            Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &kind),
            None => Api::all_with(client.clone(), &kind),
        };
        api.create(&create, &object).await.unwrap();
    }
    let request: TokenRequest =
        serde_json::from_value(json!({ "metadata": {}, "spec": { "audiences": [] } })).unwrap();
    let accounts: Api<ServiceAccount> = Api::default_namespaced(client.clone());
    let response = accounts.create_token_request("milena", &create, &request).await.unwrap();
    let mut kubeconfig: Value = serde_json::from_str(&plane.kubeconfig()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = json!(response.status.unwrap().token);
    kubeconfig.to_string()
}
