//! An operator with the rights that the chart gives it, beside Kubernetes' garbage collector and its controller of StatefulSets.

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::core::GroupVersionKind;
use milena_test_support::control_plane::ControlPlane;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::operator::until;

/// kube-controller-manager. It runs until it is dropped.
pub struct Controllers {
    process: Child,
    _kubeconfig: NamedTempFile,
}

/// Whether the programs lie beside the API server that this takes; without them a test is left out, but not in CI.
pub fn has_programs(assets: &Path) -> bool {
    let has = ["kube-controller-manager", "helm"].iter().all(|program| assets.join(program).exists());
    if !has {
        let why = "KUBEBUILDER_ASSETS names no folder with kube-controller-manager and helm";
        assert!(std::env::var_os("CI").is_none(), "{why}");
        // Past the capture of tests' output.
        let test = std::thread::current();
        let _ = writeln!(std::io::stderr(), "skipped {}: {why}", test.name().unwrap_or("a test"));
    }
    has
}

impl Controllers {
    /// After the definitions are installed: the garbage collector looks for new kinds twice a minute only.
    pub async fn start(assets: &Path, plane: &ControlPlane) -> Self {
        // The program ends where it has to wait for this for more than ten seconds.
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

/// Installs the chart's account and roles in the namespace `default`, and answers with a kubeconfig of that account.
pub async fn install_rights(assets: &Path, plane: &ControlPlane) -> String {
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
    let answer = accounts.create_token_request("milena", &create, &request).await.unwrap();
    let mut kubeconfig: Value = serde_json::from_str(&plane.kubeconfig()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = json!(answer.status.unwrap().token);
    kubeconfig.to_string()
}
