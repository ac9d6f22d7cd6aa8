//! What a broker logs while it starts with the permissions that the operator gives it.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::{Child, Command},
};

use k8s_openapi::api::{
    authentication::v1::TokenRequest,
    core::v1::ServiceAccount,
    rbac::v1::{Role, RoleBinding},
};
use kube::api::{Patch, PatchParams, PostParams};
use milena_crds::KafkaCluster;
use milena_test_support::{control_plane, wire::free_ports};
use serde_json::{Value, from_value, json};
use tempfile::TempDir;

use crate::{
    scene::{Scene, wait_for},
    service_accounts::make_account,
};

/// Broker 1, which writes its log messages to a file. It need not start far enough to serve clients.
pub(crate) struct LoggedBroker {
    child: Child,
    port: u16,
    folder: TempDir,
}

impl LoggedBroker {
    pub(crate) fn spawn(kubeconfig: &str, data: &Path) -> LoggedBroker {
        let (folder, port) = (TempDir::new().unwrap(), free_ports(3));
        fs::write(folder.path().join("kubeconfig"), kubeconfig).unwrap();
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_milena-broker"))
            .args(["--listen", &format!("127.0.0.1:{port}"), "--log", "warn,milena_control_kubernetes=debug"])
            .args(["--http-listen", &format!("127.0.0.1:{}", port + 1), "--data-dir"])
            .arg(data)
            .env("KUBECONFIG", folder.path().join("kubeconfig"))
            .envs([
                ("MILENA_CLUSTER", "demo"),
                ("MILENA_NAMESPACE", "default"),
                ("MILENA_POD_NAME", "demo-1"),
            ])
            .env("MILENA_INTERNAL_LISTEN", format!("127.0.0.1:{}", port + 2))
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        LoggedBroker { child, port, folder }
    }

    fn lines_with(&self, text: &str) -> Vec<String> {
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap();
        log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }

    pub(crate) async fn wait_for_log(&self, text: &str) {
        wait_for(text, async || self.lines_with(text).pop().ok_or_else(|| self.lines_with("WARN"))).await;
    }

    pub(crate) fn is_serving(&self) -> bool {
        TcpStream::connect(("127.0.0.1", self.port)).is_ok()
    }

    pub(crate) async fn wait_until_serving(&self) {
        wait_for("it serves", async || {
            self.is_serving().then_some(()).ok_or_else(|| self.lines_with("WARN"))
        })
        .await;
    }
}

impl Drop for LoggedBroker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a kubeconfig for a ServiceAccount that has no Role yet.
async fn service_account_kubeconfig(scene: &Scene) -> String {
    make_account(&scene.plane).await;
    let (accounts, request) = (scene.api::<ServiceAccount>(), TokenRequest::default());
    let response = accounts.create_token_request("orders", &PostParams::default(), &request).await.unwrap();
    let mut kubeconfig: Value = serde_json::from_str(&scene.plane.kubeconfig()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = response.status.unwrap().token.into();
    kubeconfig.to_string()
}

/// Grants the broker the RBAC permissions that it has if `spec.listeners` and `spec.authorization` are unset.
/// They include no access to KafkaUsers or Secrets.
async fn grant_role(scene: &Scene) {
    let rule = json!({
        "apiGroups": ["milena.dev", "coordination.k8s.io"],
        "resources": ["kafkaclusters", "kafkatopics", "kafkapartitions", "leases"],
        "verbs": ["*"],
    });
    let role = json!({"metadata": {"name": "broker"}, "rules": [rule]});
    scene.api::<Role>().create(&PostParams::default(), &from_value(role).unwrap()).await.unwrap();
    let binding = json!({
        "metadata": {"name": "broker"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "broker"},
        "subjects": [{"kind": "ServiceAccount", "name": "orders", "namespace": "default"}],
    });
    scene.api::<RoleBinding>().create(&PostParams::default(), &from_value(binding).unwrap()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_lasting_403_for_a_needed_resource_is_a_warning() {
    let Some(assets) = control_plane::assets() else { return };
    let (scene, data) = (Scene::new(&assets).await, TempDir::new().unwrap());
    let broker = LoggedBroker::spawn(&service_account_kubeconfig(&scene).await, data.path());
    broker.wait_for_log("the watch is forbidden").await;
    grant_role(&scene).await;
    broker.wait_until_serving().await;
    scene.registered_in("demo-1", 1).await;
    let mut warnings = broker.lines_with("WARN");
    // The first watch of a new CRD expires if the API server's watch cache starts after the list.
    warnings.retain(|line| !line.contains("too old resource version"));
    assert_eq!(warnings, Vec::<String>::new());

    let listener = json!({"name": "apps", "port": 9093});
    let spec = Patch::Merge(json!({"spec": {"listeners": [listener]}}));
    scene.api::<KafkaCluster>().patch("demo", &PatchParams::default(), &spec).await.unwrap();
    broker.wait_for_log("check the brokers' Role").await;
}
