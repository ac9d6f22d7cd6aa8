//! Test helpers that run the operator and access the API server.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use milena_crds::{GROUP, VERSION};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Timeout of every wait. It is generous for slow machines, because only a failing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(240);
/// Backoff between polls, which limits the load on the API server.
const POLL_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_factor(1.25)
    .with_max_delay(Duration::from_millis(500))
    .without_max_times();

/// An operator process, which is killed on drop.
pub(crate) struct Operator {
    pub process: Child,
    _directory: TempDir,
}

impl Operator {
    pub(crate) fn start(kubeconfig: &str, identity: &str) -> Self {
        Self::start_with(kubeconfig, identity, &[])
    }

    /// Starts an operator with additional environment variables.
    pub(crate) fn start_with(kubeconfig: &str, identity: &str, variables: &[(&str, &str)]) -> Self {
        Self::spawn(kubeconfig, identity, variables, Stdio::inherit())
    }

    pub(crate) fn spawn(kubeconfig: &str, identity: &str, variables: &[(&str, &str)], log: Stdio) -> Self {
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("kubeconfig");
        std::fs::write(&path, kubeconfig).unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_milena-operator"))
            .args(["--http-listen", "127.0.0.1:0", "--identity", identity, "--log", "info"])
            .env("KUBECONFIG", &path)
            .envs(variables.iter().copied())
            .env_remove("KUBERNETES_SERVICE_HOST")
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        Self { process, _directory: directory }
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Polls until the closure returns a value. Panics with `what` after the timeout.
pub(crate) async fn until<T>(what: &str, poll: impl AsyncFn() -> Option<T>) -> T {
    let found = async {
        let mut delays = POLL_DELAYS.build();
        loop {
            if let Some(found) = poll().await {
                return found;
            }
            tokio::time::sleep(delays.next().unwrap()).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, found)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until: {what}"))
}

pub(crate) async fn apply(client: &Client, kind: &str, name: &str, spec: Value) {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
    let api: Api<DynamicObject> = Api::default_namespaced_with(client.clone(), &resource);
    let body = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind, "metadata": { "name": name }, "spec": spec,
    });
    api.patch(name, &PatchParams::apply("test").force(), &Patch::Apply(body)).await.unwrap();
}

pub(crate) fn text(secret: &Secret, key: &str) -> Option<String> {
    Some(String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).unwrap())
}
