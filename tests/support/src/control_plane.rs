//! Runs a kube-apiserver and its etcd in a temporary directory.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{GetParams, Patch, PatchParams, Request};
use kube::{Api, Client, ResourceExt as _};
use milena_crds::rules;
use milena_kubeclient::{Access, Secret, Token, Trust};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::skip::report_skipped;

/// Timeout for the API server. It is long enough for any slow machine, so only a failing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(240);
const TOKEN: &str = "crds-test";
/// The public test key (P-256) from RFC 6979, A.2.5. It protects nothing, but the API server requires a key.
const SCALAR: &str = "MDECAQEEIMmvqdhFunVRa1xXZ7G5PYsKN7XpLkyTHaR+7iuT3GFyoAoGCCqGSM49AwEH";

/// A running API server and etcd. Both stop when this is dropped.
pub struct ControlPlane {
    /// Administrator credentials.
    pub access: Access,
    pub client: Client,
    assets: PathBuf,
    flags: Vec<String>,
    api_server: Option<Process>,
    _etcd: Process,
    directory: TempDir,
}

/// Returns the directory with the `etcd` and `kube-apiserver` binaries. Without it, tests are skipped, or
/// fail in CI.
pub fn assets() -> Option<PathBuf> {
    let assets = std::env::var_os("KUBEBUILDER_ASSETS").map(PathBuf::from);
    if assets.is_none() {
        report_skipped("KUBEBUILDER_ASSETS is not set to a directory with etcd and kube-apiserver");
    }
    assets
}

impl ControlPlane {
    pub async fn start(assets: &Path) -> Self {
        let directory = TempDir::new().unwrap();
        let [client_port, peer_port, api_port] = free_ports();
        let etcd = format!("http://127.0.0.1:{client_port}");
        let peer = format!("http://127.0.0.1:{peer_port}");
        let flags = [
            format!("--data-dir={}", directory.path().join("etcd").display()),
            format!("--listen-client-urls={etcd}"),
            format!("--advertise-client-urls={etcd}"),
            format!("--listen-peer-urls={peer}"),
            "--unsafe-no-fsync".to_owned(),
        ];
        let etcd_process = spawn(&assets.join("etcd"), directory.path(), &flags);
        let flags = api_server_flags(directory.path(), &etcd, api_port);
        let mut access = Access::to(format!("https://127.0.0.1:{api_port}").parse().unwrap());
        access.trust = Trust::Anyone;
        access.token = Token::Fixed(Secret(TOKEN.to_owned()));
        let client = milena_kubeclient::client(&access, "test").unwrap();
        let assets = assets.to_owned();
        let mut plane =
            Self { access, client, assets, flags, api_server: None, _etcd: etcd_process, directory };
        plane.start_api_server().await;
        plane
    }

    /// Starts or restarts the API server and waits until it is ready.
    pub async fn start_api_server(&mut self) {
        self.api_server =
            Some(spawn(&self.assets.join("kube-apiserver"), self.directory.path(), &self.flags));
        tokio::time::timeout(TEST_TIMEOUT, wait_until_ready(&self.client))
            .await
            .expect("kube-apiserver did not start");
    }

    /// Writes an administrator's kubeconfig and returns its path.
    pub fn kubeconfig(&self) -> String {
        self.kubeconfig_by(&self.access.server.to_string())
    }

    /// Like [`Self::kubeconfig`], but with another API server address.
    pub fn kubeconfig_by(&self, server: &str) -> String {
        serde_json::json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{ "name": "test", "cluster": { "server": server, "insecure-skip-tls-verify": true } }],
            "users": [{ "name": "test", "user": { "token": TOKEN } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
        })
        .to_string()
    }

    /// Kills the API server. Its data stays in etcd.
    pub fn stop_api_server(&mut self) {
        self.api_server = None;
    }

    /// Installs the CRDs.
    pub async fn install(&self) {
        let api: Api<CustomResourceDefinition> = Api::all(self.client.clone());
        for definition in rules::definitions() {
            let name = definition.name_any();
            api.patch(&name, &PatchParams::apply("test"), &Patch::Apply(&definition)).await.unwrap();
        }
        for definition in rules::definitions() {
            let established = kube::runtime::conditions::is_crd_established();
            let name = definition.name_any();
            let wait = kube::runtime::wait::await_condition(api.clone(), &name, established);
            tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("not established").unwrap();
        }
    }
}

async fn wait_until_ready(client: &Client) {
    // The API server responds before it has created its default RBAC rules and the namespace that the tests use.
    let has_roles =
        || Request::new("/readyz/poststarthook/rbac").get("bootstrap-roles", &GetParams::default()).unwrap();
    while client.request_text(has_roles()).await.is_err()
        || Api::<Namespace>::all(client.clone()).get("default").await.is_err()
    {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn api_server_flags(directory: &Path, etcd: &str, port: u16) -> Vec<String> {
    let key = directory.join("key.pem");
    let (begin, end) = ("-----BEGIN EC PRIVATE KEY-----", "-----END EC PRIVATE KEY-----");
    std::fs::write(&key, format!("{begin}\n{SCALAR}\n{end}\n")).unwrap();
    let tokens = directory.join("tokens.csv");
    std::fs::write(&tokens, format!("{TOKEN},admin,admin,system:masters\n")).unwrap();
    vec![
        format!("--etcd-servers={etcd}"),
        format!("--secure-port={port}"),
        "--bind-address=127.0.0.1".to_owned(),
        format!("--cert-dir={}", directory.join("certs").display()),
        "--service-account-issuer=https://localhost".to_owned(),
        format!("--service-account-key-file={}", key.display()),
        format!("--service-account-signing-key-file={}", key.display()),
        format!("--token-auth-file={}", tokens.display()),
        "--authorization-mode=RBAC".to_owned(),
        "--disable-admission-plugins=ServiceAccount".to_owned(),
        "--service-cluster-ip-range=10.0.0.0/24".to_owned(),
    ]
}

/// A child process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn(program: &Path, directory: &Path, flags: &[String]) -> Process {
    let name = program.file_name().unwrap().to_string_lossy().into_owned();
    let log = std::fs::File::create(directory.join(format!("{name}.log"))).unwrap();
    let mut command = Command::new(program);
    // With the default setting, garbage collection takes a third of the startup time.
    command.env("GOGC", "400");
    command.args(flags).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    Process(command.spawn().unwrap_or_else(|error| panic!("{}: {error}", program.display())))
}

/// Returns three ports that are unique to this test and process. They lie below the ephemeral range and below
/// the ports of the tests with real Kafka clients, so that no other process takes a port before its server
/// binds it.
fn free_ports() -> [u16; 3] {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let row = |_| {
        let number = std::process::id().wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 333;
        [0, 1, 2].map(|port| 11_000 + u16::try_from(number).unwrap() * 3 + port)
    };
    (0..333).map(row).find(|row| row.iter().all(|port| is_free(*port))).expect("free ports")
}

/// Returns whether a port is free. Binds without listening, because a process forked by another test inherits
/// the socket until it execs and would accept connections meant for a server.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}
